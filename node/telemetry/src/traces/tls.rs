//! TLS with a collector: which of its certificates are accepted, and the certificate of this node.

use std::io;
use std::path::Path;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::client::ResolvesClientCert;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use trow_tls::{server_certificate, trusted_certificates};
use url::Url;

pub(super) type Certificates = Vec<CertificateDer<'static>>;

/// The certificates of a PEM file.
pub(super) fn certificates(file: &Path) -> Result<Certificates, String> {
    trusted_certificates::read(file)
}

/// A client that trusts only these CAs, or those of this machine if there are none.
pub(super) fn client(cas: Option<Certificates>) -> Result<ClientConfig, String> {
    let config = match cas {
        Some(cas) => server_certificate::with_only_roots(cas),
        None => server_certificate::with_extra_roots(Vec::new()),
    };
    config.map_err(|error| format!("failed to set up TLS: {error}"))
}

/// The certificate for a collector that asks for one, with the key in a PEM file.
pub(super) fn identity(chain: Certificates, key: &Path) -> Result<Arc<dyn ResolvesClientCert>, String> {
    let wrong = |error: &dyn std::fmt::Display| format!("{}: {error}", key.display());
    let key = std::fs::read(key).map_err(|error| wrong(&error))?;
    let key = trow_tls::pem::private_key(&key).map_err(|error| wrong(&error))?;
    let identity =
        CertifiedKey::from_der(chain, key, &trow_tls::crypto::provider()).map_err(|error| wrong(&error))?;
    Ok(Arc::new(SingleCertAndKey::from(identity)))
}

/// Opens TLS connections for gRPC. tonic is built without TLS here.
#[derive(Clone)]
pub(super) struct Connector {
    connector: TlsConnector,
    name: ServerName<'static>,
    host: String,
    port: u16,
}

impl Connector {
    pub(super) fn new(url: &Url, tls: &ClientConfig) -> Result<Connector, String> {
        let mut tls = tls.clone();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        // An IPv6 address is in brackets in a URL.
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host.clone()).map_err(|error| format!("{host}: {error}"))?;
        let port = url.port_or_known_default().unwrap_or(443);
        Ok(Connector { connector: TlsConnector::from(Arc::new(tls)), name, host, port })
    }

    pub(super) async fn connect(self) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
        let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
        stream.set_nodelay(true)?;
        Ok(TokioIo::new(self.connector.connect(self.name, stream).await?))
    }
}
