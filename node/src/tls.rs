//! TLS certificates: those that listeners present, and the verification of client and server certificates.

pub mod certificate;
pub mod client_certificate;
pub mod files;
pub mod server_certificate;
pub mod trusted_certificates;
