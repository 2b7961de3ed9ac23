//! Where keys come from, and what came from there.

use std::fmt;

use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use trow_api_policy::access::oidc::OidcProvider;

use super::key_set::KeySet;
use super::token::{Flaw, Token};

/// Seconds for which keys count without their issuer. It may have withdrawn one meanwhile.
pub(super) const KEYS_LIFE: u64 = 7 * 24 * 3600;

/// Where an issuer's keys are fetched.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Source {
    /// The API server that this node knows.
    Kubernetes,
    /// Keys that came under one `ca` do not count under another.
    Discovery { url: String, ca: Option<String> },
}

/// What an issuer published.
#[derive(Debug)]
pub(super) struct Published {
    /// The `iss` of its tokens.
    pub issuer: String,
    pub keys: KeySet,
    /// What `keys` were parsed from.
    pub text: String,
    /// Seconds since 1970.
    pub fetched_at: u64,
}

impl Source {
    pub fn of(issuer: &OidcProvider) -> Source {
        match &issuer.url {
            Some(url) => Source::Discovery { url: url.clone(), ca: issuer.ca.clone() },
            None => Source::Kubernetes,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Kubernetes => f.write_str("Kubernetes"),
            Source::Discovery { url, .. } => f.write_str(url),
        }
    }
}

impl Published {
    /// In seconds.
    pub fn age(&self, now: u64) -> u64 {
        now.saturating_sub(self.fetched_at)
    }

    pub fn counts(&self, now: u64) -> bool {
        self.age(now) < KEYS_LIFE
    }

    /// Whether the token is this issuer's.
    pub fn check(&self, token: &Token<'_>) -> Result<(), Flaw> {
        if token.issuer() != Some(&self.issuer) {
            return Err(Flaw::UnknownIssuer);
        }
        self.keys.check(token)
    }
}

/// Reads the `ca` of an issuer.
pub(super) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let is_usable = |der: &CertificateDer<'_>| RootCertStore::empty().add(der.clone()).is_ok();
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    all.ok().filter(|all| !all.is_empty() && all.iter().all(is_usable)).ok_or_else(|| {
        "ca is not a certificate: after `ca: |`, paste the PEM block that starts with -----BEGIN CERTIFICATE-----"
            .to_owned()
    })
}
