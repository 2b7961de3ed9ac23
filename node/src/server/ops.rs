//! The ops listener: `/healthz`, `/readyz` and `/metrics`.
//!
//! Ready means that requests may be sent to this node. A node without a quorum is ready too, since it can serve what it has.
//! Nothing here waits for another node.

use std::sync::{Arc, Mutex, PoisonError};

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use http::{StatusCode, header};
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use trow_raft_types::NodeId;

/// Says why the node is not ready; nothing when it is.
type Check = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// Counts missing blobs.
type Count = Box<dyn Fn() -> Missing + Send + Sync>;

/// Why a node that is shutting down is not ready.
pub const STOPPING: &str = "stopping";

/// Blobs that should be on this node's disk and are not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Missing {
    /// Blobs that other nodes may have.
    pub here: u64,
    /// Blobs that no member has.
    pub lost: u64,
}

/// Whether requests may be sent to this node. Cheap to clone.
#[derive(Clone)]
pub struct Readiness {
    inner: Arc<Mutex<Inner>>,
}

struct Inner {
    stopping: bool,
    check: Check,
    missing: Count,
}

impl Readiness {
    /// For a node that is starting: not ready.
    pub fn starting() -> Self {
        let check: Check = Box::new(|| Some("starting: opening the data directory".to_owned()));
        Readiness {
            inner: Arc::new(Mutex::new(Inner {
                stopping: false,
                check,
                missing: Box::new(Missing::default),
            })),
        }
    }

    /// From now on `check` decides.
    pub fn check_with(&self, check: impl Fn() -> Option<String> + Send + Sync + 'static) {
        self.lock().check = Box::new(check);
    }

    /// From now on `missing` counts the missing blobs.
    pub fn count_with(&self, missing: impl Fn() -> Missing + Send + Sync + 'static) {
        self.lock().missing = Box::new(missing);
    }

    /// The blobs that this node lacks.
    pub fn missing(&self) -> Missing {
        (self.lock().missing)()
    }

    /// From now on the node is not ready, whatever the check says.
    pub fn stop(&self) {
        self.lock().stopping = true;
    }

    /// Why the node is not ready; nothing when it is.
    pub fn reason(&self) -> Option<String> {
        let inner = self.lock();
        if inner.stopping { Some(STOPPING.to_owned()) } else { (inner.check)() }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the answers are made from.
#[derive(Clone)]
pub struct Ops {
    /// This node's name.
    pub name: Arc<str>,
    /// This node.
    pub id: NodeId,
    /// Whether it is ready.
    pub readiness: Readiness,
    /// The metrics.
    pub registry: Arc<Mutex<Registry>>,
}

/// The ops listener's router.
pub fn router(ops: Ops) -> Router {
    Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(ops)
}

async fn readyz(State(ops): State<Ops>) -> Response {
    let reason = ops.readiness.reason();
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
        let registry = ops.registry.lock().unwrap_or_else(PoisonError::into_inner);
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
        ops.readiness.check_with(|| None);
        let (status, body) = ready(&ops).await;
        assert_eq!((status, &body["ready"], &body["node"]), (StatusCode::OK, &true.into(), &"n1".into()));
        assert_eq!(body["missing"], serde_json::json!({ "here": 0, "lost": 0 }));
        ops.readiness.count_with(|| Missing { here: 3, lost: 1 });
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
