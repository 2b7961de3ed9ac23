//! The credential and certificate files that the upstream settings refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls_pki_types::CertificateDer;
use trow_tls::trusted_certificates;
use trow_tls::watch::Content;

use super::credentials::{self, Credentials};
use super::settings::UpstreamSettings;

/// The raw and parsed contents of the files.
#[derive(Clone, Default)]
pub(super) struct Files {
    /// The raw contents, used to detect changes.
    pub(super) contents: BTreeMap<PathBuf, Content>,
    credentials: BTreeMap<PathBuf, Result<Arc<Credentials>, String>>,
    /// The errors of the credential files, including those whose previous contents are kept.
    pub(super) credential_errors: Vec<String>,
    certificates: BTreeMap<PathBuf, Result<Vec<CertificateDer<'static>>, String>>,
}

impl Files {
    /// Loads the files in `settings` using `read`. An unusable file keeps its previous contents from `before`.
    pub(super) fn load(
        settings: &UpstreamSettings,
        before: &Files,
        read: impl Fn(&Path) -> Content,
    ) -> Files {
        let mut files = Files::default();
        for path in BTreeSet::from_iter(settings.auth_files()) {
            let content = read(path);
            let parsed = credentials::parse(path, &content).map(Arc::new);
            for entry in parsed.iter().flat_map(|credentials| credentials.invalid()) {
                tracing::warn!(
                    file = %path.display(),
                    "ignoring invalid upstream credentials entry: {entry}"
                );
            }
            files.contents.insert(path.to_owned(), content);
            files.credential_errors.extend(parsed.as_ref().err().cloned());
            files.credentials.insert(path.to_owned(), or_previous(parsed, before.credentials.get(path)));
        }
        for path in settings.ca_files() {
            let content = read(path);
            let parsed = trusted_certificates::parse(path, &content);
            files.contents.insert(path.to_owned(), content);
            files.certificates.insert(path.to_owned(), or_previous(parsed, before.certificates.get(path)));
        }
        files
    }

    pub(super) fn credentials(&self, path: &Path) -> Result<Arc<Credentials>, String> {
        self.credentials.get(path).cloned().unwrap_or_else(|| Err("was not read".to_owned()))
    }

    /// Returns the certificates in a file, or none if it is unusable. Only system CAs are then trusted, and
    /// connections to a registry that needs the file fail with an error.
    pub(super) fn certificates(&self, path: &Path) -> Vec<CertificateDer<'static>> {
        self.certificates.get(path).and_then(|parsed| parsed.clone().ok()).unwrap_or_default()
    }
}

fn or_previous<T: Clone>(parsed: Result<T, String>, before: Option<&Result<T, String>>) -> Result<T, String> {
    let Err(why) = parsed else { return parsed };
    match before {
        Some(Ok(before)) => {
            tracing::error!(cause = why, "failed to reload upstream file, keeping its previous content");
            Ok(before.clone())
        }
        _ => {
            tracing::error!(cause = why, "failed to load upstream file, affected registries are unavailable");
            Err(why)
        }
    }
}
