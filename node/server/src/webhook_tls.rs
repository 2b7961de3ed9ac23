//! TLS for the admission webhook: its server certificate, client authentication and CA bundle.
//!
//! The certificate comes from files (`webhook.tls`), or from a CA that the cluster creates and rotates itself.
//! That CA's key is encrypted in the metadata. Admission decisions are made in `api/admission`.

mod admin;
mod authority;
mod client_auth;
mod keyring;
mod leaf;
mod renewer;
mod served;
#[cfg(test)]
mod tests;
mod trust;

use std::path::PathBuf;
use std::sync::Arc;

use prometheus_client::registry::Registry;
use rustls::ServerConfig;
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use tokio_util::sync::CancellationToken;

pub use client_auth::check as check_client_ca;
pub use renewer::ServerNames;
pub use trust::{Trust, TrustError};

use trow_blobs::ClusterState;
use trow_cluster::directory::ClusterDir;
use trow_listener as listener;
use trow_tls::client_certificate::ClientVerifier;

use crate::tls::certificate::{self, CertificateError};
use crate::tls::files::CertificateFiles;
use keyring::Keyring;
use renewer::Renewer;
use served::ServedCertificate;

/// An error in setting up TLS for the webhook.
#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    /// The files of `webhook.tls` cannot be used.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// The file of `webhook.client_ca` cannot be used.
    #[error("webhook.client_ca: {0}")]
    ClientCa(String),
    /// TLS cannot be configured.
    #[error("set up TLS for the webhook: {0}")]
    Rustls(#[from] rustls::Error),
}

/// The webhook's TLS settings.
pub struct Settings {
    /// The subject names of the cluster-issued certificate.
    pub names: ServerNames,
    /// A certificate to use instead of the cluster's own.
    pub tls: Option<CertificateFiles>,
    /// The CAs for client certificates. If unset, clients are not authenticated.
    pub client_ca: Option<PathBuf>,
    /// The allowed client names. Empty allows any name.
    pub client_names: Vec<String>,
}

/// TLS for the webhook's listener.
pub struct WebhookTls {
    /// HTTP/1.1 and HTTP/2 over TLS 1.2 or 1.3. Existing connections close when `webhook.client_ca` changes.
    pub listener_tls: listener::Tls,
    certificate: CertificateSource,
}

/// The source of the server certificate.
enum CertificateSource {
    Files(certificate::ServerTls),
    OwnAuthority(ServedCertificate),
}

/// Sets up TLS, and keeps the certificate current in the background until `closing`.
///
/// # Errors
/// Fails if the configured files are unusable.
pub fn start(
    settings: Settings,
    cluster_state: ClusterState,
    cluster: Arc<ClusterDir>,
    closing: &CancellationToken,
) -> Result<WebhookTls, WebhookError> {
    let (certificate, resolver): (_, Arc<dyn ResolvesServerCert>) = match &settings.tls {
        Some(files) => {
            let tls = certificate::load_and_watch(files, closing.clone())?;
            let resolver = tls.resolver();
            (CertificateSource::Files(tls), resolver)
        }
        None => {
            let served = ServedCertificate::default();
            let keyring = Keyring { state: cluster_state, cluster };
            let keeper = Renewer { keyring, names: settings.names, served: served.clone(), stored: None };
            tokio::spawn(keeper.run(closing.clone()));
            (CertificateSource::OwnAuthority(served.clone()), Arc::new(served))
        }
    };
    let epoch = listener::Epoch::default();
    let names = settings.client_names;
    let callers =
        settings.client_ca.map(|path| client_auth::verifier(path, names, epoch.clone(), closing.clone()));
    let config = config(resolver, callers.transpose().map_err(WebhookError::ClientCa)?)?;
    Ok(WebhookTls { listener_tls: listener::Tls { config: Arc::new(config), epoch }, certificate })
}

fn config(
    resolver: Arc<dyn ResolvesServerCert>,
    callers: Option<Arc<ClientVerifier>>,
) -> Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(Arc::new(trow_tls::crypto::provider()))
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?;
    let verifies_callers = callers.is_some();
    let builder = match callers {
        Some(callers) => builder.with_client_cert_verifier(callers),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(resolver);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    if verifies_callers {
        // A resumed session would remain valid after the client CA is replaced.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(config)
}

impl WebhookTls {
    /// Returns whether the first attempt to obtain a certificate has finished, successfully or not.
    pub fn is_initialized(&self) -> bool {
        match &self.certificate {
            CertificateSource::Files(_) => true,
            CertificateSource::OwnAuthority(served) => served.is_initialized(),
        }
    }

    /// Registers the certificate expiry metrics.
    pub fn register(&self, registry: &mut Registry) {
        match &self.certificate {
            CertificateSource::Files(tls) => tls.register(registry),
            CertificateSource::OwnAuthority(served) => served.register(registry),
        }
    }
}
