//! This node's server certificate, issued by the cluster's webhook CA.
//!
//! It expires no later than the CA. Each certificate has a new key, which is kept only in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose};
use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use time::{Duration, OffsetDateTime};

use super::authority::{Authority, AuthorityError, BACKDATE};

/// How long a certificate is valid. It is renewed after two thirds of this.
pub(super) const VALIDITY: Duration = Duration::days(90);

/// An error in issuing a certificate.
#[derive(Debug, thiserror::Error)]
pub enum LeafError {
    /// The authority cannot sign.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// A name is not valid in a certificate.
    #[error("issue the webhook certificate: {0}")]
    Make(#[from] rcgen::Error),
    /// The key cannot be used for TLS.
    #[error("load the webhook certificate: {0}")]
    Tls(#[from] rustls::Error),
}

/// The names by which clients reach this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Names(BTreeSet<String>);

impl Names {
    /// Strips ports from `given`, and keeps the names that are valid in a certificate.
    pub(super) fn of(given: impl IntoIterator<Item = String>) -> Names {
        let name = |text: String| match text.rsplit_once(':') {
            Some((host, port)) if port.parse::<u16>().is_ok() && !host.contains(':') => host.to_owned(),
            Some((host, _)) if host.starts_with('[') && host.ends_with(']') => {
                host[1..host.len() - 1].to_owned()
            }
            _ => text,
        };
        let names = given.into_iter().map(name).map(|name| name.to_ascii_lowercase());
        Names(names.filter(|name| ServerName::try_from(name.as_str()).is_ok()).collect())
    }
}

/// A certificate with its key.
#[derive(Clone, Debug)]
pub(super) struct Leaf {
    pub(super) certified: Arc<CertifiedKey>,
    names: Names,
    signed_by: CertificateDer<'static>,
    not_before: OffsetDateTime,
    /// When it has to be renewed.
    renew_at: OffsetDateTime,
    pub(super) not_after: OffsetDateTime,
}

impl Leaf {
    /// Issues a certificate for `names`, signed by `authority`.
    pub(super) fn issue(
        names: &Names,
        authority: &Authority,
        now: OffsetDateTime,
    ) -> Result<Leaf, LeafError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        // IP addresses are recognized, and all others become DNS names.
        let mut params = CertificateParams::new(names.0.iter().cloned().collect::<Vec<_>>())?;
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "Trow webhook");
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let to = (now + VALIDITY).min(authority.not_after);
        let from = (now - BACKDATE).max(authority.not_before);
        (params.not_before, params.not_after) = (from, to);
        let cert = params.signed_by(&key, &authority.issuer()?)?;
        let private = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let signer = rustls::crypto::ring::sign::any_supported_type(&private)?;
        Ok(Leaf {
            certified: Arc::new(CertifiedKey::new(vec![cert.into()], signer)),
            names: names.clone(),
            signed_by: authority.certificate().clone(),
            not_before: from,
            renew_at: now + (to - now) * 2 / 3,
            not_after: to,
        })
    }

    pub(super) fn names(&self) -> &BTreeSet<String> {
        &self.names.0
    }

    /// Returns whether the certificate must be renewed, including if it was issued while the clock was ahead.
    pub(super) fn needs_renewal(&self, names: &Names, authority: &Authority, now: OffsetDateTime) -> bool {
        now >= self.renew_at
            || now < self.not_before
            || self.names != *names
            || self.signed_by != *authority.certificate()
    }
}
