//! Reads the declaration that the chart renders from its values, and the Secrets that it names.

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Api;
use kube::runtime::watcher;
use tokio::sync::Notify;

use super::watcher::WatchUpdate;
use super::{ApiError, Kubernetes};

/// The StatefulSet's annotation that lists what the values declare, or is `none`. Unlike a setting, it changes without
/// a restart.
const ANNOTATION: &str = "trow.io/declared";
/// The delay before a failed watch is started again.
const RETRY: Duration = Duration::from_secs(10);

/// What the chart's values declare, according to the StatefulSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Declared {
    /// Whether the chart renders the ConfigMap. Earlier charts do not.
    pub has_config_map: bool,
    /// Whether they declare anything.
    pub anything: bool,
    /// Whether they declare the access policy.
    pub access_policy: bool,
}

impl Declared {
    pub(crate) fn of(set: &StatefulSet) -> Declared {
        let list = set.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION));
        let list = list.map_or("", |list| list.trim());
        Declared {
            has_config_map: !list.is_empty(),
            anything: !["", "none"].contains(&list),
            access_policy: list.split(',').any(|it| it.trim() == "access"),
        }
    }
}

/// The Kubernetes objects of the declaration.
#[derive(Clone)]
pub struct DeclarationObjects(pub Kubernetes);

impl DeclarationObjects {
    /// The ConfigMap's key.
    pub const FILE: &str = "declaration.yaml";

    /// Returns what the values declare, or `None` if the StatefulSet has never been read.
    pub fn declared(&self) -> Option<Declared> {
        self.0.declared.load().as_deref().copied()
    }

    /// Returns the ConfigMap's name, for messages and as the actor. A user name never contains whitespace.
    pub fn display_name(&self) -> String {
        format!("ConfigMap {}/{}", self.0.names.namespace, self.0.names.declaration())
    }

    /// Returns the text of the declaration, which is empty if the ConfigMap lacks its key.
    ///
    /// # Errors
    /// Fails if the API is unreachable or rejects the request, or the ConfigMap does not exist.
    pub async fn read(&self) -> Result<String, ApiError> {
        let found: ConfigMap = self.0.api.get(&self.0.names.declaration()).await?;
        Ok(found.data.and_then(|mut data| data.remove(Self::FILE)).unwrap_or_default())
    }

    /// Returns the value of a key in a Secret, if it has that key.
    ///
    /// # Errors
    /// See [`DeclarationObjects::read`].
    pub async fn read_secret(&self, name: &str, key: &str) -> Result<Option<String>, ApiError> {
        let found: Secret = self.0.api.get(name).await?;
        let value = found.data.and_then(|mut data| data.remove(key));
        Ok(value.map(|value| String::from_utf8_lossy(&value.0).into_owned()))
    }

    /// Notifies `changed` whenever the ConfigMap may have changed. Never returns.
    ///
    /// It ignores failures, because callers also read the ConfigMap periodically, and report theirs.
    pub async fn watch(&self, changed: &Notify) {
        let names = &self.0.names;
        loop {
            let config = watcher::Config::default().fields(&format!("metadata.name={}", names.declaration()));
            let mut updates =
                pin!(self.0.watch(|client| Api::<ConfigMap>::namespaced(client, &names.namespace), config));
            while let Some(Ok(update)) = updates.next().await {
                if matches!(update, WatchUpdate::Applied(_) | WatchUpdate::Deleted(_)) {
                    changed.notify_one();
                }
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}
