//! Calls the leader, which is the only node that has the list of workloads.

use std::time::Duration;

use axum::Router;
use http::Method;
use serde::{Deserialize, Serialize};
use trow_api_admin::types::cache_check::CacheCheck;
use trow_cluster::call::{self, CallError, PeerCall};

use super::ImagesInUse;

#[derive(Clone, Serialize, Deserialize)]
struct Check {}

impl PeerCall for Check {
    type Response = CacheCheck;
    type Handler = ImagesInUse;
    const METHOD: Method = Method::POST;
    const PATH: &str = "/cache/in-use/check";
    const TIMEOUT: Duration = Duration::from_secs(25);
    const RESPONSE_MAX: usize = 64 << 20;

    async fn handle(self, images: &ImagesInUse) -> Result<CacheCheck, String> {
        if !images.parts.metadata.is_leader() {
            return Err("the leader has changed".to_owned());
        }
        // An image that is reported as complete must already be protected.
        if let Err(error) = images.record().await {
            tracing::debug!(%error, "failed to record images in use before a check");
        }
        images.check_here().await.map_err(|error| error.to_string())
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct UpdateRecords {}

impl PeerCall for UpdateRecords {
    type Response = ();
    type Handler = ImagesInUse;
    const METHOD: Method = Method::POST;
    const PATH: &str = "/cache/in-use/record";
    const TIMEOUT: Duration = Duration::from_secs(2);

    async fn handle(self, images: &ImagesInUse) -> Result<(), String> {
        images.record().await.map_err(|error| error.to_string())
    }
}

impl ImagesInUse {
    /// Returns the routes that serve the other nodes.
    pub fn peer_router(&self) -> Router {
        call::route::<Check>(self.clone()).merge(call::route::<UpdateRecords>(self.clone()))
    }

    /// Returns the images in use that are missing or incomplete.
    ///
    /// # Errors
    /// The leader is unknown or unreachable, has no quorum, or runs an earlier version.
    pub async fn check(&self) -> Result<CacheCheck, CallError> {
        self.parts.calls.call_leader(Check {}, self).await
    }

    /// Records what is cached of the images in use, so that `cache.warm_running` recognizes a purge that follows.
    pub async fn before_purge(&self) {
        if self.parts.list.is_some() {
            let recorded = tokio::time::timeout(
                UpdateRecords::TIMEOUT,
                self.parts.calls.call_leader(UpdateRecords {}, self),
            )
            .await;
            tracing::debug!(?recorded, "recorded images in use before a purge");
        }
    }
}
