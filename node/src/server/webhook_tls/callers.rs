//! Who may call the webhook: callers whose certificate is signed by `webhook.client_ca`, and has one of
//! `webhook.client_names` if there are any.
//!
//! Others fail in the handshake. The file is read again when it changes. Connections of callers that were verified by the old
//! CAs end then, after the request that is under way. A file that cannot be used leaves the old CAs in place.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{CertificateError, Error, OtherError, RootCertStore};
use tokio_util::sync::CancellationToken;
use x509_parser::extensions::GeneralName;

use crate::server::listener::Epoch;
use crate::tls::client_certificate::{ClientCas, ClientVerifier};
use crate::watch::{self, Content};

/// The certificate is signed by the right CA, and has none of the names.
#[derive(Debug, thiserror::Error)]
#[error("the client certificate does not match webhook.client_names")]
struct OtherName;

/// Checks that the file at `path` holds CAs.
///
/// # Errors
/// It does not: why.
pub fn check(path: &Path) -> Result<(), String> {
    cas(path, &watch::read(path)).map(drop)
}

/// Verifies callers by the CAs in the file at `path`, which is read again when it changes, until `closing`. Each change ends
/// the epoch.
///
/// # Errors
/// The file holds no CAs.
pub(super) fn verifier(
    path: PathBuf,
    names: Vec<String>,
    epoch: Epoch,
    closing: CancellationToken,
) -> Result<Arc<ClientVerifier>, String> {
    let held = watch::read(&path);
    let verifier =
        ClientVerifier::new(cas(&path, &held)?, move |certificate| check_name(certificate, &names));
    let (current, file) = (verifier.clone(), path.clone());
    tokio::spawn(watch::on_change([path], [held], closing, move |[content]| match cas(&file, content) {
        Ok(cas) => {
            current.replace(cas);
            epoch.end();
            tracing::info!(file = %file.display(), "reloaded webhook.client_ca");
        }
        Err(why) => {
            tracing::error!(cause = why, "failed to reload webhook.client_ca, keeping the previous CA");
        }
    }));
    Ok(verifier)
}

fn cas(path: &Path, content: &Content) -> Result<ClientCas, String> {
    let bad = |why: &dyn std::fmt::Display| format!("{} {why}", path.display());
    let bytes = content.as_ref().map_err(|why| bad(why))?;
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(bytes) {
        let certificate = certificate.map_err(|error| bad(&format!("is not PEM: {error}")))?;
        roots.add(certificate).map_err(|error| bad(&format!("contains no CA certificate: {error}")))?;
    }
    if roots.is_empty() {
        return Err(bad(&"contains no PEM certificate"));
    }
    ClientCas::of(roots).map_err(|error| bad(&format!("cannot be used: {error}")))
}

/// Checks that the certificate has one of the names. If there are none, any name will do.
fn check_name(certificate: &CertificateDer<'_>, names: &[String]) -> Result<(), Error> {
    if names.is_empty() || has_one(certificate, names) {
        return Ok(());
    }
    Err(Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(OtherName)))))
}

/// Whether one of the names is the only common name, or among the DNS names and URIs.
fn has_one(certificate: &CertificateDer<'_>, names: &[String]) -> bool {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else { return false };
    let common: Vec<_> = certificate.subject().iter_common_name().map(|name| name.as_str()).collect();
    if let [Ok(common)] = common[..]
        && names.iter().any(|name| name == common)
    {
        return true;
    }
    let Ok(Some(others)) = certificate.subject_alternative_name() else { return false };
    others.value.general_names.iter().any(|other| match other {
        GeneralName::DNSName(dns) => names.iter().any(|name| name.eq_ignore_ascii_case(dns)),
        GeneralName::URI(uri) => names.iter().any(|name| name == uri),
        _ => false,
    })
}
