//! Collects the [`FilesReport`] of every member, and serves this node's to the others.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::routing::get;
use axum::{Json, Router, middleware};
use futures::future::{BoxFuture, join_all};
use http::{Method, Request};
use tokio::time::timeout;
use trow_api_admin::types::gc::{FilesReport, MemberFiles};
use trow_raft_state::StateError;
use trow_raft_types::Member;

use super::Removal;
use crate::peers::handler::require_peer;
use crate::peers::wire::Fault;
use crate::peers::{PeerBlobs, PeerError};

/// The timeouts for a member's report, without and with deletion.
const REPORT_TIMEOUT: Duration = Duration::from_secs(6);
const DELETE_TIMEOUT: Duration = Duration::from_secs(20);

/// Requests the report of every member, ordered by name. With `POST`, they first delete their unknown files.
pub type CollectReports =
    Arc<dyn Fn(Method) -> BoxFuture<'static, Result<Vec<MemberFiles>, StateError>> + Send + Sync>;

/// Returns a callback that queries `removal` for this node, and the other members through `peers`.
pub fn collect_reports(removal: Removal, peers: PeerBlobs) -> CollectReports {
    Arc::new(move |method| {
        let (removal, peers) = (removal.clone(), peers.clone());
        Box::pin(async move {
            let view = removal.state.view()?;
            let (mut members, index) = (view.members()?, view.applied()?);
            drop(view);
            members.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(join_all(
                members.into_iter().map(|member| request_report(&removal, &peers, member, &method, index)),
            )
            .await)
        })
    })
}

async fn request_report(
    removal: &Removal,
    peers: &PeerBlobs,
    member: Member,
    method: &Method,
    index: u64,
) -> MemberFiles {
    let delete = method == Method::POST;
    let report = if member.id == removal.state.me {
        Some(Ok(removal.report(index, delete).await))
    } else {
        let limit = if delete { DELETE_TIMEOUT } else { REPORT_TIMEOUT };
        let request = Request::builder().method(method).uri(format!("/gc/files/{index}"));
        timeout(limit, peers.request_json(member.id, limit, request, Body::empty())).await.ok()
    };
    let too_old = matches!(report, Some(Err(PeerError::Fault(Fault::Unknown))));
    MemberFiles { id: member.id.to_string(), name: member.name, files: report.and_then(Result::ok), too_old }
}

/// Returns the routes for the peer listener.
pub fn router(removal: Removal) -> Router {
    let routes = Router::new().route("/gc/files/{index}", get(serve_report).post(serve_report));
    routes.with_state(removal).route_layer(middleware::from_fn(require_peer))
}

async fn serve_report(
    State(removal): State<Removal>,
    Path(index): Path<u64>,
    method: Method,
) -> Json<FilesReport> {
    Json(removal.report(index, method == Method::POST).await)
}
