//! TLS of the admission webhook: the certificate that it presents, who may call, and what callers must trust.
//!
//! The certificate comes from files (`webhook.tls`), or from a certificate authority that the cluster makes and renews by
//! itself, with its key sealed in the cluster's state. The decisions about images are made in `api/admission`.

mod authority;
mod callers;
mod keeper;
mod keyring;
mod leaf;
mod served;
#[cfg(test)]
mod tests;
mod trust;

use std::path::PathBuf;
use std::sync::Arc;

use prometheus_client::registry::Registry;
use rustls::ServerConfig;
use rustls::crypto::ring::default_provider;
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use tokio_util::sync::CancellationToken;

pub use callers::check as check_client_ca;
pub use keeper::ServerNames;
pub use keyring::WebhookCaError;
pub use trust::{Bundle, Trust, TrustError};

use crate::blobs::AgreedState;
use crate::cluster::directory::ClusterDir;
use crate::server::listener;
use crate::tls::certificate::{self, CertificateError};
use crate::tls::client_certificate::ClientVerifier;
use crate::tls::files::CertificateFiles;
use keeper::Keeper;
use keyring::Keyring;
use served::ServedCertificate;

/// The webhook's TLS cannot be set up.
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

/// The settings of the webhook's TLS.
pub struct Settings {
    /// The names in the cluster's own certificate.
    pub names: ServerNames,
    /// A certificate to use instead of the cluster's own.
    pub tls: Option<CertificateFiles>,
    /// The CAs that sign callers' certificates. Without it anybody may call.
    pub client_ca: Option<PathBuf>,
    /// The names that callers may have; any, if this is empty.
    pub client_names: Vec<String>,
}

/// TLS for the webhook's listener.
pub struct WebhookTls {
    /// For HTTP/1.1 and HTTP/2, with TLS 1.2 or 1.3. When `webhook.client_ca` changes, old connections end.
    pub accepts: listener::Tls,
    certificate: Certificate,
}

/// Where the certificate comes from.
enum Certificate {
    Files(certificate::ServerTls),
    OwnAuthority(ServedCertificate),
}

/// Keeps a certificate for the webhook until `closing`, in the background.
///
/// # Errors
/// The files cannot be used.
pub fn start(
    settings: Settings,
    agreed: AgreedState,
    cluster: Arc<ClusterDir>,
    closing: &CancellationToken,
) -> Result<WebhookTls, WebhookError> {
    let (certificate, resolver): (_, Arc<dyn ResolvesServerCert>) = match &settings.tls {
        Some(files) => {
            let tls = certificate::follow(files, closing.clone())?;
            let resolver = tls.resolver();
            (Certificate::Files(tls), resolver)
        }
        None => {
            let served = ServedCertificate::default();
            let keyring = Keyring { agreed, cluster };
            let keeper = Keeper { keyring, names: settings.names, served: served.clone(), stored: None };
            tokio::spawn(keeper.run(closing.clone()));
            (Certificate::OwnAuthority(served.clone()), Arc::new(served))
        }
    };
    let epoch = listener::Epoch::default();
    let names = settings.client_names;
    let callers =
        settings.client_ca.map(|path| callers::verifier(path, names, epoch.clone(), closing.clone()));
    let config = config(resolver, callers.transpose().map_err(WebhookError::ClientCa)?)?;
    Ok(WebhookTls { accepts: listener::Tls { config: Arc::new(config), epoch }, certificate })
}

fn config(
    resolver: Arc<dyn ResolvesServerCert>,
    callers: Option<Arc<ClientVerifier>>,
) -> Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?;
    let verifies_callers = callers.is_some();
    let builder = match callers {
        Some(callers) => builder.with_client_cert_verifier(callers),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(resolver);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    if verifies_callers {
        // A resumed session would go on after the CA was replaced that the caller was verified by.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(config)
}

impl WebhookTls {
    /// Whether the first attempt to get a certificate is over, successful or not.
    pub fn has_looked(&self) -> bool {
        match &self.certificate {
            Certificate::Files(_) => true,
            Certificate::OwnAuthority(served) => served.has_looked(),
        }
    }

    /// Registers the metrics of when certificates expire.
    pub fn register(&self, registry: &mut Registry) {
        match &self.certificate {
            Certificate::Files(tls) => tls.register(registry),
            Certificate::OwnAuthority(served) => served.register(registry),
        }
    }
}
