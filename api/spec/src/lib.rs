//! Names, paths, manifests and errors as the OCI specifications define them.
//!
//! This crate parses and validates client input, and defines what an [`image`] consists of. It serves no requests.

pub mod error;
pub mod image;
pub mod manifest;
pub mod natural;
pub mod pattern;
pub mod prefixes;
pub mod reference;
pub mod repository_resolver;
pub mod route;
pub mod text;
pub mod upload_token;
pub mod upstream_name;

pub use error::{Error, Problem};
pub use prefixes::Prefixes;
pub use reference::{ImageName, InvalidImage, UpstreamImage};
pub use upstream_name::{Host, InvalidHost, Repository, UpstreamName};
