//! Lists and watches Kubernetes objects with `kube-runtime`.
//!
//! Its watcher reconnects without reporting that, and has no timeouts. Retention must know how recent its list of
//! workloads is, so the watcher's requests pass through [`Transport`].

use std::fmt::Debug;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use http::{Request, Response};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::client::Body;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::wrappers::UnboundedReceiverStream;
use trow_raft_consensus::Metadata;

use super::api::KubernetesApi;
use super::{ApiError, Kubernetes, is_leader};

/// The API ends each watch request after this many seconds. The next request shows that it is still reachable.
const WATCH_TIMEOUT_SECS: u32 = 30;
/// How long the objects count as current after a watch request has started.
const FRESH: Duration = Duration::from_secs(WATCH_TIMEOUT_SECS as u64 + 10);
/// The minimum time between watch requests, in case the API ends each one immediately.
const WATCH_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The number of objects in a page of a list.
const PAGE: u32 = 200;
/// How often the leader checks that it is still the leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// An update from a watch.
pub(crate) enum WatchUpdate<K = DynamicObject> {
    /// An object exists or has changed.
    Applied(K),
    Deleted(K),
    /// All objects have been reported, and the list counts as current until this time.
    SyncedUntil(Instant),
}

impl Kubernetes {
    /// Lists and watches the objects of `api` that match `config`.
    ///
    /// The stream ends if the objects must be listed again. Callers must not use it after an error.
    pub(crate) fn watch<K, F>(
        &self,
        api: F,
        config: watcher::Config,
    ) -> impl Stream<Item = Result<WatchUpdate<K>, ApiError>> + use<K, F>
    where
        K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
        F: FnOnce(Client) -> Api<K>,
    {
        let (synced, sync_times) = mpsc::unbounded_channel();
        let transport =
            Arc::new(Transport { api: self.api.clone(), synced, next_watch: Mutex::new(Instant::now()) });
        let client = Client::new(tower::service_fn(move |request| transport.clone().send(request)), "");
        let events = watcher::watcher(api(client), config.timeout(WATCH_TIMEOUT_SECS).page_size(PAGE));
        let updates = events.filter_map(|event| {
            std::future::ready(match event {
                Ok(Event::InitApply(object) | Event::Apply(object)) => Some(Ok(WatchUpdate::Applied(object))),
                Ok(Event::Delete(object)) => Some(Ok(WatchUpdate::Deleted(object))),
                Ok(Event::Init | Event::InitDone) => None,
                Err(error) => Some(Err(api_error(error))),
            })
        });
        // The watcher starts its first watch request only after it has yielded the whole list.
        let sync_times =
            UnboundedReceiverStream::new(sync_times).map(|time| Ok(WatchUpdate::SyncedUntil(time)));
        stream::select(updates, sync_times).take_while(|update| {
            std::future::ready(!matches!(update, Err(ApiError::Rejected { code: 410, .. })))
        })
    }

    /// Watches a kind in all namespaces, until this node is no longer the leader or the objects must be listed again.
    pub(crate) async fn watch_all(
        &self,
        (group, kind): (&str, &str),
        metadata: &Metadata,
        apply: &(dyn Fn(WatchUpdate) + Sync),
    ) -> Result<(), ApiError> {
        let kind = ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind));
        let updates = self.watch(|client| Api::all_with(client, &kind), watcher::Config::default());
        let deposed = async {
            while is_leader(metadata) {
                sleep(LEADER_POLL_INTERVAL).await;
            }
        };
        let mut updates = pin!(updates.take_until(deposed));
        while let Some(update) = updates.next().await {
            apply(update?);
        }
        Ok(())
    }
}

/// Sends one watcher's requests through the node's client, which retries each page of a list that is throttled.
struct Transport {
    api: Arc<KubernetesApi>,
    /// Receives a new deadline whenever a watch request has started.
    synced: mpsc::UnboundedSender<Instant>,
    next_watch: Mutex<Instant>,
}

impl Transport {
    async fn send(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, ApiError> {
        let is_watch =
            request.uri().query().is_some_and(|query| query.split('&').any(|it| it == "watch=true"));
        let client = self.api.client();
        if !is_watch {
            let page = async {
                let (head, body) = client.send(request).await?.into_parts();
                Ok(Response::from_parts(head, body.collect_bytes().await?.into()))
            };
            return self.api.request(page).await;
        }
        let mut next_watch = self.next_watch.lock().await;
        sleep_until(*next_watch).await;
        let began = Instant::now();
        *next_watch = began + WATCH_INTERVAL_MIN;
        let response = self.api.request(client.send(request)).await?;
        if response.status().is_success() {
            let _ = self.synced.send(began + FRESH);
        }
        Ok(response)
    }
}

fn api_error(error: watcher::Error) -> ApiError {
    use watcher::Error::{InitialListFailed, NoResourceVersion, WatchError, WatchFailed, WatchStartFailed};
    match error {
        InitialListFailed(error) | WatchStartFailed(error) | WatchFailed(error) => match error {
            kube::Error::Service(error) => {
                error.downcast().map_or_else(|other| ApiError::Unreachable(other.to_string()), |error| *error)
            }
            error => ApiError::from_kube(error),
        },
        WatchError(status) => ApiError::from_kube(kube::Error::Api(status)),
        NoResourceVersion => ApiError::Unreachable(error.to_string()),
    }
}
