//! Follows all objects of a kind, in all namespaces: a list in pages, then watches that go on from it.

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, WatchEvent, WatchParams};
use tokio::time::{Instant, sleep_until, timeout_at};
use trow_raft_consensus::Metadata;

use super::{ApiError, Kubernetes, leads};

/// After so many seconds the API ends a watch. That shows that it is still there.
const WATCH: u32 = 30;
/// How long a kind counts as known after the API last answered.
const FRESH: Duration = Duration::from_secs(WATCH as u64 + 10);
/// The least time from one watch to the next.
const PAUSE: Duration = Duration::from_secs(5);
/// How many objects are listed at a time.
const PAGE: u32 = 200;

/// What is learnt about a kind.
pub(super) enum Seen<'a> {
    /// An object is there, or has changed.
    Object(&'a DynamicObject),
    Deleted(&'a DynamicObject),
    /// All objects were told, and changes will be until this time.
    AllUntil(Instant),
}

impl Kubernetes {
    /// Lists the objects of a kind, and follows them until this node leads no more or they must be listed again.
    pub(super) async fn watch_all(
        &self,
        (group, kind): (&str, &str),
        metadata: &Metadata,
        tell: &(dyn Fn(Seen<'_>) + Sync),
    ) -> Result<(), ApiError> {
        let api = &self.api;
        let all = api.of_kind(&ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind)));
        let mut params = ListParams::default().limit(PAGE);
        let mut version = loop {
            let page = api.ask(all.list(&params)).await?;
            page.items.iter().for_each(|object| tell(Seen::Object(object)));
            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                break page.metadata.resource_version.unwrap_or_default();
            }
        };
        while leads(metadata) {
            let (params, from) = (WatchParams::default().timeout(WATCH), version.clone());
            let mut events = pin!(api.ask(all.watch(&params, &from)).await?);
            let began = Instant::now();
            tell(Seen::AllUntil(began + FRESH));
            let silent = |_| ApiError::Silent("a watch timed out".to_owned());
            while let Some(event) = timeout_at(began + FRESH, events.next()).await.map_err(silent)? {
                let seen = match event.map_err(ApiError::of)? {
                    WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                        tell(Seen::Object(&object));
                        object.metadata.resource_version
                    }
                    WatchEvent::Deleted(object) => {
                        tell(Seen::Deleted(&object));
                        object.metadata.resource_version
                    }
                    WatchEvent::Bookmark(mark) => Some(mark.metadata.resource_version),
                    // The version is too old to go on from.
                    WatchEvent::Error(status) if status.code == 410 => return Ok(()),
                    WatchEvent::Error(status) => return Err(ApiError::of(kube::Error::Api(status))),
                };
                version = seen.unwrap_or(version);
            }
            // An API that ends each watch at once is not asked without a pause.
            sleep_until(began + PAUSE).await;
        }
        Ok(())
    }
}
