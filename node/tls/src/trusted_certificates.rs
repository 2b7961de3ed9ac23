//! Reads PEM files of trusted CA or server certificates.
//!
//! [`super::server_certificate`] verifies connections against them.

use std::path::Path;

use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;

use crate::pem;
use crate::watch::{self, Content};

/// Reads the certificates in a file.
///
/// # Errors
/// A description of the problem, including the file's name.
pub fn read(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    parse(path, &watch::read(path))
}

/// Parses `content`, which was read from the file `path`.
///
/// # Errors
/// See [`read`].
pub fn parse(path: &Path, content: &Content) -> Result<Vec<CertificateDer<'static>>, String> {
    let path = path.display();
    let bytes = content.as_ref().map_err(|why| format!("{path} {why}"))?;
    let invalid = |why: &dyn std::fmt::Display| format!("{path} has an invalid certificate: {why}");
    let certificates = pem::certificates(bytes).map_err(|error| invalid(&error))?;
    for der in &certificates {
        RootCertStore::empty().add(der.clone()).map_err(|error| invalid(&error))?;
    }
    if certificates.is_empty() {
        return Err(format!(
            "{path} has no certificate: expected UTF-8 text with -----BEGIN CERTIFICATE-----"
        ));
    }
    Ok(certificates)
}
