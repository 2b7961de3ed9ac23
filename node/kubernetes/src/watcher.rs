//! Lists and watches Kubernetes objects with `kube-runtime`.
//!
//! Its watcher reconnects silently when a connection stalls, and does not limit the time of a list. Retention, Roles
//! and namespace labels must not rely on outdated objects, so its requests pass through [`Transport`], and the
//! objects count as current only while each watch request is followed by the next one in time.

use std::fmt::Debug;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use backon::{ExponentialBuilder, Retryable as _};
use futures::{Stream, StreamExt as _, stream};
use http::{Request, Response};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::client::Body;
use kube::core::Status;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use trow_raft_consensus::Metadata;

use super::api::{KubernetesApi, is_failure};
use super::{ApiError, Kubernetes};

/// The API ends each watch request after this many seconds. The next request shows that it is still reachable.
const WATCH_TIMEOUT_SECS: u32 = 30;
/// How long the objects count as current after a watch has started. This must be less than the watcher's idle
/// timeout, which is 5 seconds longer than the watch, or a stalled watch would be renewed.
const FRESH: Duration = Duration::from_secs(WATCH_TIMEOUT_SECS as u64 + 4);
/// The minimum time between watch requests, in case the API ends each one immediately.
const WATCH_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// How long an interrupted watch is resumed. By default, the API server keeps changes for no longer.
const RESUME_TIMEOUT: Duration = Duration::from_secs(300);
/// The number of objects in a page of a list.
const PAGE: u32 = 500;
/// The time limit for one page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a page is retried. A failure would otherwise discard all earlier pages.
const PAGE_RETRIES: usize = 5;
/// How often the leader checks that it is still the leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// An update from a watch.
pub(crate) enum WatchUpdate<K = DynamicObject> {
    /// An object exists or has changed.
    Applied(K),
    Deleted(K),
    /// All objects have been reported, and the list counts as current until this time.
    SyncedUntil(Instant),
    /// The list is not current until the next `SyncedUntil`. The watch resumes where it stopped.
    Interrupted(ApiError),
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
                Err(error) if may_resume(&error) => match api_error(error) {
                    error if error.is_transient() => Some(Ok(WatchUpdate::Interrupted(error))),
                    error => Some(Err(error)),
                },
                Err(error) => Some(Err(api_error(error))),
            })
        });
        // The watcher starts its first watch request only after it has yielded the whole list.
        track_freshness(with_sync_times(updates, sync_times)).take_while(|update| {
            let is_expired = matches!(update, Err(ApiError::Rejected { code: 410, .. }));
            if is_expired {
                tracing::info!("Kubernetes watch expired, listing the objects again");
            }
            std::future::ready(!is_expired)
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
            while metadata.is_leader() {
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

/// Adds the start of each watch request to `updates`, before the events and errors of that request.
fn with_sync_times<K>(
    updates: impl Stream<Item = Result<WatchUpdate<K>, ApiError>>,
    mut times: mpsc::UnboundedReceiver<Instant>,
) -> impl Stream<Item = Result<WatchUpdate<K>, ApiError>> {
    let (mut updates, mut next) = (Box::pin(updates), Poll::Pending);
    stream::poll_fn(move |context| {
        // One poll can both start a request and return its first event.
        if next.is_pending() {
            next = updates.poll_next_unpin(context);
        }
        match times.try_recv() {
            Ok(time) => Poll::Ready(Some(Ok(WatchUpdate::SyncedUntil(time)))),
            Err(_) => std::mem::replace(&mut next, Poll::Pending),
        }
    })
}

/// Reports an interruption if the time of the last [`WatchUpdate::SyncedUntil`] passes before the next one arrives.
///
/// A resumed watch must first deliver what was missed, so the objects are current again only after it has run to its end.
fn track_freshness<K>(
    updates: impl Stream<Item = Result<WatchUpdate<K>, ApiError>>,
) -> impl Stream<Item = Result<WatchUpdate<K>, ApiError>> {
    let state = (Box::pin(updates), None, None::<Instant>);
    stream::unfold(state, |(mut updates, mut deadline, mut interrupted_at)| async move {
        let stale =
            || Some(Ok(WatchUpdate::Interrupted(ApiError::Unreachable("a watch timed out".to_owned()))));
        loop {
            let update = match deadline {
                None => updates.next().await,
                // After the process was suspended, an update may be waiting although the deadline has passed.
                Some(deadline) if deadline <= Instant::now() => stale(),
                Some(deadline) => timeout_at(deadline, updates.next()).await.unwrap_or_else(|_| stale()),
            };
            let update = match update? {
                Ok(WatchUpdate::SyncedUntil(time)) => {
                    if deadline.replace(time).is_none() && interrupted_at.is_some() {
                        continue;
                    }
                    interrupted_at = None;
                    Ok(WatchUpdate::SyncedUntil(time))
                }
                Ok(WatchUpdate::Interrupted(cause)) => {
                    if interrupted_at.is_none() {
                        tracing::warn!(%cause, "Kubernetes watch interrupted, resuming");
                    }
                    deadline = None;
                    match interrupted_at.get_or_insert_with(Instant::now).elapsed() < RESUME_TIMEOUT {
                        true => Ok(WatchUpdate::Interrupted(cause)),
                        false => Err(cause),
                    }
                }
                other => other,
            };
            return Some((update, (updates, deadline, interrupted_at)));
        }
    })
}

/// Returns whether the watcher keeps its position after an error. It would skip an event that it cannot parse.
fn may_resume(error: &watcher::Error) -> bool {
    use watcher::Error::{WatchError, WatchFailed, WatchStartFailed};
    match error {
        WatchStartFailed(_) | WatchError(_) => true,
        WatchFailed(error) => matches!(error, kube::Error::ReadEvents(_) | kube::Error::Api(_)),
        _ => false,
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
        if !is_watch {
            return self.page(request).await;
        }
        let mut next_watch = self.next_watch.lock().await;
        sleep_until(*next_watch).await;
        *next_watch = Instant::now() + WATCH_INTERVAL_MIN;
        let response = self.api.request(self.exchange(request)).await?;
        if response.status().is_success() {
            let _ = self.synced.send(Instant::now() + FRESH);
        }
        Ok(response)
    }

    /// Requests a page of a list.
    async fn page(&self, request: Request<Body>) -> Result<Response<Body>, ApiError> {
        let (head, _) = request.into_parts();
        let attempt = || async {
            let page = async {
                let response = self.exchange(Request::from_parts(head.clone(), Body::empty())).await?;
                let (head, body) = response.into_parts();
                Ok(Response::from_parts(head, Body::from(body.collect_bytes().await?)))
            };
            self.api.request_within(PAGE_TIMEOUT, page).await
        };
        let is_continued = head.uri.query().is_some_and(|query| query.contains("continue="));
        let backoff =
            ExponentialBuilder::new().with_min_delay(Duration::from_millis(200)).with_max_times(PAGE_RETRIES);
        attempt.retry(backoff).when(|error| is_continued && error.is_transient()).await
    }

    /// Sends a request. A 401 or a server error becomes an error, so that it is recorded as one.
    async fn exchange(&self, request: Request<Body>) -> kube::Result<Response<Body>> {
        let response = self.api.client().send(request).await?;
        let status = response.status();
        if !is_failure(status.as_u16()) {
            return Ok(response);
        }
        let body = response.into_body().collect_bytes().await?;
        let message = serde_json::from_slice(&body).map_or_else(|_| String::new(), |it: Status| it.message);
        Err(kube::Error::Api(
            Status::failure(&message, &status.to_string()).with_code(status.as_u16()).boxed(),
        ))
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

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::extract::Query;
    use axum::response::IntoResponse as _;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    use super::*;
    use crate::testing::FakeApi;

    #[tokio::test]
    async fn a_failed_page_is_requested_again_without_restarting_the_list() {
        let requests = Arc::new(AtomicUsize::new(0));
        let counter = requests.clone();
        let pages = move |Query(query): Query<std::collections::HashMap<String, String>>| async move {
            let page: usize = query.get("continue").map_or(0, |page| page.parse().unwrap());
            if counter.fetch_add(1, Ordering::Relaxed) % 2 == 1 {
                return http::StatusCode::INTERNAL_SERVER_ERROR.into_response();
            }
            let metadata = json!({ "resourceVersion": "1", "continue": (page + 1).to_string() });
            let pod = json!({ "metadata": { "name": page.to_string() } });
            axum::Json(json!({ "metadata": metadata, "items": [pod] })).into_response()
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = kube::Config::new(format!("http://{}", listener.local_addr().unwrap()).parse().unwrap());
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(pages)).into_future());

        trow_tls::crypto::install();
        let api = Arc::new(KubernetesApi::new(config, "trow").unwrap());
        let transport = Arc::new(Transport {
            api,
            synced: mpsc::unbounded_channel().0,
            next_watch: Mutex::new(Instant::now()),
        });
        let client = Client::new(tower::service_fn(move |request| transport.clone().send(request)), "");
        let events = watcher::watcher(Api::<Pod>::all(client), watcher::Config::default());
        let names = events.skip(1).take(3).map(|event| match event.unwrap() {
            Event::InitApply(pod) => pod.metadata.name.unwrap(),
            other => panic!("{other:?}"),
        });
        assert_eq!(names.collect::<Vec<_>>().await, ["0", "1", "2"]);
        assert_eq!(requests.load(Ordering::Relaxed), 5);
    }

    #[tokio::test]
    async fn a_failed_watch_request_is_repeated_without_a_new_list() {
        let api = FakeApi::start().await;
        let mut updates =
            pin!(Kubernetes::of_fake(&api, 0).watch(Api::<Pod>::all, watcher::Config::default()));
        api.fail_next_watch();
        assert!(matches!(updates.next().await, Some(Ok(WatchUpdate::Interrupted(_)))));
        api.put("/api/v1/pods/late", json!({ "metadata": { "name": "late" } }));
        assert!(matches!(updates.next().await, Some(Ok(WatchUpdate::Applied(_)))));
        assert_eq!(api.reads("/api/v1/pods"), 3, "one list and two watch requests");
    }

    #[tokio::test]
    async fn a_rejected_list_or_watch_request_counts_as_a_failure_of_the_api() {
        let api = FakeApi::start().await;
        let node = Kubernetes::of_fake(&api, 0);
        api.fail_next_watch();
        for (code, forced_status) in [(500, None), (401, Some(401))] {
            api.refuse_all(forced_status);
            pin!(node.watch(Api::<Pod>::all, watcher::Config::default())).next().await;
            assert!(matches!(node.api_failure(), Some(ApiError::Rejected { code: it, .. }) if it == code));
        }
    }

    #[tokio::test]
    async fn the_start_of_a_request_precedes_its_first_event() {
        let (synced, times) = mpsc::unbounded_channel();
        let request = stream::once(async {
            synced.send(Instant::now()).unwrap();
            Ok(WatchUpdate::Applied(()))
        });
        let updates: Vec<_> = with_sync_times(request, times).collect().await;
        assert!(matches!(updates[..], [Ok(WatchUpdate::SyncedUntil(_)), Ok(WatchUpdate::Applied(()))]));
    }

    /// Returns the first `count` results of a watch that stalls after `updates`.
    async fn results(updates: Vec<WatchUpdate<()>>, count: usize) -> Vec<&'static str> {
        let stalling = stream::iter(updates).map(Ok).chain(stream::pending());
        let name = |result: Result<_, _>| match result.unwrap() {
            WatchUpdate::Applied(()) | WatchUpdate::Deleted(()) => "changed",
            WatchUpdate::SyncedUntil(_) => "current",
            WatchUpdate::Interrupted(_) => "interrupted",
        };
        let results = track_freshness(stalling).take(count).map(name).collect();
        tokio::time::timeout(Duration::from_secs(60), results).await.expect("the stall was not noticed")
    }

    #[tokio::test]
    async fn a_watch_that_stalls_is_interrupted_at_its_latest_deadline() {
        let (far, soon) =
            (Instant::now() + Duration::from_secs(3600), Instant::now() + Duration::from_millis(50));
        let updates =
            vec![WatchUpdate::SyncedUntil(far), WatchUpdate::Applied(()), WatchUpdate::SyncedUntil(soon)];
        assert_eq!(results(updates, 4).await, ["current", "changed", "current", "interrupted"]);
    }

    #[tokio::test]
    async fn the_objects_are_current_again_only_after_the_resumed_watch_has_ended() {
        let (past, far) = (Instant::now(), Instant::now() + Duration::from_secs(3600));
        let [first, resumed, next] = [past, far, far].map(WatchUpdate::SyncedUntil);
        let updates = vec![first, resumed, WatchUpdate::Applied(()), next];
        assert_eq!(results(updates, 4).await, ["current", "interrupted", "changed", "current"]);
    }
}
