//! The peer listener, which accepts, authenticates and serves peer connections.
//!
//! Invariants: nothing is served until TLS and the peer handshake have completed, each within a timeout. Every
//! request carries the authenticated [`PeerId`] in its extensions, whichever sender it claims.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tower::ServiceExt as _;
use tracing::{Instrument as _, Span};
use trow_api_admin::text::with_causes;
use trow_raft_consensus::metadata::Service;
use trow_raft_consensus::proto::raft::direct_call::Call;
use trow_raft_consensus::proto::raft::direct_reply::Reply;
use trow_raft_consensus::{Metadata, PeerId};
use trow_raft_types::NodeId;

use super::counted_stream::{CountedStream, Socket, socket};
use super::dial::{CONNECTION_WINDOW, STREAM_WINDOW};
use super::handshake::{EXPORTER, Handshake, HandshakeError, Session};
use super::hooks::Hooks;
use super::local::LocalNode;
use super::rejection_log::RejectionLog;
use super::traffic::Kind;
use super::{Peers, authorization, control, direct, request_context, tls};

/// The timeout of the TLS handshake.
const TLS_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of concurrent unauthenticated connections. Others wait in the kernel's accept queue.
const MAX_UNAUTHENTICATED: usize = 256;
/// How long open connections may continue after the listener has closed. They may be carrying an upload.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);

/// The services on the peer port in addition to the control service.
pub struct PeerRoutes {
    /// The Raft service, as tonic routes.
    pub raft: tonic::service::Routes,
    /// The Raft service for direct connections. Without it, the port behaves like an earlier version.
    pub direct: Option<Service>,
    /// Blobs and uploads, over HTTP/1.1.
    pub blobs: Router,
}

impl PeerRoutes {
    /// Returns the Raft services of `metadata`, together with `blobs`.
    pub fn new(metadata: &Metadata, blobs: Router) -> PeerRoutes {
        let raft = tonic::service::Routes::new(metadata.service());
        PeerRoutes { raft, direct: Some(metadata.direct_service()), blobs }
    }
}

/// The reason why a connection was rejected.
#[derive(Debug, thiserror::Error)]
enum AcceptError {
    #[error("connection closed")]
    Closed,
    #[error("the peer expected a different node at this address")]
    Misdirected,
    #[error("TLS: {0}")]
    Tls(String),
    #[error("TLS handshake timed out")]
    TlsTimeout,
    #[error("handshake: {0}")]
    Handshake(#[from] HandshakeError),
}

/// The Raft and control services.
struct Services {
    grpc: Router,
    direct: Option<Service>,
}

/// Serves peers on `listener` until `closing` is cancelled, then drains in-flight requests with a timeout.
pub fn serve(
    listener: TcpListener,
    peers: Peers,
    routes: PeerRoutes,
    closing: CancellationToken,
) -> BoxFuture<'static, ()> {
    // Boxed, so that it is compiled with this crate's optimization level and not with the caller's.
    Box::pin(run(listener, peers, routes, closing))
}

async fn run(listener: TcpListener, peers: Peers, routes: PeerRoutes, closing: CancellationToken) {
    let grpc = routes.raft.add_service(control::service(peers.clone())).prepare().into_axum_router();
    let (services, blobs) = (Arc::new(Services { grpc, direct: routes.direct }), routes.blobs);
    let unproven = Arc::new(Semaphore::new(MAX_UNAUTHENTICATED));
    let (tracker, refusals) = (TaskTracker::new(), Arc::new(RejectionLog::default()));
    loop {
        let accepted = tokio::select! {
            () = closing.cancelled() => break,
            accepted = accept(&listener, &unproven) => accepted,
        };
        let Some((tcp, from, permit)) = accepted else { continue };
        let (local, services, blobs, closing) =
            (Arc::clone(&peers.0.local), Arc::clone(&services), blobs.clone(), closing.clone());
        let (refusals, hooks) = (Arc::clone(&refusals), peers.0.hooks.load_full());
        tracker.spawn(async move {
            let proven = authenticate(&local, hooks, tcp).await;
            drop(permit);
            match proven {
                Ok((stream, node, greeting)) => {
                    let stream = CountedStream::new(stream, local.traffic.meter(greeting.kind, node));
                    let caller = Caller { local, node, greeting, from, refusals };
                    caller.serve(stream, &services, blobs, closing).await;
                }
                // Either a port check, or a node that has stopped in the meantime.
                Err(AcceptError::Closed) => tracing::debug!(%from, "peer connection closed before the handshake"),
                Err(error @ AcceptError::Handshake(HandshakeError::Replaced(_))) => {
                    if refusals.should_log(from.ip(), &error.to_string()) {
                        tracing::info!(%from, "notified peer that its cluster was replaced");
                    }
                }
                Err(error @ AcceptError::Handshake(HandshakeError::OtherCluster { .. })) => {
                    let why = error.to_string();
                    if refusals.should_log(from.ip(), &why) {
                        tracing::warn!(%from, cause = why, "rejected a connection from a node of another cluster");
                    }
                }
                Err(error @ AcceptError::Misdirected) => {
                    if refusals.should_log(from.ip(), &error.to_string()) {
                        tracing::info!(%from, "peer expected a different node at this address");
                    }
                }
                Err(error) => {
                    let why = error.to_string();
                    if refusals.should_log(from.ip(), &why) {
                        tracing::warn!(%from, cause = why, "rejected peer connection");
                    }
                }
            }
        });
    }
    drop(listener);
    tracker.close();
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, tracker.wait()).await;
}

async fn accept(
    listener: &TcpListener,
    unproven: &Arc<Semaphore>,
) -> Option<(TcpStream, SocketAddr, tokio::sync::OwnedSemaphorePermit)> {
    let permit = Arc::clone(unproven).acquire_owned().await.ok()?;
    match listener.accept().await {
        Ok((tcp, from)) => Some((tcp, from, permit)),
        Err(error) => {
            tracing::warn!(cause = %error, "failed to accept peer connection, will retry");
            // Most likely out of file descriptors. They become free when connections end.
            tokio::time::sleep(Duration::from_millis(100)).await;
            None
        }
    }
}

/// Performs the TLS and peer handshakes, which authenticate the peer's node ID.
async fn authenticate(
    local: &LocalNode,
    hooks: Option<Arc<Hooks>>,
    tcp: TcpStream,
) -> Result<(TlsStream<Socket>, NodeId, Handshake), AcceptError> {
    let acceptor = TlsAcceptor::from(Arc::clone(&local.tls.server));
    let stream = tokio::time::timeout(TLS_TIMEOUT, acceptor.accept(socket(tcp)))
        .await
        .map_err(|_| AcceptError::TlsTimeout)?;
    let mut stream = stream.map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => AcceptError::Closed,
        _ if tls::is_for_another_node(&error) => AcceptError::Misdirected,
        _ => AcceptError::Tls(with_causes(&error)),
    })?;
    let session = stream.get_ref().1;
    let leaf = session.peer_certificates().and_then(<[_]>::first);
    let leaf = leaf.ok_or_else(|| AcceptError::Tls("no certificate".to_owned()))?;
    let node = tls::node_of(leaf).map_err(|error| AcceptError::Tls(error.to_string()))?;
    let exported = session.export_keying_material([0; 32], EXPORTER, None);
    let exported = exported.map_err(|error| AcceptError::Tls(error.to_string()))?;
    let session = Session { cluster_dir: &local.cluster_dir, dialler: node, listener: local.me.id, exported };
    let role_after = |cluster| {
        let origin = local.origin_for(hooks.as_deref()?, node)?;
        origin.role.filter(|_| origin.replaced.contains(&cluster) && !origin.read_only)
    };
    let greeting = session.listen(&mut stream, local.cluster(), role_after).await?;
    Ok((stream, node, greeting))
}

/// The peer of an authenticated connection.
#[derive(Clone)]
struct Caller {
    local: Arc<LocalNode>,
    node: NodeId,
    greeting: Handshake,
    from: SocketAddr,
    refusals: Arc<RejectionLog>,
}

impl Caller {
    async fn serve(
        self,
        mut stream: CountedStream<TlsStream<Socket>>,
        services: &Services,
        blobs: Router,
        closing: CancellationToken,
    ) {
        let (node, kind) = (self.node, self.greeting.kind);
        if let Some(raft) = services.direct.as_ref().filter(|_| kind == Kind::Raft)
            && closing.run_until_cancelled(direct::is_direct(&mut stream)).await == Some(true)
        {
            let answer = |path, headers, call| self.handle_direct(raft, path, headers, call);
            if let Err(error) = direct::serve(stream, closing, answer).await {
                tracing::debug!(%node, cause = %error, "direct connection ended");
            }
            return;
        }
        let io = TokioIo::new(stream);
        let router = if kind == Kind::Blob { blobs } else { services.grpc.clone() };
        let service = service_fn(move |request| self.clone().handle(router.clone(), request));
        let result = if kind == Kind::Blob {
            let connection = http1::Builder::new().timer(TokioTimer::new()).serve_connection(io, service);
            let mut connection = std::pin::pin!(connection);
            tokio::select! {
                result = connection.as_mut() => result,
                () = closing.cancelled() => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            }
        } else {
            let connection = http2::Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW)
                .max_concurrent_streams(1024)
                .keep_alive_interval(Some(Duration::from_secs(10)))
                .serve_connection(io, service);
            let mut connection = std::pin::pin!(connection);
            tokio::select! {
                result = connection.as_mut() => result,
                () = closing.cancelled() => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            }
        };
        if let Err(error) = result {
            tracing::debug!(%node, kind = kind.as_str(), cause = %with_causes(&error), "peer connection ended");
        }
    }

    async fn handle(
        self,
        router: Router,
        mut request: Request<Incoming>,
    ) -> Result<Response<Body>, Infallible> {
        if let Err(why) = self.authorize(request.uri().path()) {
            let mut rejection = match self.greeting.kind {
                Kind::Blob => Response::new(Body::from(why)),
                _ => return Ok(Status::permission_denied(why).into_http()),
            };
            *rejection.status_mut() = StatusCode::FORBIDDEN;
            return Ok(rejection);
        }
        request.extensions_mut().insert(PeerId(self.node));
        let span =
            request_context::span(request.headers(), self.node, self.greeting.kind, request.uri().path());
        traced(span, router.oneshot(request.map(Body::new))).await
    }

    async fn handle_direct(
        &self,
        raft: &Service,
        path: &str,
        headers: HeaderMap,
        call: Call,
    ) -> Result<Reply, Status> {
        self.authorize(path).map_err(Status::permission_denied)?;
        let span = request_context::span(&headers, self.node, self.greeting.kind, path);
        traced(span, raft.handle_direct(PeerId(self.node), call)).await
    }

    /// Checks that the caller may request `path`. The error is the message to return to it.
    fn authorize(&self, path: &str) -> Result<(), String> {
        authorization::authorize(&self.local, self.node, self.greeting, path).map_err(|denied| {
            let why = format!("{} rejected {}: {denied}", self.local.me.id, self.node);
            if self.refusals.should_log(self.from.ip(), &why) {
                // A joining node may send requests before this node knows it, and a node that left may return.
                tracing::info!(node = %self.node, from = %self.from, cause = %denied, "rejected request from a node that has not joined yet");
            }
            why
        })
    }
}

/// Awaits `answer` in the span of the originating client request, if there is one.
async fn traced<T>(span: Option<Span>, answer: impl Future<Output = T>) -> T {
    let Some(span) = span else { return answer.await };
    let started = Instant::now();
    let answer = async {
        let answer = answer.await;
        tracing::debug!(ms = started.elapsed().as_millis() as u64, "peer request completed");
        answer
    };
    answer.instrument(span).await
}
