//! Provides namespace labels for policies that use them.
//!
//! While such a policy is set, each node watches the metadata of all namespaces, so that admission reviews do not
//! wait for the API. On a cache miss, or after the watch was interrupted, the review queries the API itself.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use kube::api::PartialObjectMeta;
use kube::runtime::watcher;
use parking_lot::Mutex;
use tokio::time::sleep;
use trow_api_admission::Namespaces;
use trow_api_policy::image_policy::Labels;
use trow_raft_consensus::Metadata;

use super::enforcement::PolicyTraitsCache;
use super::failure_log::FailureLog;
use super::watcher::WatchUpdate;
use super::{ApiError, Kubernetes};

/// The interval at which to check whether the policy uses labels.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before a watch that was denied is tried again.
const DENIED_BACKOFF: Duration = Duration::from_secs(30);
/// The labels received by the current watch, by namespace.
#[derive(Default)]
pub(crate) struct LabelCache {
    labels: Mutex<HashMap<String, Labels>>,
    /// Whether the labels may be outdated, so that reviews must query the API.
    is_interrupted: AtomicBool,
    /// Whether the API denied the last namespace request for lack of permission.
    is_forbidden: AtomicBool,
}

impl LabelCache {
    #[cfg(test)]
    pub(crate) fn insert(&self, namespace: &str, labels: Labels) {
        self.labels.lock().insert(namespace.to_owned(), labels);
    }

    #[cfg(test)]
    pub(crate) fn is_watching(&self) -> bool {
        !self.labels.lock().is_empty() && !self.is_interrupted.load(Ordering::Relaxed)
    }
}

/// The source of namespace labels.
pub struct NamespaceLabels(pub Kubernetes);

impl NamespaceLabels {
    /// Checks whether this node may read namespaces, so that setting a policy with labels can warn if it may not.
    pub async fn check_permission(&self) {
        let api = &self.0.api;
        self.record_permission(
            &api.request(api.cluster_scoped::<Namespace>().get_metadata(&self.0.names.namespace)).await,
        );
    }

    /// Makes reviews query the API until the next watch request starts, because the watch may have missed changes.
    pub fn bypass_cache(&self) {
        self.0.namespaces.is_interrupted.store(true, Ordering::Relaxed);
    }

    fn record_permission<T>(&self, answer: &Result<T, ApiError>) {
        let is_forbidden = matches!(answer, Err(ApiError::Rejected { code: 403, .. }));
        self.0.namespaces.is_forbidden.store(is_forbidden, Ordering::Relaxed);
    }

    /// Watches namespaces while the policy uses labels. Never returns.
    pub async fn watch(self, metadata: Metadata) {
        let (mut policy, mut trouble) = (PolicyTraitsCache::default(), FailureLog::default());
        loop {
            if uses_labels(&mut policy, &metadata).await {
                let ended = tokio::select! {
                    ended = self.follow_namespaces() => ended,
                    () = async { while uses_labels(&mut policy, &metadata).await { sleep(POLL_INTERVAL).await } } => Ok(()),
                };
                self.0.namespaces.labels.lock().clear();
                trouble.record("watch namespace labels", &ended);
                if ended.is_err_and(|error| !error.is_transient()) {
                    // The permission is missing. Each review that needs a label queries the API and reports the error.
                    sleep(DENIED_BACKOFF).await;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Keeps the cache of labels current, until the watch fails or the namespaces must be listed again.
    async fn follow_namespaces(&self) -> Result<(), ApiError> {
        let mut updates =
            pin!(self.0.watch(Api::<PartialObjectMeta<Namespace>>::all, watcher::Config::default()));
        let is_interrupted = &self.0.namespaces.is_interrupted;
        while let Some(update) = updates.next().await {
            self.record_permission(&update);
            let mut labels = self.0.namespaces.labels.lock();
            match update? {
                WatchUpdate::Applied(PartialObjectMeta { metadata, .. }) => {
                    labels.insert(metadata.name.unwrap_or_default(), metadata.labels.unwrap_or_default());
                }
                WatchUpdate::Deleted(namespace) => {
                    drop(labels.remove(&namespace.metadata.name.unwrap_or_default()))
                }
                WatchUpdate::SyncedUntil(_) => is_interrupted.store(false, Ordering::Relaxed),
                WatchUpdate::Interrupted(_) => is_interrupted.store(true, Ordering::Relaxed),
            }
        }
        Ok(())
    }
}

async fn uses_labels(policy: &mut PolicyTraitsCache, metadata: &Metadata) -> bool {
    // An unreadable metadata store terminates the process elsewhere.
    policy.traits(&metadata.local()).await.is_ok_and(|traits| traits.is_some_and(|traits| traits.uses_labels))
}

#[async_trait]
impl Namespaces for NamespaceLabels {
    async fn labels(&self, namespace: &str) -> Result<Labels, String> {
        if !self.0.namespaces.is_interrupted.load(Ordering::Relaxed)
            && let Some(labels) = self.0.namespaces.labels.lock().get(namespace)
        {
            return Ok(labels.clone());
        }
        let api = &self.0.api;
        let found = api.request(api.cluster_scoped::<Namespace>().get_metadata(namespace)).await;
        found.map(|found| found.metadata.labels.unwrap_or_default()).map_err(|error| error.to_string())
    }

    fn unavailable_reason(&self) -> Option<&str> {
        let why = "this node lacks permission to get, list and watch namespaces, which the chart grants with webhook.managed";
        self.0.namespaces.is_forbidden.load(Ordering::Relaxed).then_some(why)
    }
}
