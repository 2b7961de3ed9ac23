//! Registries with a self-signed certificate, over real TLS on loopback.

use std::net::SocketAddr;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::fake::{Fake, manifest, name, registries, tag};
use crate::upstream::{HostSettings, UpstreamError};

/// Ends TLS in front of `to`, with a self-signed CA certificate for localhost; its address, and the certificate as PEM.
async fn before(to: SocketAddr) -> (SocketAddr, String) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(trow_tls::crypto::provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let config = config.with_single_cert(vec![certificate.der().clone()], key).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let acceptor = TlsAcceptor::from(Arc::new(config));
        while let Ok((client, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                // It fails if the client does not trust the certificate.
                let Ok(mut client) = acceptor.accept(client).await else { return };
                let Ok(mut server) = TcpStream::connect(to).await else { return };
                let _ = copy_bidirectional(&mut client, &mut server).await;
            });
        }
    });
    (address, certificate.pem())
}

#[tokio::test]
async fn the_usual_self_signed_certificate_is_trusted_where_ca_names_it() {
    let fake = Fake::start(|_| manifest("{}")).await;
    let ((address, pem), (_, other)) = (before(fake.address).await, before(fake.address).await);
    let ask = async |host: &str, ca: Option<&str>| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), ca.unwrap_or_default()).unwrap();
        let endpoint = format!("https://{host}:{}", address.port()).parse().ok();
        let ca = ca.map(|_| file.path().to_owned());
        let settings = HostSettings { endpoint, ca, insecure: false, ..fake.settings() };
        registries(settings).manifest(&name("app"), &tag("1")).await
    };
    ask("localhost", Some(&pem)).await.unwrap();
    ask("localhost", Some(&(other.clone() + &pem))).await.unwrap();
    for (host, ca) in
        [("localhost", None), ("localhost", Some(other.as_str())), ("127.0.0.1", Some(pem.as_str()))]
    {
        let error = ask(host, ca).await.unwrap_err();
        assert!(
            matches!(&error, UpstreamError::Unavailable { why, .. } if why.contains("certificate")),
            "{host}: {error:?}"
        );
    }
}
