//! The cryptography provider of all TLS connections.

use rustls::crypto::CryptoProvider;

/// Returns the provider, which is based on ring.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but aws-lc is banned in deny.toml")]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Makes [`provider`] the default of the process. Returns `false` if there is a default already.
pub fn install() -> bool {
    provider().install_default().is_ok()
}
