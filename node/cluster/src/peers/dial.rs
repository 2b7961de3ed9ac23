//! Opens connections to peers, either by node ID or by address to discover which node is there.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};
use trow_api_admin::text::with_causes;
use trow_raft_types::NodeId;

use super::counted_stream::{CountedStream, Socket, socket};
use super::handshake::{EXPORTER, Handshake, HandshakeError, Session};
use super::local::LocalNode;
use super::tls;
use super::traffic::Kind;
use crate::identity::dns_name;

/// The combined timeout for TCP, TLS and the peer handshake with one address.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The keep-alive interval and timeout of a gRPC connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Flow control windows, in bytes. They fit a whole batch of log entries.
pub(super) const STREAM_WINDOW: u32 = 4 << 20;
pub(super) const CONNECTION_WINDOW: u32 = 8 << 20;

/// An error reaching a peer.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The peer's address is unknown.
    #[error("the address of {0} is unknown")]
    NoAddress(NodeId),
    /// This node is shutting down.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// The TCP connection failed.
    #[error("connect to {address}: {source}")]
    Connect {
        /// The dialled address.
        address: String,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Its certificate is signed by another CA, so it belongs to another cluster.
    #[error(
        "the peer has a different cluster directory: the certificate of {address} is signed by another CA; copy \
         that cluster's directory to this node, or correct the address"
    )]
    OtherDirectory {
        /// The dialled address.
        address: String,
    },
    /// TLS failed, because a different node responded or a certificate has expired.
    #[error("TLS with {address}: {source}")]
    Tls {
        /// The dialled address.
        address: String,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The peer handshake failed.
    #[error("handshake with {address}: {source}")]
    Handshake {
        /// The dialled address.
        address: String,
        /// The underlying error.
        source: HandshakeError,
    },
    /// The connection attempt timed out.
    #[error("{0} is unreachable")]
    Timeout(String),
    /// The request received no response.
    #[error("request to {node}: {why}")]
    Request {
        /// The peer.
        node: NodeId,
        /// The cause.
        why: String,
    },
}

pub(super) type PeerStream = CountedStream<TlsStream<Socket>>;

/// An open connection and the authenticated ID of its peer.
pub(super) struct PeerConnection {
    pub(super) node: NodeId,
    pub(super) stream: PeerStream,
}

/// Connects to `node`, trying each of its addresses in order.
pub(super) async fn connect_node(
    local: &LocalNode,
    node: NodeId,
    kind: Kind,
) -> Result<PeerConnection, DialError> {
    let mut last = DialError::NoAddress(node);
    for address in local.table.addresses(node) {
        match connect_address(local, &address, Some(node), kind).await {
            Ok(connection) => return Ok(connection),
            Err(error) => last = error,
        }
    }
    tracing::debug!(%node, kind = kind.as_str(), cause = %last, "peer unreachable");
    Err(last)
}

/// Connects to `address`. If `node` is given, any other node is rejected.
pub(super) async fn connect_address(
    local: &LocalNode,
    address: &str,
    node: Option<NodeId>,
    kind: Kind,
) -> Result<PeerConnection, DialError> {
    open_with_timeout(local, address, node, Handshake { kind, cluster: local.cluster() }).await
}

/// Connects to `address` without naming a cluster, so that a node of any cluster accepts control requests.
pub(super) async fn connect_any_cluster(
    local: &LocalNode,
    address: &str,
) -> Result<PeerConnection, DialError> {
    open_with_timeout(local, address, None, Handshake { kind: Kind::Control, cluster: None }).await
}

async fn open_with_timeout(
    local: &LocalNode,
    address: &str,
    node: Option<NodeId>,
    greeting: Handshake,
) -> Result<PeerConnection, DialError> {
    if local.closing.is_cancelled() {
        return Err(DialError::ShuttingDown);
    }
    let connection = tokio::time::timeout(DIAL_TIMEOUT, open(local, address, node, greeting)).await;
    connection.unwrap_or_else(|_| Err(DialError::Timeout(address.to_owned())))
}

async fn open(
    local: &LocalNode,
    address: &str,
    node: Option<NodeId>,
    greeting: Handshake,
) -> Result<PeerConnection, DialError> {
    let at = || address.to_owned();
    let tcp = TcpStream::connect(address).await;
    let tcp = tcp.map_err(|source| DialError::Connect { address: at(), source })?;
    let tls_error = |source| DialError::Tls { address: at(), source };
    let name = tls::server_name(node).ok_or_else(|| tls_error(std::io::Error::other("no server name")))?;
    let connector = TlsConnector::from(Arc::clone(&local.tls.client));
    let mut stream = connector.connect(name, socket(tcp)).await.map_err(|error| {
        if tls::is_foreign_ca(&error) {
            return DialError::OtherDirectory { address: at() };
        }
        tls_error(error)
    })?;
    let (found, exported) = {
        let session = stream.get_ref().1;
        let leaf = session.peer_certificates().and_then(<[_]>::first);
        let leaf = leaf.ok_or_else(|| tls_error(std::io::Error::other("no certificate")))?;
        let found = tls::node_of(leaf).map_err(|error| tls_error(std::io::Error::other(error)))?;
        let exported = session.export_keying_material([0; 32], EXPORTER, None);
        (found, exported.map_err(|error| tls_error(std::io::Error::other(error)))?)
    };
    let session =
        Session { cluster_dir: &local.cluster_dir, dialler: local.me.id, listener: found, exported };
    let greeted = session.dial(&mut stream, greeting).await;
    if let Err(HandshakeError::Replaced(replacement)) = greeted {
        local.set_replaced(replacement);
    }
    greeted.map_err(|source| DialError::Handshake { address: at(), source })?;
    Ok(PeerConnection {
        node: found,
        stream: CountedStream::new(stream, local.traffic.meter(greeting.kind, found)),
    })
}

/// Resolves the join addresses. A name may resolve to several addresses.
pub(super) async fn resolve(join: &[String]) -> Vec<SocketAddr> {
    let mut found = Vec::new();
    for entry in join {
        match tokio::time::timeout(DIAL_TIMEOUT, tokio::net::lookup_host(entry)).await {
            Ok(Ok(addresses)) => found.extend(addresses),
            Ok(Err(error)) => {
                tracing::debug!(address = %entry, cause = %error, "failed to resolve join address")
            }
            Err(_) => tracing::debug!(address = %entry, "timed out resolving join address"),
        }
    }
    found.sort_unstable();
    found.dedup();
    found
}

/// Returns a gRPC channel to `node` that connects lazily and reconnects automatically.
pub(super) fn channel(local: &Arc<LocalNode>, node: NodeId, kind: Kind) -> Channel {
    endpoint(node).connect_with_connector_lazy(Dialer { local: Arc::clone(local), kind })
}

/// Returns a gRPC channel over an established connection. The channel does not reconnect.
pub(super) async fn channel_over(connection: PeerConnection) -> Result<Channel, DialError> {
    let node = connection.node;
    let mut stream = Some(TokioIo::new(connection.stream));
    let connector = tower::service_fn(move |_: Uri| {
        let stream = stream.take().ok_or(DialError::ShuttingDown);
        async move { stream }
    });
    let channel = endpoint(node).connect_with_connector(connector).await;
    channel.map_err(|error| DialError::Request { node, why: with_causes(&error) })
}

fn endpoint(node: NodeId) -> Endpoint {
    let uri = Uri::builder().scheme("http").authority(dns_name(node)).path_and_query("/").build();
    Endpoint::from(uri.unwrap_or_default())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
}

/// Opens connections for hyper and tonic, to the node whose DNS name is the URI's host.
#[derive(Clone)]
pub(super) struct Dialer {
    pub(super) local: Arc<LocalNode>,
    pub(super) kind: Kind,
}

impl tower::Service<Uri> for Dialer {
    type Response = TokioIo<PeerStream>;
    type Error = DialError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, DialError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), DialError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (local, kind) = (Arc::clone(&self.local), self.kind);
        Box::pin(async move {
            let id = uri.host().and_then(|host| host.strip_suffix(".node.trow"));
            let id: NodeId = id.and_then(|id| id.parse().ok()).ok_or(DialError::ShuttingDown)?;
            Ok(TokioIo::new(connect_node(&local, id, kind).await?.stream))
        })
    }
}
