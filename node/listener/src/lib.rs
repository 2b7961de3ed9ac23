//! The client listener: HTTP/1.1 and HTTP/2 on one port, with or without TLS.
//!
//! [`Limits`] bounds the cost of a connection. Invariants:
//!
//! - A request that another HTTP parser could interpret differently is rejected (`framing.rs`).
//! - When the listener closes, every connected client receives its response (`close.rs`).

// `println!` and `eprintln!` panic if the output is closed.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod activity;
mod body;
mod close;
mod connection;
mod framing;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod limits;
mod rejection;
mod stream;
#[cfg(test)]
mod tests;
mod tls;
mod unsent;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures::future::BoxFuture;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use connection::Connection;
pub use limits::Limits;
pub use tls::{Epoch, Tls};

/// Serves `router` on `listener` until `closing`. It then accepts clients for another `limits.shutdown_delay`,
/// and closes each connection after its response. Finally it waits up to `limits.drain_timeout` for in-flight
/// requests. The router must respond to requests marked as `RejectedRequest`.
pub fn serve(
    listener: TcpListener,
    router: Router,
    tls: Option<Tls>,
    limits: Limits,
    closing: CancellationToken,
) -> BoxFuture<'static, ()> {
    // Boxed, so that it is compiled with this crate's optimization level and not with the caller's.
    Box::pin(run(listener, router, tls, limits, closing))
}

async fn run(
    listener: TcpListener,
    router: Router,
    tls: Option<Tls>,
    limits: Limits,
    closing: CancellationToken,
) {
    let permits = Arc::new(Semaphore::new(limits.connections));
    let (tracker, notice, drain, stall) =
        (TaskTracker::new(), limits.shutdown_delay, limits.drain_timeout, limits.stall_timeout);
    let port = listener.local_addr().map_or(0, |address| address.port());
    let ending = CancellationToken::new();
    let server =
        Server { router, tls, limits: Arc::new(limits), closing: closing.clone(), ending: ending.clone() };
    let mut noticed = pin!(async {
        closing.cancelled().await;
        tokio::time::sleep(notice).await;
    });
    loop {
        tokio::select! {
            () = noticed.as_mut() => break,
            accepted = accept(&listener, &permits) => {
                if let Some((tcp, from, permit)) = accepted {
                    tracker.spawn(server.clone().connection(tcp, from, Some(permit)));
                }
            }
        }
    }
    close::close(listener, |tcp, from| {
        tracker.spawn(server.clone().connection(tcp, from, None));
    })
    .await;
    tracker.close();
    let end = Instant::now() + drain;
    if tokio::time::timeout_at(end, tracker.wait()).await.is_err() {
        tracing::warn!(connections = tracker.len(), "shutdown timeout reached, aborted open requests");
        ending.cancel();
        tracker.wait().await;
    }
    unsent::wait_until_sent(port, end.saturating_duration_since(Instant::now()), stall).await;
}

async fn accept(
    listener: &TcpListener,
    permits: &Arc<Semaphore>,
) -> Option<(TcpStream, SocketAddr, OwnedSemaphorePermit)> {
    let permit = Arc::clone(permits).acquire_owned().await.ok()?;
    match listener.accept().await {
        Ok((tcp, from)) => Some((tcp, from, permit)),
        Err(error) => {
            tracing::warn!(cause = %error, "failed to accept client connection, will retry");
            // Most likely out of file descriptors, which are freed as connections end.
            tokio::time::sleep(Duration::from_millis(100)).await;
            None
        }
    }
}

#[derive(Clone)]
struct Server {
    router: Router,
    tls: Option<Tls>,
    limits: Arc<Limits>,
    /// Cancelled when graceful shutdown starts.
    closing: CancellationToken,
    /// Cancelled when the drain timeout expires.
    ending: CancellationToken,
}

impl Server {
    async fn connection(self, tcp: TcpStream, from: SocketAddr, _permit: Option<OwnedSemaphorePermit>) {
        let _ = tcp.set_nodelay(true);
        // Polling locks a token, so each connection gets its own to avoid contention.
        let (ending, closing) = (self.ending.child_token(), self.closing.child_token());
        let epoch = self.tls.as_ref().map(|tls| tls.epoch.ended());
        let epoch_ended = epoch.clone();
        let drain = self.limits.drain_timeout;
        let outlived = async {
            match epoch {
                Some(epoch) => epoch.cancelled().await,
                None => std::future::pending().await,
            }
            closing.cancel();
            // Allow the same drain time as when the whole listener closes.
            tokio::time::sleep(drain).await;
        };
        let served = async {
            let connection = Connection {
                router: self.router,
                from,
                limits: Arc::clone(&self.limits),
                closing: closing.clone(),
            };
            let Some(tls) = self.tls else { return connection.serve(tcp).await };
            let accepted = TlsAcceptor::from(tls.config).accept(tcp);
            match tokio::time::timeout(self.limits.head_timeout, accepted).await {
                // The client was verified against CAs that have since been replaced.
                Ok(Ok(_)) if epoch_ended.as_ref().is_some_and(CancellationToken::is_cancelled) => {}
                Ok(Ok(stream)) => connection.serve(stream).await,
                Ok(Err(error)) => tracing::debug!(%from, cause = %error, "client TLS handshake failed"),
                Err(_) => tracing::debug!(%from, "client TLS handshake timed out"),
            }
        };
        tokio::select! {
            () = served => {}
            () = ending.cancelled() => {}
            () = outlived => {}
        }
    }
}
