//! Permissions from Kubernetes RBAC. The leader watches Roles and bindings, and proposes the equivalent rules.
//!
//! **Invariant:** rules are proposed only from complete lists of all four kinds, so the last translation remains
//! in effect while the API is unreachable or denies access. No client request waits for the API.

mod fit;
mod objects;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;
use parking_lot::Mutex;
use tokio::time::sleep;
use trow_api_oci::current_rules::CurrentRules;
use trow_api_policy::access::OidcProvider;
use trow_raft_consensus::Metadata;
use trow_raft_types::limits::POLICY_MAX;
use trow_raft_types::{Command, Outcome};

use super::failure_log::FailureLog;
use super::watcher::WatchUpdate;
use super::{ApiError, Kubernetes};
use objects::{Kind, Objects};

const GROUP: &str = "rbac.authorization.k8s.io";
/// The actor recorded in the log.
const ACTOR: &str = "kubernetes";
/// The interval between checks for changes. Changes within an interval are proposed together.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The delay before relisting.
const RETRY: Duration = Duration::from_secs(3);

/// The objects received since the watches started.
#[derive(Default)]
struct WatchCache {
    /// Shared with any translation in progress.
    objects: Arc<Objects>,
    is_listed: [bool; Kind::ALL.len()],
    /// The number of changes to `objects`.
    changes: u64,
}

/// Keeps the rules in the metadata in sync with the Kubernetes Roles.
pub struct RoleWatch {
    kubernetes: Kubernetes,
    metadata: Metadata,
    rules: CurrentRules,
    /// `kubernetes.roles`.
    is_enabled: bool,
    known: Mutex<WatchCache>,
}

/// The conditions already logged, to avoid repeating them.
#[derive(Default)]
struct Logged {
    /// The remedy that was logged for unreadable Roles.
    unread: Option<&'static str>,
    /// The number of omitted bindings.
    omitted: usize,
    failures: FailureLog,
}

impl RoleWatch {
    /// Creates the watcher, which does nothing until [`RoleWatch::run`].
    pub fn new(kubernetes: Kubernetes, metadata: Metadata, rules: CurrentRules, is_on: bool) -> RoleWatch {
        RoleWatch { kubernetes, metadata, rules, is_enabled: is_on, known: Mutex::default() }
    }

    /// Syncs the rules while this node is the leader and the access policy trusts Kubernetes tokens. Never returns.
    pub async fn run(self) {
        let mut told = Logged::default();
        loop {
            match self.should_sync() {
                Some(true) => {
                    let ended = tokio::select! {
                        ended = self.watch() => ended,
                        () = self.sync(&mut told) => Ok(()),
                    };
                    *self.known.lock() = WatchCache::default();
                    if let Err(error) = ended {
                        told.cannot_read(&error);
                    }
                    sleep(RETRY).await;
                }
                // Otherwise a binding deleted in the meantime would apply again when the provider is re-enabled.
                Some(false) => {
                    told.failures.record("clear permissions from Kubernetes Roles", &self.clear().await)
                }
                None => told = Logged::default(),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether Roles should be synced, or `None` if this node is not the leader.
    fn should_sync(&self) -> Option<bool> {
        // An unreadable metadata store terminates the process elsewhere.
        let rules = self.metadata.is_leader().then(|| self.rules.get().ok())??;
        Some(self.is_enabled && rules.issuers().iter().any(OidcProvider::is_kubernetes))
    }

    /// Watches all four kinds until any watch ends.
    async fn watch(&self) -> Result<(), ApiError> {
        let watches = Kind::ALL.map(|kind| {
            Box::pin(async move {
                let note = |seen: WatchUpdate| self.known.lock().apply(kind, seen);
                self.kubernetes.watch_all((GROUP, kind.name()), &self.metadata, &note).await
            })
        });
        select_all(watches).await.0
    }

    /// Proposes the rules whenever the objects change, for as long as they should be synced.
    async fn sync(&self, told: &mut Logged) {
        let mut committed = None;
        while self.should_sync() == Some(true) {
            let complete = self.known.lock().complete();
            if let Some((changes, objects)) = complete {
                if told.unread.take().is_some() {
                    tracing::info!("Kubernetes Roles are readable again");
                }
                // Compare the revision too: a suspended former leader may have proposed an older translation.
                let revision = self.metadata.local().access_versions().map(|versions| versions.roles);
                let inputs = Some((changes, revision.ok()));
                if inputs != committed {
                    let done = self.translate(objects, told).await;
                    told.failures.record("sync Kubernetes Roles", &done);
                    committed = inputs.filter(|_| done.is_ok());
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn translate(&self, objects: Arc<Objects>, told: &mut Logged) -> anyhow::Result<()> {
        let in_force = self.current_rules()?;
        // Translating thousands of bindings is slow.
        let (fitted, in_force) =
            tokio::task::spawn_blocking(move || (fit::encode(&objects, &in_force, POLICY_MAX), in_force))
                .await?;
        let fitted = fitted?;
        if let Some(first) = fitted.omitted.first().filter(|_| fitted.omitted.len() != told.omitted) {
            tracing::error!(
                bindings = fitted.omitted.len(),
                first,
                "Kubernetes Roles exceed 1 MiB of rules or 64 KiB per namespace, ignoring some bindings"
            );
        }
        told.omitted = fitted.omitted.len();
        if fitted.document == in_force { Ok(()) } else { self.propose(fitted.document).await }
    }

    async fn clear(&self) -> anyhow::Result<()> {
        if self.current_rules()? == fit::EMPTY { Ok(()) } else { self.propose(fit::EMPTY.to_vec()).await }
    }

    fn current_rules(&self) -> anyhow::Result<Vec<u8>> {
        Ok(self.metadata.local().roles()?.map_or_else(|| fit::EMPTY.to_vec(), |row| row.document.to_vec()))
    }

    async fn propose(&self, document: Vec<u8>) -> anyhow::Result<()> {
        let applied = self.metadata.propose(ACTOR, Command::SetRoles { document: document.into() }).await?;
        if let Outcome::Rejected(rejection) = applied.outcome {
            anyhow::bail!("the cluster rejected them: {rejection:?}");
        }
        tracing::info!(revision = applied.index, "updated permissions from Kubernetes Roles");
        Ok(())
    }
}

impl WatchCache {
    fn apply(&mut self, kind: Kind, seen: WatchUpdate) {
        let changed = match seen {
            WatchUpdate::Applied(object) => Arc::make_mut(&mut self.objects).put(kind, &object),
            WatchUpdate::Deleted(object) => Arc::make_mut(&mut self.objects).remove(kind, &object),
            WatchUpdate::SyncedUntil(_) => {
                self.is_listed[kind as usize] = true;
                false
            }
            // The rules remain in effect anyway, and the changes that were missed should apply as soon as they arrive.
            WatchUpdate::Interrupted(_) => false,
        };
        self.changes += u64::from(changed);
    }

    fn complete(&self) -> Option<(u64, Arc<Objects>)> {
        self.is_listed.iter().all(|is_listed| *is_listed).then(|| (self.changes, self.objects.clone()))
    }
}

impl Logged {
    /// Logs a read failure. Deduplicates by remedy, because the cause depends on which watch happened to end first.
    fn cannot_read(&mut self, error: &ApiError) {
        let remedy = match error.is_transient() {
            true => "check that the API server is running and that no NetworkPolicy blocks access to it",
            false => {
                "allow Trow to list and watch Roles, ClusterRoles and their bindings, as the chart does with access.roles"
            }
        };
        if self.unread.replace(remedy) != Some(remedy) {
            tracing::warn!(
                cause = %error,
                remedy,
                "failed to read Kubernetes Roles, keeping the last known permissions"
            );
        }
    }
}
