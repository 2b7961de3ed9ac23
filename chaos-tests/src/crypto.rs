//! The cryptography provider of the harness's TLS connections.

use rustls::crypto::CryptoProvider;

/// Returns the provider that Trow uses too.
#[expect(deprecated, reason = "the tests do not need a post-quantum key exchange")]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Makes [`provider`] the default of the process, unless there is a default already.
pub fn install() {
    let _ = provider().install_default();
}
