//! Parsing and validation of image manifests and indexes.

pub mod kind;
pub mod media_type;
pub mod parse;
pub mod strict_json;
