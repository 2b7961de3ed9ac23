//! The labels of namespaces, for policies that ask for some.
//!
//! While there is such a policy each node watches the metadata of all namespaces, so that a review waits for no question. What
//! the watch has not told, or cannot tell because it was interrupted, is asked for within the review.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ListParams, PartialObjectMeta, WatchEvent, WatchParams};
use tokio::time::sleep;
use trow_api_admission::Namespaces;
use trow_api_policy::image_policy::Labels;
use trow_raft_consensus::Metadata;

use super::in_force::InForce;
use super::trouble::Trouble;
use super::{ApiError, Kubernetes};

/// How often it is looked whether the policy asks for labels.
const LOOK: Duration = Duration::from_secs(1);
/// After this time the API ends the watch, which then begins anew. It bounds how long an old label may count if the connection
/// died and nobody noticed.
const WATCH: Duration = Duration::from_secs(30);
/// How much later the API may end it.
const LATE: Duration = Duration::from_secs(5);

/// The labels that the present watch has told, by namespace.
#[derive(Default)]
pub(super) struct Watched {
    labels: Mutex<HashMap<String, Labels>>,
    /// The API refused the last question about namespaces for lack of the right.
    is_forbidden: AtomicBool,
}

impl Watched {
    #[cfg(test)]
    pub(super) fn is_watching(&self) -> bool {
        !self.all().is_empty()
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Labels>> {
        self.labels.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Knows the labels of namespaces.
pub struct NamespaceLabels(pub Kubernetes);

impl NamespaceLabels {
    /// Finds out whether this node may read namespaces, so that whoever sets a policy with labels is warned if not.
    pub async fn check_right(&self) {
        let api = &self.0.api;
        self.note_right(&api.ask(api.everywhere::<Namespace>().get_metadata(&self.0.names.namespace)).await);
    }

    fn note_right<T>(&self, answer: &Result<T, ApiError>) {
        let is_forbidden = matches!(answer, Err(ApiError::Refused { code: 403, .. }));
        self.0.namespaces.is_forbidden.store(is_forbidden, Ordering::Relaxed);
    }

    /// Watches the namespaces while the policy asks for labels. Never returns.
    pub async fn watch(self, metadata: Metadata) {
        let (mut policy, mut trouble) = (InForce::default(), Trouble::default());
        loop {
            if uses_labels(&mut policy, &metadata).await {
                let ended = tokio::select! {
                    ended = self.follow_namespaces() => ended,
                    () = async { while uses_labels(&mut policy, &metadata).await { sleep(LOOK).await } } => Ok(()),
                };
                self.0.namespaces.all().clear();
                trouble.note("watch namespace labels", &ended);
                if ended.is_err_and(|error| !error.may_pass()) {
                    // The right is missing. Each review that needs a label asks, and says so.
                    sleep(WATCH).await;
                }
            }
            sleep(LOOK).await;
        }
    }

    /// Notes all labels as they are and as they change, until the API ends the watch.
    async fn follow_namespaces(&self) -> Result<(), ApiError> {
        let (api, watched) = (&self.0.api, &self.0.namespaces);
        let namespaces = api.everywhere::<Namespace>();
        let there = api.ask(namespaces.list_metadata(&ListParams::default())).await;
        self.note_right(&there);
        let there = there?;
        for PartialObjectMeta { metadata, .. } in there.items {
            watched.all().insert(metadata.name.unwrap_or_default(), metadata.labels.unwrap_or_default());
        }
        let params = WatchParams::default().timeout(u32::try_from(WATCH.as_secs()).unwrap_or(u32::MAX));
        // Without a version the API would begin with what there is, but not with every etcd.
        let version = there.metadata.resource_version.unwrap_or_default();
        let events = api.ask(namespaces.watch_metadata(&params, &version)).await?;
        let mut events = pin!(events.take_until(sleep(WATCH + LATE)));
        while let Some(event) = events.next().await {
            match event.map_err(ApiError::of)? {
                WatchEvent::Added(namespace) | WatchEvent::Modified(namespace) => {
                    let labels = namespace.metadata.labels.unwrap_or_default();
                    watched.all().insert(namespace.metadata.name.unwrap_or_default(), labels);
                }
                WatchEvent::Deleted(namespace) => {
                    watched.all().remove(&namespace.metadata.name.unwrap_or_default());
                }
                WatchEvent::Bookmark(_) => {}
                WatchEvent::Error(status) => return Err(ApiError::of(kube::Error::Api(status))),
            }
        }
        Ok(())
    }
}

async fn uses_labels(policy: &mut InForce, metadata: &Metadata) -> bool {
    // A state that cannot be read ends the process elsewhere.
    policy.traits(&metadata.local()).await.is_ok_and(|traits| traits.is_some_and(|traits| traits.uses_labels))
}

#[async_trait]
impl Namespaces for NamespaceLabels {
    async fn labels(&self, namespace: &str) -> Result<Labels, String> {
        if let Some(labels) = self.0.namespaces.all().get(namespace) {
            return Ok(labels.clone());
        }
        let api = &self.0.api;
        let found = api.ask(api.everywhere::<Namespace>().get_metadata(namespace)).await;
        found.map(|found| found.metadata.labels.unwrap_or_default()).map_err(|error| error.to_string())
    }

    fn unavailable_reason(&self) -> Option<&str> {
        let why = "this node lacks permission to get, list and watch namespaces, which the chart grants with webhook.managed";
        self.0.namespaces.is_forbidden.load(Ordering::Relaxed).then_some(why)
    }
}
