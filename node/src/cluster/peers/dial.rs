//! Opens connections to peers: to a node, wherever it is now, or to an address, to learn which node is there.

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
use super::greeting::{EXPORTER, Greeting, GreetingError, Session};
use super::local::LocalNode;
use super::tls;
use super::traffic::Kind;
use crate::cluster::identity::dns_name;

/// TCP, TLS and the greeting take at most this long together, for one address.
const DIAL: Duration = Duration::from_secs(2);
/// An open gRPC connection is pinged this often, and given up if no answer comes within the second time.
const PING: Duration = Duration::from_secs(2);
const PONG: Duration = Duration::from_secs(3);
/// Flow control windows, in bytes. A whole batch of log entries fits in.
pub(super) const STREAM_WINDOW: u32 = 4 << 20;
pub(super) const CONNECTION_WINDOW: u32 = 8 << 20;

/// A peer was not reached.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// Its address is not known.
    #[error("the address of {0} is unknown")]
    NoAddress(NodeId),
    /// This process is ending.
    #[error("this node is shutting down")]
    Closing,
    /// No connection.
    #[error("connect to {address}: {source}")]
    Connect {
        /// Where.
        address: String,
        /// Why not.
        source: std::io::Error,
    },
    /// Its certificate is signed by another CA, so it belongs to another cluster.
    #[error(
        "the peer has a different cluster directory: the certificate of {address} is signed by another CA; copy \
         that cluster's directory to this node, or correct the address"
    )]
    OtherDirectory {
        /// Where.
        address: String,
    },
    /// TLS failed: it is another node, or a certificate has expired.
    #[error("TLS with {address}: {source}")]
    Tls {
        /// Where.
        address: String,
        /// Why.
        source: std::io::Error,
    },
    /// The greeting failed.
    #[error("handshake with {address}: {source}")]
    Greeting {
        /// Where.
        address: String,
        /// Why.
        source: GreetingError,
    },
    /// No answer in time.
    #[error("{0} is unreachable")]
    Slow(String),
    /// Connected, but the request got no reply.
    #[error("request to {node}: {why}")]
    Request {
        /// The peer.
        node: NodeId,
        /// Why not.
        why: String,
    },
}

pub(super) type PeerStream = CountedStream<TlsStream<Socket>>;

/// An open connection, and the node that it has proven to lead to.
pub(super) struct PeerConnection {
    pub(super) node: NodeId,
    pub(super) stream: PeerStream,
}

/// Connects to `node` at the first of its addresses where it is found.
pub(super) async fn node(local: &LocalNode, node: NodeId, kind: Kind) -> Result<PeerConnection, DialError> {
    let mut last = DialError::NoAddress(node);
    for address in local.table.addresses(node) {
        match address_as(local, &address, Some(node), kind).await {
            Ok(connection) => return Ok(connection),
            Err(error) => last = error,
        }
    }
    tracing::debug!(%node, kind = kind.as_str(), cause = %last, "peer unreachable");
    Err(last)
}

/// Connects to `address`. With `node`, only that node is accepted there.
pub(super) async fn address_as(
    local: &LocalNode,
    address: &str,
    node: Option<NodeId>,
    kind: Kind,
) -> Result<PeerConnection, DialError> {
    open_in_time(local, address, node, Greeting { kind, cluster: local.cluster() }).await
}

/// Connects to `address` without naming a cluster, so that a node of any cluster accepts control requests.
pub(super) async fn any_cluster(local: &LocalNode, address: &str) -> Result<PeerConnection, DialError> {
    open_in_time(local, address, None, Greeting { kind: Kind::Control, cluster: None }).await
}

async fn open_in_time(
    local: &LocalNode,
    address: &str,
    node: Option<NodeId>,
    greeting: Greeting,
) -> Result<PeerConnection, DialError> {
    if local.closing.is_cancelled() {
        return Err(DialError::Closing);
    }
    let connection = tokio::time::timeout(DIAL, open(local, address, node, greeting)).await;
    connection.unwrap_or_else(|_| Err(DialError::Slow(address.to_owned())))
}

async fn open(
    local: &LocalNode,
    address: &str,
    node: Option<NodeId>,
    greeting: Greeting,
) -> Result<PeerConnection, DialError> {
    let at = || address.to_owned();
    let tcp = TcpStream::connect(address).await;
    let tcp = tcp.map_err(|source| DialError::Connect { address: at(), source })?;
    let tls_error = |source| DialError::Tls { address: at(), source };
    let name = tls::server_name(node).ok_or_else(|| tls_error(std::io::Error::other("no server name")))?;
    let connector = TlsConnector::from(Arc::clone(&local.tls.client));
    let mut stream = connector.connect(name, socket(tcp)).await.map_err(|error| {
        if tls::is_of_another_ca(&error) {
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
    if let Err(GreetingError::Replaced(replacement)) = greeted {
        local.learn(replacement);
    }
    greeted.map_err(|source| DialError::Greeting { address: at(), source })?;
    Ok(PeerConnection {
        node: found,
        stream: CountedStream::new(stream, greeting.kind, local.traffic.clone()),
    })
}

/// The addresses that `join` stands for. A name may resolve to several.
pub(super) async fn resolve(join: &[String]) -> Vec<SocketAddr> {
    let mut found = Vec::new();
    for entry in join {
        match tokio::time::timeout(DIAL, tokio::net::lookup_host(entry)).await {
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

/// A gRPC channel to `node` that connects when it is used, and again after each loss.
pub(super) fn channel(local: &Arc<LocalNode>, node: NodeId, kind: Kind) -> Channel {
    endpoint(node).connect_with_connector_lazy(Dialer { local: Arc::clone(local), kind })
}

/// A gRPC channel over a connection that is open already. It does not reconnect.
pub(super) async fn channel_over(connection: PeerConnection) -> Result<Channel, DialError> {
    let node = connection.node;
    let mut stream = Some(TokioIo::new(connection.stream));
    let connector = tower::service_fn(move |_: Uri| {
        let stream = stream.take().ok_or(DialError::Closing);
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
        .http2_keep_alive_interval(PING)
        .keep_alive_timeout(PONG)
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
            let id: NodeId = id.and_then(|id| id.parse().ok()).ok_or(DialError::Closing)?;
            Ok(TokioIo::new(node(&local, id, kind).await?.stream))
        })
    }
}
