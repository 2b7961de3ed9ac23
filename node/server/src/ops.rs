//! The ops listener: `/healthz`, `/readyz`, `/readyz/quorum` and `/metrics`.
//!
//! Ready means that this node can receive traffic. A node without a quorum is still ready, since it can serve
//! its local data, unless it knows that other nodes have one. No handler waits for a peer.

mod quorum;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use axum::{Json, Router};
use http::{StatusCode, header};
use parking_lot::Mutex;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use trow_raft_types::NodeId;

pub use quorum::QuorumAccess;

/// Returns the reason that the node is not ready, or `None` if it is.
type Check = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// Counts missing blobs.
type Count = Box<dyn Fn() -> MissingBlobs + Send + Sync>;

/// The not-ready reason during shutdown.
pub const STOPPING: &str = "stopping";

/// The numbers of blobs that are assigned to this node but missing from its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct MissingBlobs {
    /// Blobs that other nodes may have.
    pub here: u64,
    /// Blobs with no replica on any member.
    pub lost: u64,
}

/// The readiness of this node. Cheap to clone.
#[derive(Clone)]
pub struct Readiness {
    inner: Arc<Mutex<Inner>>,
    quorum: QuorumAccess,
    /// Mirrors `Inner::impairment`, so that requests do not wait for a running check.
    is_impaired: Arc<AtomicBool>,
}

struct Inner {
    stopping: bool,
    impairment: Option<&'static str>,
    check: Check,
    missing: Count,
}

impl Readiness {
    /// Creates the initial state, which is not ready.
    pub fn starting() -> Self {
        let check: Check = Box::new(|| Some("starting: opening the data directory".to_owned()));
        Readiness {
            quorum: QuorumAccess::default(),
            is_impaired: Arc::default(),
            inner: Arc::new(Mutex::new(Inner {
                stopping: false,
                impairment: None,
                check,
                missing: Box::new(MissingBlobs::default),
            })),
        }
    }

    /// Sets the readiness check.
    pub fn set_check(&self, check: impl Fn() -> Option<String> + Send + Sync + 'static) {
        self.inner.lock().check = Box::new(check);
    }

    /// Sets the function that counts missing blobs.
    pub fn set_missing_counter(&self, missing: impl Fn() -> MissingBlobs + Send + Sync + 'static) {
        self.inner.lock().missing = Box::new(missing);
    }

    /// Returns the numbers of missing blobs.
    pub fn missing(&self) -> MissingBlobs {
        (self.inner.lock().missing)()
    }

    /// Marks the node as permanently not ready, overriding the check.
    pub fn stop(&self) {
        self.inner.lock().stopping = true;
    }

    /// Sets or clears a reason why this node would fail requests that another ready node can serve.
    pub fn set_impairment(&self, reason: Option<&'static str>) {
        self.inner.lock().impairment = reason;
        self.is_impaired.store(reason.is_some(), Ordering::Relaxed);
    }

    /// Returns whether clients should reconnect, because another node can serve them and this one may not.
    pub fn prefers_other_nodes(&self) -> bool {
        self.is_impaired.load(Ordering::Relaxed) || self.quorum.is_cut_off()
    }

    /// Returns the reason that the node is not ready, or `None` if it is.
    pub fn reason(&self) -> Option<String> {
        let inner = self.inner.lock();
        if inner.stopping {
            Some(STOPPING.to_owned())
        } else {
            (inner.check)().or(inner.impairment.map(str::to_owned))
        }
    }

    /// Like [`Readiness::reason`], but also requires a quorum.
    fn reason_with_quorum(&self) -> Option<String> {
        self.reason().or_else(|| self.quorum.is_lost().then(|| "no quorum".to_owned()))
    }

    /// Returns this node's access to a quorum.
    pub fn quorum(&self) -> &QuorumAccess {
        &self.quorum
    }
}

/// The state of the ops handlers.
#[derive(Clone)]
pub struct Ops {
    /// This node's name.
    pub name: Arc<str>,
    /// This node's ID.
    pub id: NodeId,
    /// This node's readiness.
    pub readiness: Readiness,
    /// The metrics registry.
    pub registry: Arc<Mutex<Registry>>,
}

/// Returns the router of the ops listener.
pub fn router(ops: Ops) -> Router {
    Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(async |State(ops): State<Ops>| report(&ops, ops.readiness.reason())))
        .route(
            "/readyz/quorum",
            get(async |State(ops): State<Ops>| report(&ops, ops.readiness.reason_with_quorum())),
        )
        .route("/metrics", get(metrics))
        .with_state(ops)
}

/// Returns the health checks for the client listener. They need no credentials, so they reveal only the result.
pub fn public_router(readiness: Readiness) -> Router {
    Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", public_readiness(readiness.clone()))
        .route("/readyz/quorum", get(async move || public_report(readiness.reason_with_quorum())))
}

/// Returns the handler that responds with 200 if this node is ready, and otherwise with 503.
pub fn public_readiness(readiness: Readiness) -> MethodRouter {
    get(async move || public_report(readiness.reason()))
}

fn public_report(reason: Option<String>) -> (StatusCode, &'static str) {
    match reason {
        None => (StatusCode::OK, "ok\n"),
        Some(_) => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
    }
}

fn report(ops: &Ops, reason: Option<String>) -> Response {
    let status = if reason.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = serde_json::json!({
        "ready": reason.is_none(),
        "reason": reason.unwrap_or_default(),
        "node": &*ops.name,
        "node_id": ops.id,
        "missing": ops.readiness.missing(),
    });
    (status, Json(body)).into_response()
}

async fn metrics(State(ops): State<Ops>) -> Response {
    let encoded = tokio::task::spawn_blocking(move || {
        let mut text = String::new();
        let registry = ops.registry.lock();
        encode(&mut text, &registry).map(|()| text)
    });
    match encoded.await {
        Ok(Ok(text)) => {
            let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
            ([(header::CONTENT_TYPE, kind)], text).into_response()
        }
        Ok(Err(_)) | Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::to_bytes;
    use http::Request;
    use tower::ServiceExt as _;

    async fn ready(ops: &Ops) -> (StatusCode, serde_json::Value) {
        let request = Request::get("/readyz").body(axum::body::Body::empty()).unwrap();
        let reply = router(ops.clone()).oneshot(request).await.unwrap();
        let status = reply.status();
        (status, serde_json::from_slice(&to_bytes(reply.into_body(), 1 << 16).await.unwrap()).unwrap())
    }

    #[tokio::test]
    async fn stopping_wins_over_ready() {
        let ops = Ops {
            name: "n1".into(),
            id: NodeId(7),
            readiness: Readiness::starting(),
            registry: Arc::default(),
        };
        let (status, body) = ready(&ops).await;
        assert_eq!((status, &body["ready"]), (StatusCode::SERVICE_UNAVAILABLE, &false.into()));
        ops.readiness.set_check(|| None);
        let (status, body) = ready(&ops).await;
        assert_eq!((status, &body["ready"], &body["node"]), (StatusCode::OK, &true.into(), &"n1".into()));
        assert_eq!(body["missing"], serde_json::json!({ "here": 0, "lost": 0 }));
        ops.readiness.set_missing_counter(|| MissingBlobs { here: 3, lost: 1 });
        let (status, body) = ready(&ops).await;
        assert_eq!(
            (status, &body["missing"]["here"]),
            (StatusCode::OK, &3.into()),
            "it is ready all the same"
        );
        assert_eq!(body["missing"]["lost"], 1);
        ops.readiness.stop();
        let (status, body) = ready(&ops).await;
        assert_eq!((status, &body["reason"]), (StatusCode::SERVICE_UNAVAILABLE, &"stopping".into()));
    }
}
