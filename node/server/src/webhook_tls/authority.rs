//! Rotation of the webhook's CAs: which one signs, and which are published to clients.
//!
//! A CA is valid for a year. 90 days before it expires ([`SUCCESSION`]), a successor is created and published
//! alongside it. 30 days before it expires ([`RETIREMENT`]), the successor starts to sign. A client that
//! fetches the bundle at least every 60 days therefore always trusts the webhook.
//!
//! A node with a wrong clock may find no valid CA and create one. That CA signs only after those that clients
//! already have. The current time is always passed as an argument.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};

/// The validity period of a CA.
pub(super) const VALIDITY: Duration = Duration::days(365);
/// A successor is created when the latest CA expires within this time.
pub(super) const SUCCESSION: Duration = Duration::days(90);
/// A CA that expires within this time stops signing, if another is available.
pub(super) const RETIREMENT: Duration = Duration::days(30);
/// A CA's validity is backdated by this much, to allow for clock skew.
pub(super) const BACKDATE: Duration = Duration::DAY;
/// The maximum number of CAs: the signing one, its successor and some created by nodes with wrong clocks.
const AUTHORITIES_MAX: usize = 8;

/// An error in parsing or generating a CA.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The decrypted data is invalid.
    #[error(
        "failed to parse the stored certificate authorities ({0}): run the same version as the other nodes"
    )]
    Unreadable(String),
    /// Certificate generation failed.
    #[error("issue a certificate: {0}")]
    Make(#[from] rcgen::Error),
}

/// A CA with its private key.
pub(super) struct Authority {
    pem: String,
    der: CertificateDer<'static>,
    key: KeyPair,
    pub(super) not_before: OffsetDateTime,
    pub(super) not_after: OffsetDateTime,
}

/// All CAs, in commit order.
#[derive(Default)]
pub(super) struct Authorities(Vec<Authority>);

/// The serialized form, before encryption.
#[derive(Serialize, Deserialize)]
struct Plain {
    authorities: Vec<PlainAuthority>,
}

#[derive(Serialize, Deserialize)]
struct PlainAuthority {
    certificate: String,
    key: String,
}

impl Authority {
    fn generate(now: OffsetDateTime) -> Result<Authority, AuthorityError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        // A unique name saves verifiers from trying every key.
        let name = format!("Trow webhook CA {}", now.unix_timestamp());
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        (params.not_before, params.not_after) = (now - BACKDATE, now + VALIDITY);
        let certificate = params.self_signed(&key)?.pem();
        Authority::of(certificate, key)
    }

    fn of(pem: String, key: KeyPair) -> Result<Authority, AuthorityError> {
        let unreadable = |why: String| AuthorityError::Unreadable(why);
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|e| unreadable(e.to_string()))?;
        let (_, parsed) =
            x509_parser::parse_x509_certificate(&der).map_err(|error| unreadable(error.to_string()))?;
        if !parsed.is_ca() || parsed.public_key().raw != rcgen::PublicKeyData::subject_public_key_info(&key) {
            return Err(unreadable("a certificate without its key".to_owned()));
        }
        let validity = parsed.validity();
        let (from, to) = (validity.not_before.to_datetime(), validity.not_after.to_datetime());
        Ok(Authority { pem, der, key, not_before: from, not_after: to })
    }

    fn is_valid(&self, now: OffsetDateTime) -> bool {
        self.not_before <= now && now < self.not_after
    }

    /// Returns the issuer for signing certificates.
    pub(super) fn issuer(&self) -> Result<Issuer<'_, &KeyPair>, AuthorityError> {
        Ok(Issuer::from_ca_cert_der(&self.der, &self.key)?)
    }

    /// Returns the CA certificate.
    pub(super) fn certificate(&self) -> &CertificateDer<'static> {
        &self.der
    }
}

impl Authorities {
    /// Returns whether a new CA is needed, because none remains valid for [`SUCCESSION`].
    pub(super) fn needs_successor(&self, now: OffsetDateTime) -> bool {
        !self.0.iter().any(|one| one.is_valid(now) && one.not_after - now > SUCCESSION)
    }

    /// Adds a new CA. Expired and not yet valid CAs are kept for a while: nodes with different clocks may have
    /// created them, and it is unknown which clock is right.
    pub(super) fn with_new_authority(mut self, now: OffsetDateTime) -> Result<Authorities, AuthorityError> {
        self.0.push(Authority::generate(now)?);
        while self.0.len() > AUTHORITIES_MAX {
            let ended = self.0.iter().enumerate().min_by_key(|(_, one)| one.not_after).map(|(at, _)| at);
            ended.map(|at| self.0.remove(at));
        }
        Ok(self)
    }

    /// Returns the signing CA: the first committed one that does not expire soon, since clients have had it the
    /// longest. Choosing by expiry would let a CA from a node with a slow clock sign immediately.
    pub(super) fn signing(&self, now: OffsetDateTime) -> Option<&Authority> {
        let valid = || self.0.iter().filter(|one| one.is_valid(now));
        valid()
            .find(|one| one.not_after - now > RETIREMENT)
            .or_else(|| valid().max_by_key(|one| one.not_after))
    }

    /// Returns the CAs that clients must trust, in commit order. Includes CAs that are not valid yet, so that
    /// clients have them in time.
    pub(super) fn published(&self, now: OffsetDateTime) -> impl Iterator<Item = &Authority> {
        self.0.iter().filter(move |one| now < one.not_after)
    }

    /// Returns the time when a successor starts to sign, if there is one.
    pub(super) fn next_rotation(&self, now: OffsetDateTime) -> Option<OffsetDateTime> {
        let signing = self.signing(now)?;
        let is_next = |one: &Authority| one.is_valid(now) && one.not_after > signing.not_after;
        self.0.iter().any(is_next).then(|| signing.not_after - RETIREMENT)
    }

    /// Returns the published CA certificates in PEM format.
    pub(super) fn bundle(&self, now: OffsetDateTime) -> String {
        self.published(now).map(|one| one.pem.as_str()).collect()
    }

    /// Serializes the CAs with their private keys, for encryption.
    pub(super) fn encode(&self) -> Vec<u8> {
        let authorities = self
            .0
            .iter()
            .map(|one| PlainAuthority { certificate: one.pem.clone(), key: one.key.serialize_pem() });
        let plain = Plain { authorities: authorities.collect() };
        serde_json::to_vec(&plain).expect("text is always JSON")
    }

    /// Parses the output of [`Authorities::encode`].
    ///
    /// # Errors
    /// Fails if the data is invalid.
    pub(super) fn decode(bytes: &[u8]) -> Result<Authorities, AuthorityError> {
        // Discard serde's error, which might quote a key.
        let unreadable = |why: &str| AuthorityError::Unreadable(why.to_owned());
        let plain: Plain = serde_json::from_slice(bytes).map_err(|_| unreadable("invalid JSON"))?;
        let read = plain.authorities.into_iter().map(|one| {
            let key = KeyPair::from_pem(&one.key).map_err(|_| unreadable("no private key"))?;
            Authority::of(one.certificate, key)
        });
        Ok(Authorities(read.collect::<Result<_, _>>()?))
    }
}
