//! Verification of client and server certificates, and watching of the files that hold certificates and credentials.

pub mod client_certificate;
pub mod handshake_error;
pub mod pem;
pub mod proxies;
pub mod server_certificate;
pub mod trusted_certificates;
pub mod watch;
