//! Starts a pass on all members or collects their progress, and serves these requests.

use std::time::Duration;

use axum::Router;
use http::Method;
use serde::{Deserialize, Serialize};
use trow_api_admin::types::scrub::{MemberScrubStatus, ScrubPasses, ScrubStatus};
use trow_cluster::call::{CallError, PeerCall, PeerCalls, route};
use trow_raft_state::StateError;

use super::Scrub;

/// The response timeout for a reachable member.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The scrubs of all members.
pub struct ClusterScrub {
    /// This node's scrub.
    pub local: Scrub,
    /// Reaches the other members.
    pub calls: PeerCalls,
}

impl ClusterScrub {
    /// Returns every member's passes.
    pub async fn status(&self) -> Result<ScrubStatus, StateError> {
        self.call_all(GetPasses).await
    }

    /// Starts a pass on every member, and returns their passes.
    pub async fn start(&self) -> Result<ScrubStatus, StateError> {
        self.call_all(StartPass).await
    }

    async fn call_all(
        &self,
        request: impl PeerCall<Response = ScrubPasses, Handler = Scrub>,
    ) -> Result<ScrubStatus, StateError> {
        let results = self.calls.call_all(request, &self.local).await?;
        let members = results.into_iter().map(|(member, passes)| MemberScrubStatus {
            id: member.id.to_string(),
            name: member.name,
            too_old: matches!(passes, Err(CallError::Unsupported)),
            passes: passes.ok(),
        });
        Ok(ScrubStatus { members: members.collect(), lost: self.local.blobs.state.view()?.lost_count()? })
    }
}

/// Returns the routes for the peer listener.
pub fn router(scrub: Scrub) -> Router {
    scrub.state.peer_router().merge(route::<GetPasses>(scrub.clone())).merge(route::<StartPass>(scrub))
}

/// Requests a member's passes.
#[derive(Clone, Serialize, Deserialize)]
struct GetPasses;

impl PeerCall for GetPasses {
    type Response = ScrubPasses;
    type Handler = Scrub;
    const METHOD: Method = Method::GET;
    const PATH: &str = "/scrub";
    const TIMEOUT: Duration = RESPONSE_TIMEOUT;

    async fn handle(self, scrub: &Scrub) -> Result<ScrubPasses, String> {
        Ok(scrub.passes())
    }
}

/// Starts a pass on a member.
#[derive(Clone, Serialize, Deserialize)]
struct StartPass;

impl PeerCall for StartPass {
    type Response = ScrubPasses;
    type Handler = Scrub;
    const METHOD: Method = Method::POST;
    const PATH: &str = "/scrub";
    const TIMEOUT: Duration = RESPONSE_TIMEOUT;

    async fn handle(self, scrub: &Scrub) -> Result<ScrubPasses, String> {
        Ok(scrub.begin().await)
    }
}
