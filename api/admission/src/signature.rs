//! Determines which of a policy's keys and identities signed an image, or an attestation about it.
//!
//! `reader` fetches signatures from a repository, `candidates` visits those of one image, `search` checks them against
//! the `signers`, and [`verifier`] caches the results. If something cannot be fetched, the result is "unknown", never
//! "not signed".

mod candidates;
mod reader;
mod search;
mod signers;
pub mod verifier;

pub(crate) use reader::lacks_signature;
pub use search::KeylessSignature;
pub use signers::verified_signers;
pub use verifier::{Purpose, Verifier};
