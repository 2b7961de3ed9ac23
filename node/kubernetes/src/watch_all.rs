//! Lists and watches all objects of a kind across all namespaces: a paginated list, followed by watches.

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, WatchEvent, WatchParams};
use tokio::time::{Instant, sleep_until, timeout_at};
use trow_raft_consensus::Metadata;

use super::{ApiError, Kubernetes, is_leader};

/// The server-side watch timeout in seconds. A clean end shows that the API is still reachable.
const WATCH_TIMEOUT_SECS: u32 = 30;
/// How long the objects of a kind count as current after the API last responded.
const FRESH: Duration = Duration::from_secs(WATCH_TIMEOUT_SECS as u64 + 10);
/// The minimum interval between watches.
const WATCH_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The page size for lists.
const PAGE: u32 = 200;

/// An update from a watch.
pub(crate) enum WatchUpdate<'a> {
    /// An object exists or has changed.
    Applied(&'a DynamicObject),
    Deleted(&'a DynamicObject),
    /// All objects have been reported, and changes will be until this time.
    SyncedUntil(Instant),
}

impl Kubernetes {
    /// Lists the objects of a kind and watches them until this node loses leadership or a relist is needed.
    pub(crate) async fn watch_all(
        &self,
        (group, kind): (&str, &str),
        metadata: &Metadata,
        tell: &(dyn Fn(WatchUpdate<'_>) + Sync),
    ) -> Result<(), ApiError> {
        let api = &self.api;
        let all = api.dynamic(&ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind)));
        let mut params = ListParams::default().limit(PAGE);
        let mut version = loop {
            let page = api.request(all.list(&params)).await?;
            page.items.iter().for_each(|object| tell(WatchUpdate::Applied(object)));
            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                break page.metadata.resource_version.unwrap_or_default();
            }
        };
        while is_leader(metadata) {
            let (params, from) = (WatchParams::default().timeout(WATCH_TIMEOUT_SECS), version.clone());
            let mut events = pin!(api.request(all.watch(&params, &from)).await?);
            let began = Instant::now();
            tell(WatchUpdate::SyncedUntil(began + FRESH));
            let silent = |_| ApiError::Unreachable("a watch timed out".to_owned());
            while let Some(event) = timeout_at(began + FRESH, events.next()).await.map_err(silent)? {
                let seen = match event.map_err(ApiError::from_kube)? {
                    WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                        tell(WatchUpdate::Applied(&object));
                        object.metadata.resource_version
                    }
                    WatchEvent::Deleted(object) => {
                        tell(WatchUpdate::Deleted(&object));
                        object.metadata.resource_version
                    }
                    WatchEvent::Bookmark(mark) => Some(mark.metadata.resource_version),
                    // The resource version has expired.
                    WatchEvent::Error(status) if status.code == 410 => return Ok(()),
                    WatchEvent::Error(status) => return Err(ApiError::from_kube(kube::Error::Api(status))),
                };
                version = seen.unwrap_or(version);
            }
            // Avoid a busy loop if the API ends each watch immediately.
            sleep_until(began + WATCH_INTERVAL_MIN).await;
        }
        Ok(())
    }
}
