//! The Kubernetes API client, with request timeouts and simplified errors.

use std::fmt::Debug;
use std::time::Duration;

use backon::{ConstantBuilder, Retryable as _};
use k8s_openapi::NamespaceResourceScope;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use time::OffsetDateTime;
use tokio::time::Instant;

use super::reachability::Reachability;

/// The timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The field manager name for Trow's writes.
const MANAGER: &str = "trow";

/// A failed Kubernetes API request.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ApiError {
    /// There was no response, or it could not be parsed.
    #[error("the Kubernetes API is unreachable: {0}")]
    Unreachable(String),
    /// The API server returned an error.
    #[error("the Kubernetes API rejected the request: {why}{}", remedy(*code))]
    Rejected {
        /// The HTTP status.
        code: u16,
        /// The API server's error message.
        why: String,
    },
}

fn remedy(code: u16) -> &'static str {
    match code {
        401 => "; check the Pod's service account and its token",
        403 => "; grant this permission to the Pod's service account",
        _ => "",
    }
}

/// Returns whether an HTTP status means that the API does not serve this node, whatever the request was.
pub(crate) fn is_failure(code: u16) -> bool {
    matches!(code, 401 | 500..)
}

impl ApiError {
    pub(crate) fn from_kube(error: kube::Error) -> ApiError {
        match error {
            kube::Error::Api(status) => {
                let why =
                    if status.message.is_empty() { status.reason.clone() } else { status.message.clone() };
                ApiError::Rejected { code: status.code, why }
            }
            error => ApiError::Unreachable(format!("{:#}", anyhow::Error::from(error))),
        }
    }

    /// Returns whether the object does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, ApiError::Rejected { code: 404, .. })
    }

    /// Returns whether the write conflicted: the object already exists or has changed.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, ApiError::Rejected { code: 409, .. })
    }

    /// Returns whether a retry may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, ApiError::Unreachable(_) | ApiError::Rejected { code: 429 | 500.., .. })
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
    reachability: Reachability,
}

impl KubernetesApi {
    pub(crate) fn new(config: kube::Config, namespace: &str) -> Result<KubernetesApi, kube::Error> {
        let client = Client::try_from(config)?;
        Ok(KubernetesApi { client, namespace: namespace.to_owned(), reachability: Reachability::default() })
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn reachability(&self) -> &Reachability {
        &self.reachability
    }

    /// Returns the API for a kind in this node's namespace.
    pub(crate) fn namespaced<K: Namespaced>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Returns the API for a cluster-scoped kind.
    pub(crate) fn cluster_scoped<K: Resource<DynamicType = ()>>(&self) -> Api<K> {
        Api::all(self.client.clone())
    }

    pub(crate) async fn get<K: Namespaced>(&self, name: &str) -> Result<K, ApiError> {
        self.request(self.namespaced::<K>().get(name)).await
    }

    pub(crate) async fn create<K: Namespaced>(&self, object: &K) -> Result<K, ApiError> {
        self.request(self.namespaced::<K>().create(&PostParams::default(), object)).await
    }

    /// Awaits a request with a timeout, and records whether the API was reachable.
    pub(crate) async fn request<T>(
        &self,
        question: impl Future<Output = kube::Result<T>>,
    ) -> Result<T, ApiError> {
        self.request_within(REQUEST_TIMEOUT, question).await
    }

    /// Like [`Self::request`], with another timeout.
    pub(crate) async fn request_within<T>(
        &self,
        limit: Duration,
        question: impl Future<Output = kube::Result<T>>,
    ) -> Result<T, ApiError> {
        let asked = OffsetDateTime::now_utc();
        let answer = match tokio::time::timeout(limit, question).await {
            Err(_) => Err(ApiError::Unreachable(format!("timed out after {} s", limit.as_secs()))),
            Ok(answer) => answer.map_err(ApiError::from_kube),
        };
        self.reachability.record(asked, answer.as_ref().err());
        answer
    }

    /// Retries a request on transient errors for up to `limit`.
    pub(crate) async fn retry<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        limit: Duration,
        ask: impl Fn() -> F,
    ) -> Result<T, ApiError> {
        let end = Instant::now() + limit;
        let attempt = || async {
            let result = tokio::time::timeout_at(end, ask()).await;
            result.unwrap_or_else(|_| Err(ApiError::Unreachable("timed out".to_owned())))
        };
        let backoff = ConstantBuilder::new().with_delay(Duration::from_millis(250)).without_max_times();
        attempt.retry(backoff).when(|error| error.is_transient() && Instant::now() < end).await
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
        self.request(api.patch(name, &patch_params(), &Patch::Merge(fields))).await.map(|_| ())
    }

    /// Merge-patches the status of an object in this node's namespace.
    pub(crate) async fn merge_status<K: Namespaced>(
        &self,
        name: &str,
        status: &serde_json::Value,
    ) -> Result<(), ApiError> {
        let fields = serde_json::json!({ "status": status });
        self.request(self.namespaced::<K>().patch_status(name, &patch_params(), &Patch::Merge(fields)))
            .await
            .map(|_| ())
    }
}

impl super::Kubernetes {
    /// Reads a non-resource path from the API, such as the signing keys for service account tokens.
    ///
    /// # Errors
    /// Fails if the API is unreachable or rejects the request.
    pub async fn get_text(&self, path: &'static str) -> Result<String, ApiError> {
        let mut request = http::Request::new(Vec::new());
        *request.uri_mut() = http::Uri::from_static(path);
        self.api.request(self.api.client.request_text(request)).await
    }
}

fn patch_params() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() }
}
