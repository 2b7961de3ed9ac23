//! Verification of certificates, HTTP clients for other systems, and watching of certificate and credential files.

pub mod client_certificate;
pub mod crypto;
pub mod handshake_error;
pub mod outbound;
pub mod pem;
pub mod proxies;
pub mod retry_after;
pub mod server_certificate;
pub mod trusted_certificates;
pub mod watch;
