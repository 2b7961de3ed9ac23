//! Mutual TLS between peers.
//!
//! Invariants: the peer's certificate is signed by the cluster CA, is currently valid, and names exactly one
//! node, whose ID is the hash of the certificate's key. A connection dialled to a node reaches that node.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::sign::CertifiedKey;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError,
    RootCertStore, ServerConfig, SignatureScheme,
};
use tokio_util::sync::CancellationToken;
use trow_raft_types::NodeId;
use trow_tls::client_certificate::{ClientCas, ClientVerifier};

use crate::directory::ClusterDir;
use crate::identity::{Identity, IdentityError, LEAF_VALIDITY, Leaf, dns_name};

/// The only application protocol on the peer port. The peer handshake selects what follows.
const ALPN: &[u8] = b"trow-peer/1";
/// The server name used when the node at an address is unknown. No certificate contains it.
const ANY_NODE: &str = "any.node.trow";
/// The interval between checks for certificate renewal.
const RENEWAL_CHECK: Duration = Duration::from_secs(3600);

/// TLS between peers cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// This node's certificate cannot be issued.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The certificates or the key are inconsistent.
    #[error("set up TLS between peers: {0}")]
    Rustls(#[from] Error),
    /// The CA cannot verify certificates.
    #[error("set up TLS between peers: {0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

/// The reason why a certificate signed by the CA does not identify the expected node.
#[derive(Debug, thiserror::Error)]
pub(super) enum NodeCertError {
    #[error("failed to parse the certificate")]
    Unreadable,
    #[error("the certificate must name exactly one node")]
    NoNode,
    #[error("the certificate names {named} but its key is {actual}'s")]
    OtherKey { named: String, actual: NodeId },
    #[error("dialled {expected} and reached {actual}; is its address stale?")]
    OtherNode { expected: String, actual: NodeId },
}

impl From<NodeCertError> for Error {
    fn from(error: NodeCertError) -> Error {
        Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error))))
    }
}

/// The configuration for both directions, and the certificate that this node presents.
pub(super) struct Tls {
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
    leaf: Arc<CurrentLeaf>,
}

impl Tls {
    pub(super) fn new(
        identity: Arc<Identity>,
        cluster: Arc<ClusterDir>,
        closing: CancellationToken,
    ) -> Result<Tls, TlsError> {
        let leaf = Arc::new(CurrentLeaf(ArcSwap::from(certified(identity.issue_certificate(&cluster)?)?)));
        let tls = Tls::presenting(&cluster, Arc::clone(&leaf))?;
        tokio::spawn(async move {
            tokio::select! {
                () = closing.cancelled() => {}
                () = renew(&identity, &cluster, &leaf) => {}
            }
        });
        Ok(tls)
    }

    /// Presents the given certificate, even an invalid one.
    #[cfg(test)]
    pub(super) fn with_leaf(cluster: &ClusterDir, leaf: Leaf) -> Result<Tls, TlsError> {
        Tls::presenting(cluster, Arc::new(CurrentLeaf(ArcSwap::from(certified(leaf)?))))
    }

    fn presenting(cluster: &ClusterDir, leaf: Arc<CurrentLeaf>) -> Result<Tls, TlsError> {
        let provider = Arc::new(trow_tls::crypto::provider());
        let mut roots = RootCertStore::empty();
        roots.add(cluster.ca_cert().clone())?;
        // Only nodes may dial this one.
        let callers =
            ClientVerifier::new(ClientCas::new(roots.clone())?, |cert| Ok(node_of(cert).map(drop)?));
        let roots = Arc::new(roots);
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(callers)
            .with_cert_resolver(Arc::clone(&leaf) as _);
        server.alpn_protocols = vec![ALPN.to_vec()];
        // A resumed session would outlive the certificate that it was opened with.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let verifier = PeerVerifier { roots, algorithms: algorithms(&provider) };
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::clone(&leaf) as _);
        client.alpn_protocols = vec![ALPN.to_vec()];
        client.resumption = Resumption::disabled();
        Ok(Tls { server: Arc::new(server), client: Arc::new(client), leaf })
    }

    /// Returns the expiry time of the current certificate, in seconds since the Unix epoch.
    pub(super) fn expires(&self) -> Option<i64> {
        let leaf = self.leaf.0.load();
        let (_, leaf) = x509_parser::parse_x509_certificate(leaf.cert.first()?).ok()?;
        Some(leaf.validity().not_after.timestamp())
    }
}

/// Returns the TLS server name of `node`, or the name that accepts any node.
pub(super) fn server_name(node: Option<NodeId>) -> Option<ServerName<'static>> {
    ServerName::try_from(node.map_or_else(|| ANY_NODE.to_owned(), dns_name)).ok()
}

/// Returns whether a handshake failed because another CA signed the peer's certificate. The CAs of all
/// clusters have the same name, so this usually appears as a bad signature.
pub(super) fn is_foreign_ca(error: &std::io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
    let other = |why: &CertificateError| {
        matches!(why, CertificateError::BadSignature | CertificateError::UnknownIssuer)
    };
    matches!(cause, Some(Error::InvalidCertificate(why)) if other(why))
}

/// Returns whether the peer aborted a handshake because it expected another node. See [`NodeCertError`].
pub(super) fn is_for_another_node(error: &std::io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
    matches!(cause, Some(Error::AlertReceived(AlertDescription::CertificateUnknown)))
}

/// Returns the node that `cert` identifies. The caller must have verified the CA's signature.
pub(super) fn node_of(cert: &CertificateDer<'_>) -> Result<NodeId, NodeCertError> {
    let (_, cert) = x509_parser::parse_x509_certificate(cert).map_err(|_| NodeCertError::Unreadable)?;
    let actual = NodeId::from_public_key(cert.public_key().raw);
    let names = cert
        .subject_alternative_name()
        .map_err(|_| NodeCertError::Unreadable)?
        .ok_or(NodeCertError::NoNode)?;
    let [x509_parser::extensions::GeneralName::DNSName(named)] = names.value.general_names[..] else {
        return Err(NodeCertError::NoNode);
    };
    if named != dns_name(actual) {
        return Err(NodeCertError::OtherKey { named: named.to_owned(), actual });
    }
    Ok(actual)
}

async fn renew(identity: &Identity, cluster: &ClusterDir, leaf: &CurrentLeaf) {
    let mut check = tokio::time::interval(RENEWAL_CHECK);
    let mut made = time::OffsetDateTime::now_utc();
    loop {
        check.tick().await;
        // Use wall-clock time, like the certificate, because the host may have been suspended.
        if time::OffsetDateTime::now_utc() - made < LEAF_VALIDITY * 2 / 3 {
            continue;
        }
        match identity.issue_certificate(cluster).map_err(TlsError::from).and_then(certified) {
            Ok(fresh) => {
                leaf.0.store(fresh);
                made = time::OffsetDateTime::now_utc();
                tracing::info!(node = %identity.id(), "renewed this node's certificate");
            }
            Err(error) => {
                tracing::error!(cause = %error, "failed to renew peer certificate, will retry")
            }
        }
    }
}

fn certified(leaf: Leaf) -> Result<Arc<CertifiedKey>, TlsError> {
    let key = rustls::crypto::ring::sign::any_supported_type(&leaf.key)?;
    Ok(Arc::new(CertifiedKey::new(vec![leaf.cert], key)))
}

fn algorithms(provider: &CryptoProvider) -> WebPkiSupportedAlgorithms {
    provider.signature_verification_algorithms
}

#[derive(Debug)]
struct CurrentLeaf(ArcSwap<CertifiedKey>);

impl rustls::server::ResolvesServerCert for CurrentLeaf {
    fn resolve(&self, _: rustls::server::ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
}

impl rustls::client::ResolvesClientCert for CurrentLeaf {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Verifies that the responding node is the one that was dialled.
#[derive(Debug)]
struct PeerVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(cert)?;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        )?;
        let actual = node_of(cert)?;
        let expected = server_name.to_str();
        if expected != ANY_NODE && expected != dns_name(actual) {
            return Err(NodeCertError::OtherNode { expected: expected.into_owned(), actual }.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("peer connections require TLS 1.3".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
