//! Serves one client connection.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

use super::activity::{Action, Activity, RequestGuard};
use super::body::{GuardedBody, TimedBody};
use super::limits::Limits;
use super::rejection::HeadRejector;
use super::stream::ClientStream;

/// The HTTP/1.1 read and write buffer size.
const BUFFER: usize = 256 << 10;
/// HTTP/2 limits: concurrent streams, receive windows and the send buffer.
const STREAMS: u32 = 200;
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
const SEND_BUFFER: usize = 256 << 10;
/// The HTTP/2 keep-alive ping interval.
const PING: Duration = Duration::from_secs(20);

/// A connection before it is served.
pub(super) struct Connection {
    pub(super) router: Router,
    pub(super) from: SocketAddr,
    pub(super) limits: Arc<Limits>,
    /// Cancelled when graceful shutdown starts.
    pub(super) closing: CancellationToken,
}

impl Connection {
    pub(super) async fn serve<S>(self, stream: S)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Connection { router, from, limits, closing } = self;
        let (closing, activity) = (closing.child_token(), Activity::new());
        let refusals = HeadRejector::new();
        let stream = ClientStream::new(stream, limits.head_bytes, activity.clone(), refusals.clone());
        let io = TokioIo::new(stream);
        let (requests, stall, ending) = (activity.clone(), limits.stall_timeout, Arc::new(closing.clone()));
        let service = service_fn(move |mut request| {
            refusals.mark(&mut request);
            let (version, ending) = (request.version(), Arc::clone(&ending));
            let reply = handle_request(router.clone(), request, from, stall, requests.begin());
            async move { reply.await.map(|reply| mark_last(reply, version, &ending)) }
        });
        let builder = builder(&limits);
        let mut connection = pin!(builder.serve_connection(io, service));

        let short = limits.head_timeout.min(limits.idle_timeout).min(limits.stall_timeout) / 4;
        let (mut draining, mut finishing) = (None, false);
        // Reuse one future across iterations, so that no notification is missed.
        let mut flooded = pin!(activity.flooded());
        loop {
            let tick = if draining.is_some() { limits.drain_idle_timeout.min(short) / 5 } else { short };
            tokio::select! {
                // A request that has arrived must be read before the connection counts as idle.
                biased;
                ended = connection.as_mut() => {
                    if let Err(error) = ended {
                        tracing::debug!(%from, cause = %error, "client connection ended");
                    }
                    return;
                }
                () = flooded.as_mut() => {
                    tracing::debug!(%from, "closed client connection after too many cancelled requests");
                    return;
                }
                () = closing.cancelled(), if draining.is_none() => {
                    draining = Some((Instant::now(), limits.drain_idle_timeout));
                }
                () = sleep(tick) => {}
            }
            // HTTP/2 can announce the close at any time. HTTP/1.1 can do so only in response headers, so the client
            // may send another request after a response that started earlier.
            let tell_now = draining.is_some() && activity.is_http2();
            match activity.next_action(&limits, draining) {
                Action::Abort => {
                    tracing::debug!(%from, "closed idle client connection");
                    return;
                }
                // Graceful shutdown has started, but the last response has stalled for too long.
                Action::Finish if finishing && (draining.is_none() || activity.is_stalled(&limits)) => return,
                Action::Finish => {
                    finishing = true;
                    connection.as_mut().graceful_shutdown();
                }
                Action::Nothing if tell_now && !finishing => {
                    finishing = true;
                    connection.as_mut().graceful_shutdown();
                }
                Action::Nothing => {}
            }
        }
    }
}

fn builder(limits: &Limits) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // hyper's header timeout includes idle time, so this module enforces its own.
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(None)
        .max_buf_size(BUFFER.max(limits.head_bytes))
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS)
        // This limits streams that were reset before they were accepted. After a pause of a few seconds, all
        // pending streams may be reset. With h2's default of 20, the node would then close peer connections and
        // abort a snapshot transfer.
        .max_pending_accept_reset_streams(STREAMS as usize)
        .max_header_list_size(u32::try_from(limits.head_bytes).unwrap_or(u32::MAX))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BUFFER)
        .keep_alive_interval(PING)
        .keep_alive_timeout(PING);
    builder
}

/// Adds `Connection: close` to an HTTP/1 response during shutdown. HTTP/2 has no such header, so a response with it
/// starts the graceful shutdown of its connection.
fn mark_last(
    mut reply: Response<GuardedBody>,
    version: Version,
    closing: &CancellationToken,
) -> Response<GuardedBody> {
    if version >= Version::HTTP_2 {
        if reply.headers_mut().remove(CONNECTION).is_some_and(|value| value == "close") {
            closing.cancel();
        }
    } else if closing.is_cancelled() {
        reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    reply
}

async fn handle_request(
    router: Router,
    request: Request<Incoming>,
    from: SocketAddr,
    stall: Duration,
    guard: RequestGuard,
) -> Result<Response<GuardedBody>, Infallible> {
    let mut request = request.map(|body| Body::new(TimedBody::new(body, stall)));
    request.extensions_mut().insert(ConnectInfo(from));
    let Ok(reply) = router.oneshot(request).await;
    Ok(reply.map(|body| GuardedBody::new(body, guard)))
}
