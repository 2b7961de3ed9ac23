//! Key sources, and the keys fetched from them.

use std::fmt;

use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use trow_api_policy::access::oidc::OidcProvider;

use super::key_set::KeySet;
use super::token::{Token, TokenError};

/// How long fetched keys remain valid without a refresh, in seconds. The provider may have revoked one since.
pub(super) const KEYS_TTL: u64 = 7 * 24 * 3600;

/// The source of a provider's keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum KeySource {
    /// The API server of this node's Kubernetes cluster.
    Kubernetes,
    /// OIDC discovery. Keys fetched under one `ca` are not valid under another.
    Discovery { url: String, ca: Option<String> },
}

/// The keys fetched from a provider.
#[derive(Debug)]
pub(super) struct ProviderKeys {
    /// The `iss` claim of the provider's tokens.
    pub issuer: String,
    pub keys: KeySet,
    /// The JSON that `keys` was parsed from.
    pub text: String,
    /// The Unix time of the fetch, in seconds.
    pub fetched_at: u64,
}

impl KeySource {
    pub fn of(issuer: &OidcProvider) -> KeySource {
        match &issuer.url {
            Some(url) => KeySource::Discovery { url: url.clone(), ca: issuer.ca.clone() },
            None => KeySource::Kubernetes,
        }
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeySource::Kubernetes => f.write_str("Kubernetes"),
            KeySource::Discovery { url, .. } => f.write_str(url),
        }
    }
}

impl ProviderKeys {
    /// Returns the time since the fetch, in seconds.
    pub fn age(&self, now: u64) -> u64 {
        now.saturating_sub(self.fetched_at)
    }

    pub fn is_valid(&self, now: u64) -> bool {
        self.age(now) < KEYS_TTL
    }

    /// Verifies the token's issuer and signature.
    pub fn verify(&self, token: &Token<'_>) -> Result<(), TokenError> {
        if token.issuer() != Some(&self.issuer) {
            return Err(TokenError::UnknownIssuer);
        }
        self.keys.verify(token)
    }
}

/// Parses a provider's `ca`.
pub(super) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let is_usable = |der: &CertificateDer<'_>| RootCertStore::empty().add(der.clone()).is_ok();
    trow_tls::pem::certificates(pem.as_bytes()).ok().filter(|all| !all.is_empty() && all.iter().all(is_usable)).ok_or_else(|| {
        "ca is not a certificate: after `ca: |`, paste the PEM block that starts with -----BEGIN CERTIFICATE-----"
            .to_owned()
    })
}
