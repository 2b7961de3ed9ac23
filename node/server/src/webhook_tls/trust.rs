//! Provides the webhook's CA bundle to the admin API.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, UnixTime};
use time::OffsetDateTime;
use trow_blobs::ClusterState;
use trow_cluster::directory::ClusterDir;
use trow_raft_state::View;
use trow_tls::watch;
use x509_parser::prelude::X509Certificate;

use super::keyring::{Keyring, WebhookCaError};
use crate::tls::files::CertificateFiles;

/// The CA certificates that webhook clients must trust.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bundle {
    /// All certificates in PEM format.
    pub pem: String,
    /// The subject of each certificate, and the start and end of its validity in Unix seconds.
    pub certificates: Vec<(String, i64, i64)>,
    /// Whether they come from the files that `webhook.tls` names.
    pub files: bool,
}

/// An error in reading or replacing the CA bundle.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The webhook is not enabled.
    #[error("the webhook is disabled: set webhook.listen on the nodes")]
    NoWebhook,
    /// The CA has not been created yet.
    #[error("the webhook CA has not been created yet: try again shortly")]
    NotYet,
    /// The certificate comes from files that do not contain its CA.
    #[error(
        "the webhook uses the certificate in webhook.tls.cert, {0}: put the CA that signed it into caBundle"
    )]
    Files(String),
    /// The CA was replaced concurrently.
    #[error("another CA was created concurrently: print it with `trow webhook ca`")]
    Conflict,
    /// The cluster's own authority cannot be used.
    #[error(transparent)]
    Authority(#[from] WebhookCaError),
}

/// Reads the CA bundle and replaces the CA.
#[derive(Clone)]
pub struct Trust {
    keyring: Keyring,
    /// Whether the webhook is enabled on this node.
    listens: bool,
    tls: Option<CertificateFiles>,
}

impl Trust {
    /// Creates the handle. `listens` is whether the webhook is enabled, and `tls` names its certificate files if
    /// it does not use the cluster's CA.
    pub fn new(
        cluster_state: ClusterState,
        cluster: Arc<ClusterDir>,
        listens: bool,
        tls: Option<CertificateFiles>,
    ) -> Trust {
        Trust { keyring: Keyring { state: cluster_state, cluster }, listens, tls }
    }

    /// Returns the current CA bundle according to `view`.
    ///
    /// # Errors
    /// Fails if there is no CA, or this node cannot load it.
    pub fn bundle(&self, view: &View) -> Result<Bundle, TrustError> {
        if let Some(tls) = self.tls.as_ref().filter(|_| self.listens) {
            return of_files(tls);
        }
        let now = OffsetDateTime::now_utc();
        let authorities = self.keyring.read(view)?.authorities;
        let certificates: Vec<_> =
            authorities.published(now).filter_map(|one| described(one.certificate())).collect();
        match (certificates.is_empty(), self.listens) {
            (false, _) => Ok(Bundle { pem: authorities.bundle(now), certificates, files: false }),
            (true, true) => Err(TrustError::NotYet),
            (true, false) => Err(TrustError::NoWebhook),
        }
    }

    /// Replaces all CAs with a new one on behalf of `actor`. Returns the log index.
    ///
    /// # Errors
    /// Fails if the webhook does not use the cluster's CA, or the change cannot be committed.
    pub async fn replace(&self, actor: &str) -> Result<u64, TrustError> {
        match (&self.tls, self.listens) {
            (Some(tls), true) => Err(TrustError::Files(tls.cert.display().to_string())),
            (_, false) => Err(TrustError::NoWebhook),
            (None, true) => Ok(self
                .keyring
                .replace(actor, OffsetDateTime::now_utc())
                .await?
                .ok_or(TrustError::Conflict)?),
        }
    }
}

/// Returns the bundle for a certificate file. The CA is known if it is last in the chain, or the certificate
/// is self-signed.
pub(super) fn of_files(tls: &CertificateFiles) -> Result<Bundle, TrustError> {
    let unknown = || TrustError::Files(tls.cert.display().to_string());
    let bytes = watch::read(&tls.cert).map_err(|_| unknown())?;
    let chain = trow_tls::pem::certificates(&bytes).map_err(|_| unknown())?;
    let last = chain.last().ok_or_else(unknown)?;
    if !parse(last).is_some_and(|parsed| parsed.is_ca()) && !is_self_signed(last) {
        return Err(unknown());
    }
    let certificates = described(last).into_iter().collect();
    Ok(Bundle { pem: as_pem(last), certificates, files: true })
}

/// Whether a client that trusts only this certificate accepts it from a server.
fn is_self_signed(certificate: &CertificateDer<'static>) -> bool {
    let mut roots = RootCertStore::empty();
    let Ok(parsed) = ParsedCertificate::try_from(certificate) else { return false };
    let algorithms = trow_tls::crypto::provider().signature_verification_algorithms.all;
    roots.add(certificate.clone()).is_ok()
        && verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], UnixTime::now(), algorithms)
            .is_ok()
}

fn as_pem(certificate: &CertificateDer<'_>) -> String {
    let text = BASE64_STANDARD.encode(certificate);
    let lines: Vec<_> = text.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

fn parse<'c>(certificate: &'c CertificateDer<'_>) -> Option<X509Certificate<'c>> {
    x509_parser::parse_x509_certificate(certificate).ok().map(|(_, parsed)| parsed)
}

fn described(certificate: &CertificateDer<'_>) -> Option<(String, i64, i64)> {
    let parsed = parse(certificate)?;
    let validity = parsed.validity();
    Some((parsed.subject().to_string(), validity.not_before.timestamp(), validity.not_after.timestamp()))
}
