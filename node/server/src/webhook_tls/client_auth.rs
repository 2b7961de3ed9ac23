//! Client authentication for the webhook. A client certificate must be signed by `webhook.client_ca`, and
//! match one of `webhook.client_names` if any are set.
//!
//! Other clients fail the handshake. The file is reloaded when it changes, and existing connections then close
//! after their in-flight request. An invalid file leaves the previous CAs in effect.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error, OtherError, RootCertStore};
use tokio_util::sync::CancellationToken;
use trow_listener::Epoch;
use trow_tls::client_certificate::{ClientCas, ClientVerifier};
use trow_tls::watch::{self, Content};
use x509_parser::extensions::GeneralName;

/// The certificate is signed by a trusted CA, but matches no allowed name.
#[derive(Debug, thiserror::Error)]
#[error("the client certificate does not match webhook.client_names")]
struct NameMismatch;

/// Checks that the file at `path` contains CA certificates.
///
/// # Errors
/// Returns the reason that it is unusable.
pub fn check(path: &Path) -> Result<(), String> {
    cas(path, &watch::read(path)).map(drop)
}

/// Returns a verifier for the CAs in `path`, and reloads them on change until `closing`. Each reload ends
/// the epoch.
///
/// # Errors
/// Fails if the file contains no CA certificates.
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
    for certificate in
        trow_tls::pem::certificates(bytes).map_err(|error| bad(&format!("is not PEM: {error}")))?
    {
        roots.add(certificate).map_err(|error| bad(&format!("contains no CA certificate: {error}")))?;
    }
    if roots.is_empty() {
        return Err(bad(&"contains no PEM certificate"));
    }
    ClientCas::new(roots).map_err(|error| bad(&format!("cannot be used: {error}")))
}

/// Checks that the certificate matches one of `names`. An empty list allows any name.
fn check_name(certificate: &CertificateDer<'_>, names: &[String]) -> Result<(), Error> {
    if names.is_empty() || matches_any(certificate, names) {
        return Ok(());
    }
    Err(Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(NameMismatch)))))
}

/// Returns whether one of `names` is the sole common name, or a DNS or URI subject alternative name.
fn matches_any(certificate: &CertificateDer<'_>, names: &[String]) -> bool {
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
