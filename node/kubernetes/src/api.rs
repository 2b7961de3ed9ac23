//! The Kubernetes API client, with request timeouts and simplified errors.

use std::fmt::Debug;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use k8s_openapi::NamespaceResourceScope;
use kube::api::{
    ApiResource, DynamicObject, ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams,
};
use kube::{Api, Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep};

use super::answers::Answers;

/// The timeout for one request.
const LIMIT: Duration = Duration::from_secs(5);
/// The field manager name for Trow's writes.
const MANAGER: &str = "trow";

/// A failed Kubernetes API request.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ApiError {
    /// There was no response, or it could not be parsed.
    #[error("the Kubernetes API is unreachable: {0}")]
    Silent(String),
    /// The API server returned an error.
    #[error("the Kubernetes API rejected the request: {why}{}", remedy(*code))]
    Refused {
        /// The HTTP status.
        code: u16,
        /// The API server's error message.
        why: String,
    },
}

fn remedy(code: u16) -> &'static str {
    if matches!(code, 401 | 403) { "; grant this permission to the Pod's service account" } else { "" }
}

impl ApiError {
    pub(crate) fn of(error: kube::Error) -> ApiError {
        match error {
            kube::Error::Api(status) => {
                let why =
                    if status.message.is_empty() { status.reason.clone() } else { status.message.clone() };
                ApiError::Refused { code: status.code, why }
            }
            error => ApiError::Silent(format!("{:#}", anyhow::Error::from(error))),
        }
    }

    /// Returns whether the object does not exist.
    pub(crate) fn is_absent(&self) -> bool {
        matches!(self, ApiError::Refused { code: 404, .. })
    }

    /// Returns whether the write conflicted: the object already exists or has changed.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, ApiError::Refused { code: 409, .. })
    }

    /// Returns whether a retry may succeed.
    pub(crate) fn may_pass(&self) -> bool {
        matches!(self, ApiError::Silent(_) | ApiError::Refused { code: 429 | 500.., .. })
    }
}

/// A namespaced Kubernetes resource.
pub(crate) trait Namespaced:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned + Serialize
{
}

impl<K> Namespaced for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Serialize
{
}

/// This node's Kubernetes API client.
pub(crate) struct KubernetesApi {
    client: Client,
    namespace: String,
    answers: Answers,
}

impl KubernetesApi {
    pub(crate) fn new(config: kube::Config, namespace: &str) -> Result<KubernetesApi, kube::Error> {
        let client = Client::try_from(config)?;
        Ok(KubernetesApi { client, namespace: namespace.to_owned(), answers: Answers::default() })
    }

    pub(crate) fn answers(&self) -> &Answers {
        &self.answers
    }

    /// Returns the API for a kind in this node's namespace.
    pub(crate) fn here<K: Namespaced>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Returns the API for a cluster-scoped kind.
    pub(crate) fn everywhere<K: Resource<DynamicType = ()>>(&self) -> Api<K> {
        Api::all(self.client.clone())
    }

    /// Returns the untyped API for a kind across all namespaces.
    pub(crate) fn of_kind(&self, kind: &ApiResource) -> Api<DynamicObject> {
        Api::all_with(self.client.clone(), kind)
    }

    pub(crate) async fn get<K: Namespaced>(&self, name: &str) -> Result<K, ApiError> {
        self.ask(self.here::<K>().get(name)).await
    }

    pub(crate) async fn create<K: Namespaced>(&self, object: &K) -> Result<K, ApiError> {
        self.ask(self.here::<K>().create(&PostParams::default(), object)).await
    }

    /// Awaits a request with a timeout, and records whether the API was reachable.
    pub(crate) async fn ask<T>(
        &self,
        question: impl Future<Output = kube::Result<T>>,
    ) -> Result<T, ApiError> {
        let asked = OffsetDateTime::now_utc();
        let answer = match tokio::time::timeout(LIMIT, question).await {
            Err(_) => Err(ApiError::Silent(format!("timed out after {} s", LIMIT.as_secs()))),
            Ok(answer) => answer.map_err(ApiError::of),
        };
        self.answers.note(asked, !matches!(answer, Err(ApiError::Silent(_))));
        answer
    }

    /// Retries a request on transient errors for up to `limit`.
    pub(crate) async fn insist<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        limit: Duration,
        ask: impl Fn() -> F,
    ) -> Result<T, ApiError> {
        let end = Instant::now() + limit;
        loop {
            let asked = tokio::time::timeout_at(end, ask()).await;
            match asked.unwrap_or_else(|_| Err(ApiError::Silent("timed out".to_owned()))) {
                Err(error) if error.may_pass() && Instant::now() < end => {
                    sleep(Duration::from_millis(250)).await;
                }
                answer => return answer,
            }
        }
    }

    /// Patches only the fields in `fields`.
    ///
    /// This is a merge patch, not a server-side apply. An apply would create a missing object, which nodes must not
    /// do. It would also keep list entries that another manager has added fields to, leaving them invalid.
    pub(crate) async fn merge<K>(
        &self,
        api: &Api<K>,
        name: &str,
        fields: &serde_json::Value,
    ) -> Result<(), ApiError>
    where
        K: Clone + Debug + DeserializeOwned,
    {
        self.ask(api.patch(name, &by_us(), &Patch::Merge(fields))).await.map(|_| ())
    }

    /// Merge-patches the status of an object in this node's namespace.
    pub(crate) async fn merge_status<K: Namespaced>(
        &self,
        name: &str,
        status: &serde_json::Value,
    ) -> Result<(), ApiError> {
        let fields = serde_json::json!({ "status": status });
        self.ask(self.here::<K>().patch_status(name, &by_us(), &Patch::Merge(fields))).await.map(|_| ())
    }

    /// Watches an object in this node's namespace, yielding its current state and then each change. `None` means
    /// that it does not exist. Ends after `limit`, so that a dead connection is not watched forever.
    pub(crate) async fn watch<K: Namespaced>(
        &self,
        name: &str,
        limit: Duration,
    ) -> Result<impl Stream<Item = Result<Option<K>, ApiError>> + use<K>, ApiError> {
        let (api, this) = (self.here::<K>(), format!("metadata.name={name}"));
        let found = self.ask(api.list(&ListParams::default().fields(&this))).await?;
        // A watch without a version should start with the current state, but does not with every etcd.
        let version = found.metadata.resource_version.unwrap_or_default();
        let seconds = u32::try_from(limit.as_secs()).unwrap_or(u32::MAX);
        let params = WatchParams::default().fields(&this).timeout(seconds);
        let events = self.ask(api.watch(&params, &version)).await?;
        let changes = events.filter_map(async |event| match event {
            Ok(WatchEvent::Added(object) | WatchEvent::Modified(object)) => Some(Ok(Some(object))),
            Ok(WatchEvent::Deleted(_)) => Some(Ok(None)),
            Ok(WatchEvent::Bookmark(_)) => None,
            Ok(WatchEvent::Error(status)) => Some(Err(ApiError::of(kube::Error::Api(status)))),
            Err(error) => Some(Err(ApiError::of(error))),
        });
        let now = stream::iter([Ok(found.items.into_iter().next())]);
        Ok(now.chain(changes).take_until(sleep(limit)))
    }
}

impl super::Kubernetes {
    /// Reads a non-resource path from the API, such as the signing keys for service account tokens.
    ///
    /// # Errors
    /// Fails if the API is unreachable or rejects the request.
    pub async fn text_at(&self, path: &'static str) -> Result<String, ApiError> {
        let mut request = http::Request::new(Vec::new());
        *request.uri_mut() = http::Uri::from_static(path);
        self.api.ask(self.api.client.request_text(request)).await
    }
}

fn by_us() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() }
}
