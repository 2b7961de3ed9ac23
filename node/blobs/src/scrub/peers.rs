//! Starts a pass on all members or collects their progress, and serves these requests.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router, middleware};
use futures::future::{BoxFuture, join_all};
use http::{Method, Request};
use trow_api_admin::types::scrub::{MemberScrubStatus, ScrubPasses, ScrubStatus};
use trow_raft_state::StateError;
use trow_raft_types::Member;

use super::Scrub;
use crate::peers::handler::require_peer;
use crate::peers::wire::Fault;
use crate::peers::{PeerBlobs, PeerError};

/// The response timeout for a reachable member.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Collects every member's passes. With `POST`, each member first starts a pass.
pub type CollectPasses =
    Arc<dyn Fn(Method) -> BoxFuture<'static, Result<ScrubStatus, StateError>> + Send + Sync>;

/// Returns a callback that queries `scrub` for this node, and the other members through `peers`.
pub fn collect_passes(scrub: Scrub, peers: PeerBlobs) -> CollectPasses {
    Arc::new(move |method| {
        let (scrub, peers) = (scrub.clone(), peers.clone());
        Box::pin(async move {
            let state = &scrub.blobs.state;
            let mut members = state.view()?.members()?;
            members.sort_by(|a, b| a.name.cmp(&b.name));
            let asked =
                members.into_iter().map(|member| request_passes(&scrub, &peers, member, method.clone()));
            Ok(ScrubStatus { members: join_all(asked).await, lost: state.view()?.lost_count()? })
        })
    })
}

async fn request_passes(
    scrub: &Scrub,
    peers: &PeerBlobs,
    member: Member,
    method: Method,
) -> MemberScrubStatus {
    let passes = if member.id == scrub.blobs.state.me {
        Ok(serve_passes(State(scrub.clone()), method).await.0)
    } else {
        peers
            .request_json(
                member.id,
                RESPONSE_TIMEOUT,
                Request::builder().method(method).uri("/scrub"),
                Body::empty(),
            )
            .await
    };
    let too_old = matches!(passes, Err(PeerError::Fault(Fault::Unknown)));
    MemberScrubStatus { id: member.id.to_string(), name: member.name, passes: passes.ok(), too_old }
}

/// Returns the routes for the peer listener.
pub fn router(scrub: Scrub) -> Router {
    let routes = Router::new().route("/scrub", get(serve_passes).post(serve_passes));
    scrub.state.peer_router().merge(routes.with_state(scrub)).route_layer(middleware::from_fn(require_peer))
}

async fn serve_passes(State(scrub): State<Scrub>, method: Method) -> Json<ScrubPasses> {
    Json(if method == Method::POST { scrub.begin().await } else { scrub.passes() })
}
