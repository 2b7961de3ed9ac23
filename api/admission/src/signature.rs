//! Determines which of a policy's public keys signed an image.
//!
//! `reader` fetches signatures from a repository, `search` checks those of one image, and [`verifier`] caches the
//! results. If something cannot be fetched, the result is "unknown", never "not signed".

mod reader;
mod search;
pub mod verifier;

pub use verifier::{Purpose, Verifier};
