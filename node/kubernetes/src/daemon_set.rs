//! Lets a DaemonSet's Pod check whether the DaemonSet still exists, and follow the mirror's secret.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use k8s_openapi::api::apps::v1::DaemonSet as Object;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::runtime::{WatchStreamExt as _, watcher};

use super::api::KubernetesApi;
use super::{ApiError, client_config, mirror_secret};

/// How long a terminating process retries the check. Kubernetes gives a Pod 30 s to stop.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The name of a DaemonSet, as `<namespace>/<name>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DaemonSetName {
    namespace: String,
    name: String,
}

impl FromStr for DaemonSetName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_name = |name: &str| {
            let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '.');
            (1..=253).contains(&name.len()) && name.chars().all(inner) && !name.starts_with(['-', '.'])
        };
        match text.split_once('/') {
            Some((namespace, name)) if is_name(namespace) && is_name(name) => {
                Ok(DaemonSetName { namespace: namespace.to_owned(), name: name.to_owned() })
            }
            _ => Err(format!("expected <namespace>/<name> of a DaemonSet, not {text:?}")),
        }
    }
}

impl fmt::Display for DaemonSetName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A DaemonSet and an API client to query it.
pub struct OwnDaemonSet {
    name: DaemonSetName,
    api: KubernetesApi,
}

impl OwnDaemonSet {
    /// Creates a handle to the DaemonSet that owns this Pod. Does not wait for the API.
    ///
    /// # Errors
    /// Fails if this process is not in a Pod with access to the Kubernetes API.
    pub async fn of_pod(name: DaemonSetName) -> anyhow::Result<OwnDaemonSet> {
        OwnDaemonSet::new(client_config().await?, name)
    }

    pub(crate) fn new(config: kube::Config, name: DaemonSetName) -> anyhow::Result<OwnDaemonSet> {
        let api = KubernetesApi::new(config, &name.namespace)?;
        Ok(OwnDaemonSet { name, api })
    }

    /// Returns the DaemonSet's name.
    pub fn name(&self) -> &DaemonSetName {
        &self.name
    }

    /// Yields the mirror's secret whenever the Secret with this name changes. Failures are logged and retried.
    ///
    /// A mounted Secret would be up to a minute late, and the first Pods after an installation could not pull.
    pub fn secrets(&self, name: &str) -> impl Stream<Item = Option<String>> + use<> {
        let config = watcher::Config::default().fields(&format!("metadata.name={name}"));
        let secrets =
            watcher::watcher(self.api.namespaced::<Secret>(), config).default_backoff().applied_objects();
        let passwords = secrets.filter_map(async |secret| {
            let secret =
                secret.inspect_err(|cause| tracing::warn!(%cause, "failed to watch the mirror's Secret"));
            Some(mirror_secret::password(&secret.ok()?))
        });
        // A rotation empties the Secret first, and the earlier secret still works.
        passwords.scan(None, |last, password| {
            *last = password.or(last.take());
            std::future::ready(Some(last.clone()))
        })
    }

    /// Returns whether the DaemonSet has been deleted, or it or its namespace is being deleted.
    ///
    /// # Errors
    /// Fails if the API's response is inconclusive.
    pub async fn is_deleted(&self) -> Result<bool, ApiError> {
        match self.api.retry(CHECK_TIMEOUT, || self.api.get::<Object>(&self.name.name)).await {
            // With foreground deletion, the DaemonSet exists until its Pods are deleted.
            Ok(found) => {
                Ok(found.metadata.deletion_timestamp.is_some() || self.is_namespace_terminating().await)
            }
            // An uninstall also removes the service account and its permissions, possibly before this Pod.
            Err(ApiError::Rejected { code: 401 | 403 | 404, .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Kubernetes deletes the Pods of a namespace before its other objects. A failure counts as `false`, because
    /// the permission to read the namespace is optional.
    async fn is_namespace_terminating(&self) -> bool {
        let namespaces = self.api.cluster_scoped::<Namespace>();
        let found =
            self.api.retry(CHECK_TIMEOUT, || self.api.request(namespaces.get(&self.name.namespace))).await;
        found.is_ok_and(|namespace| namespace.metadata.deletion_timestamp.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemonset_is_named_with_its_namespace() {
        assert_eq!("trow/trow-mirror".parse::<DaemonSetName>().unwrap().to_string(), "trow/trow-mirror");
        for wrong in ["", "trow", "trow/", "/trow", "a/b/c", "a/B", "a/..", "a b/c"] {
            assert!(wrong.parse::<DaemonSetName>().is_err(), "{wrong:?}");
        }
    }
}
