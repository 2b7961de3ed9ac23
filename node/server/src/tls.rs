//! The TLS certificates that listeners present.

pub mod certificate;
pub mod files;
