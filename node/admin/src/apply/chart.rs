//! Applies the chart's declaration on the leader.
//!
//! - **Invariant:** only a ConfigMap that was read in the current term is applied, so a former leader cannot restore
//!   an older one.
//! - **Invariant:** a ConfigMap that is missing or unreadable deletes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use trow_api_admin::text::truncate;
use trow_api_oci::records::{self, Record as _, Stored, Update};
use trow_api_policy::access::Caller;
use trow_api_policy::declaration::{CHART, Declaration, ObjectName, PolicyName, SecretLocation};
use trow_kubernetes::{ApiError, DeclarationObjects, Origin, emit_event, emit_warning};
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::limits::RECORD_CHANGES_MAX;
use trow_raft_types::{Command, Digest};

use super::manual::bind_overrides;
use super::owner::{Owner, current_digest, policy_digest};
use super::plan::Plan;
use super::pruned;
use super::status::DeclarationStatus;
use super::{Applier, Input};
use crate::error::AdminError;

/// The interval at which the ConfigMap and the Secrets are read, in addition to the watch.
const INTERVAL: Duration = Duration::from_secs(15);
/// The delay before a retry, and between checks for work.
const RETRY: Duration = Duration::from_secs(1);
/// How long a failure may be temporary. For example, an upgrade changes the ConfigMap before the Role.
const PATIENCE: Duration = Duration::from_secs(10);
/// The number of Secrets that are read concurrently.
const SECRET_READS: usize = 8;
/// The maximum length of the error in the status.
const ERROR_MAX: usize = 2000;
/// The maximum number of warnings in the status, and of Events for one change.
const WARNINGS_MAX: usize = 20;

/// The access policy of a new cluster whose own is declared.
const PLACEHOLDER: &str = "\
# Only the admin token has permissions until `policies.access` from the chart's values is applied.
# If this lasts, `trow cluster status` says why.
version: 1
";

/// Returns the first commands of a new cluster, or `None` while the chart's values are unknown.
pub fn initial_commands(objects: Option<&DeclarationObjects>) -> Option<Vec<Command>> {
    if !objects.map_or(Some(false), |objects| Some(objects.declared()?.access_policy))? {
        return Some(Vec::new());
    }
    let applied = Some(policy_digest(PLACEHOLDER.as_bytes()));
    let owner = Owner { source: CHART.to_owned(), is_locked: true, applied, ..Owner::default() };
    let changes = vec![owner.put(&ObjectName::Policy(PolicyName::Access).to_string(), 0)];
    Some(vec![
        Command::SetAccess { base: Some(0), document: PLACEHOLDER.into() },
        Command::ChangeRecords { changes, audit: None },
    ])
}

/// Returns whether the policy in effect is the one with which the chart replaced the placeholder.
pub(crate) fn has_replaced_placeholder(view: &View, name: PolicyName) -> Result<bool, StateError> {
    let Some(owner) = Owner::of(view, &ObjectName::Policy(name))? else { return Ok(false) };
    Ok(owner.earlier == [policy_digest(PLACEHOLDER.as_bytes())]
        && owner.applied == current_digest(view, name)?)
}

/// Waits until the leader has tried to apply the chart's declaration, if there is one. A restore keeps only what is
/// applied when it begins. The wait is bounded, because a broken declaration must not prevent a restore.
pub(crate) async fn wait_for_first_attempt(metadata: &Metadata, objects: &DeclarationObjects) {
    let is_pending = || {
        objects.declared().is_some_and(|declared| declared.anything)
            && DeclarationStatus::read(&metadata.local()).is_ok_and(|status| !status.is_declared)
    };
    let deadline = Instant::now() + 2 * PATIENCE;
    while is_pending() && Instant::now() < deadline {
        sleep(RETRY / 10).await;
    }
}

/// Why a declaration was not applied.
enum Failure {
    /// It stays so until someone changes something.
    Rejected(String),
    /// It may be gone in a moment.
    Transient(String),
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Failure {
        match error {
            AdminError::Unavailable(_) | AdminError::State(_) => Failure::Transient(error.to_string()),
            other => Failure::Rejected(other.to_string()),
        }
    }
}

/// Keeps the cluster as the chart declares it.
struct Controller<'a> {
    applier: &'a Applier,
    objects: &'a DeclarationObjects,
    term: u64,
    /// See [`DeclarationStatus::policies`].
    policies: BTreeMap<String, Digest>,
    /// The last response that an `ImagePolicy` exists, and since when it has been missing.
    image_policy: Option<(Origin, Option<Instant>)>,
    failing_since: Option<Instant>,
}

impl Applier {
    /// Applies the chart's declaration whenever this node is the leader. Never returns.
    ///
    /// Without `objects`, it only unlocks what the chart declared in the cluster that a backup came from.
    pub async fn follow_chart(self: Arc<Self>, objects: Option<DeclarationObjects>) {
        let (metadata, mut locks) = (self.metadata(), LockCache::default());
        loop {
            sleep(RETRY).await;
            let is_declared =
                objects.as_ref().and_then(DeclarationObjects::declared).is_some_and(|it| it.anything);
            // An unreadable metadata store terminates the process elsewhere.
            if !metadata.is_leader()
                || !(is_declared || locks.has_work(metadata.local()).await.unwrap_or_default())
            {
                continue;
            }
            let Some(objects) = &objects else {
                if let Err(cause) = self.unlock().await {
                    tracing::debug!(%cause, "failed to unlock the chart's objects");
                }
                continue;
            };
            let (changed, term) = (Notify::new(), metadata.leadership().term);
            let mut controller = Controller {
                applier: &self,
                objects,
                term,
                policies: BTreeMap::new(),
                image_policy: None,
                failing_since: None,
            };
            tokio::select! {
                () = objects.watch(&changed) => {}
                () = controller.run(&changed, &mut locks) => {}
            }
        }
    }

    /// Keeps the chart's objects, but lets them be changed by hand.
    async fn unlock(&self) -> Result<(), AdminError> {
        let plan = |view: &View| {
            let mut changes = Vec::new();
            Owner::scan(view, |key, Stored { revision, value }| {
                if value.is_locked && changes.len() < RECORD_CHANGES_MAX - 1 {
                    changes.push(Owner { is_locked: false, overridden: None, ..value }.put(key, revision));
                }
            })?;
            if DeclarationStatus::get(view, "")?.is_some() {
                changes.push(DeclarationStatus::remove(view, "")?);
            }
            Ok::<_, AdminError>(Update { result: changes.is_empty(), changes, audit: None })
        };
        while !records::update(self.metadata(), SYSTEM, plan).await?.0 {}
        Ok(())
    }
}

/// Remembers whether any object is locked, because finding out reads all owners.
#[derive(Default)]
struct LockCache {
    revision: u64,
    has_locks: bool,
}

impl LockCache {
    /// Returns whether an earlier declaration of the chart has left locks or a status.
    async fn has_work(&mut self, view: View) -> Result<bool, StateError> {
        let revision = view.record_summary(Owner::KIND)?.revision;
        let has_status = view.record_summary(DeclarationStatus::KIND)?.count > 0;
        if revision != self.revision {
            let scan = move || {
                let mut has_locks = false;
                Owner::scan(&view, |_, owner| has_locks |= owner.value.is_locked).map(|()| has_locks)
            };
            *self = LockCache { revision, has_locks: blocking(scan).await? };
        }
        Ok(self.has_locks || has_status)
    }
}

impl Controller<'_> {
    fn is_leader(&self) -> bool {
        let metadata = self.applier.metadata();
        metadata.is_leader() && metadata.leadership().term == self.term
    }

    fn is_declared(&self) -> Option<bool> {
        self.objects.declared().map(|declared| declared.anything)
    }

    /// Applies the declaration repeatedly, until the term ends or the chart manages nothing.
    async fn run(&mut self, changed: &Notify, locks: &mut LockCache) {
        let metadata = self.applier.metadata();
        let owners_revision = || metadata.local().record_summary(Owner::KIND).map(|it| it.revision).ok();
        while self.is_leader() {
            let owners = owners_revision();
            let is_restoring = metadata.local().is_restoring().unwrap_or(true);
            let pause = if is_restoring { RETRY } else { self.sync().await };
            if self.is_declared() != Some(true) && !locks.has_work(metadata.local()).await.unwrap_or_default()
            {
                return;
            }
            // A new override changes the record of its policy's owner.
            let overridden = async {
                sleep(RETRY / 5).await;
                while owners_revision() == owners {
                    sleep(RETRY / 5).await;
                }
            };
            tokio::select! {
                () = sleep(pause) => {}
                () = changed.notified() => {}
                () = overridden => {}
            }
        }
    }

    /// Applies the declaration once, and reports the outcome. Returns the time until the next attempt.
    async fn sync(&mut self) -> Duration {
        let outcome = match self.apply().await {
            Err(Failure::Transient(_))
                if self.failing_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE =>
            {
                return RETRY;
            }
            Err(Failure::Transient(why) | Failure::Rejected(why)) => Err(why),
            Ok(plan) => {
                self.failing_since = None;
                self.announce(&plan).await;
                Ok(plan.skipped)
            }
        };
        match self.record(outcome).await {
            Ok(()) => INTERVAL,
            Err(cause) => {
                tracing::warn!(%cause, "failed to record the status of the declaration");
                PATIENCE
            }
        }
    }

    async fn apply(&mut self) -> Result<Plan, Failure> {
        let (applier, name) = (self.applier, self.objects.display_name());
        self.policies.clear();
        let (before, has_config_map) =
            (applier.metadata().local(), self.objects.declared().map(|it| it.has_config_map));
        let text = match self.objects.read().await {
            Ok(text) => text,
            // An earlier chart has neither the annotation, nor the ConfigMap and the permission to read it.
            Err(ApiError::Rejected { code: 403 | 404, .. }) if has_config_map == Some(false) => {
                return Ok(applier.unlock().await.map(|()| Plan::default())?);
            }
            Err(error) => return Err(Failure::Transient(format!("failed to read {name}: {error}"))),
        };
        let files = BTreeMap::from([(DeclarationObjects::FILE.to_owned(), text)]);
        let declaration = blocking(move || Declaration::parse(&files, Some(CHART))).await;
        let declaration = declaration.map_err(|errors| Failure::Rejected(errors.to_string()))?;
        self.policies =
            declaration.policies.iter().map(|(name, it)| (name.to_string(), it.digest())).collect();
        self.bind_overrides(before).await?;
        let image_origin = self.confirmed(applier.image_origin(&declaration).await);
        let secrets = self.read_secrets(&declaration).await?;
        // Anyone who can write the ConfigMap is an administrator.
        let caller = applier.auth.parts().rules.get().map_err(AdminError::from)?.permissions(Caller::Admin);
        let input = Input {
            declaration,
            secrets,
            root_files: BTreeMap::new(),
            image_origin,
            prune: true,
            caller,
            actor: name.clone(),
        };
        Ok(applier.apply(input, &|| self.is_leader()).await?)
    }

    /// Ties the overrides that existed `before` the ConfigMap was read to its policies.
    async fn bind_overrides(&self, before: View) -> Result<(), AdminError> {
        let changes = bind_overrides(&before, &self.policies)?;
        drop(before);
        if !changes.is_empty() {
            // It is rejected if an override was replaced meanwhile, which causes another round.
            self.applier.metadata().propose(SYSTEM, Command::ChangeRecords { changes, audit: None }).await?;
        }
        Ok(())
    }

    /// Treats an `ImagePolicy` as deleted only after it has been missing for a while, because one 404 is no proof.
    fn confirmed(&mut self, origin: Origin) -> Origin {
        if matches!(origin, Origin::Object { .. }) {
            self.image_policy = Some((origin.clone(), None));
        } else if let (Origin::Commands, Some((object, missing_since))) = (&origin, &mut self.image_policy)
            && missing_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE
        {
            return object.clone();
        }
        origin
    }

    async fn read_secrets(&self, declaration: &Declaration) -> Result<BTreeMap<String, String>, Failure> {
        let mut reads = Vec::new();
        for (robot, declared) in declaration.robots.iter().flatten() {
            let SecretLocation::Kubernetes { name, key } = declared.secret.clone() else { continue };
            let (robot, objects) = (robot.clone(), self.objects.clone());
            let is_pruned =
                pruned::is_gone(&self.applier.metadata().local(), &robot).map_err(AdminError::from)?;
            reads.push(async move {
                match objects.read_secret(&name, &key).await {
                    Ok(Some(secret)) => Ok(Some((robot, secret))),
                    Ok(None) | Err(ApiError::Rejected { code: 404, .. }) if is_pruned => Ok(None),
                    Ok(None) => {
                        Err(Failure::Rejected(format!("robot/{robot}: the Secret {name} has no key {key}")))
                    }
                    Err(error) => Err(Failure::Transient(format!(
                        "robot/{robot}: failed to read the Secret {name}: {error}"
                    ))),
                }
            });
        }
        let (mut reads, mut secrets) = (stream::iter(reads).buffered(SECRET_READS), BTreeMap::new());
        while let Some(read) = reads.next().await {
            secrets.extend(read?);
        }
        Ok(secrets)
    }

    async fn announce(&self, plan: &Plan) {
        if plan.changes.is_empty() {
            return;
        }
        let changes = Vec::from_iter(plan.changes.iter().map(ToString::to_string));
        emit_event(&self.objects.0, "DeclarationApplied", &changes.join(", ")).await;
        for warning in plan.warnings.iter().take(WARNINGS_MAX) {
            emit_warning(&self.objects.0, "DeclarationWarning", &one_line(warning)).await;
        }
    }

    /// Stores the outcome for the status of every node, and emits an Event for whatever is new in it.
    async fn record(&self, outcome: Result<Vec<String>, String>) -> Result<(), AdminError> {
        let update = |view: &View| {
            let Stored { revision, value: old } = DeclarationStatus::get(view, "")?.unwrap_or_default();
            let mut new = old.clone();
            // A restore rejects every change, and the cluster that it creates starts over.
            if self.is_leader() && !view.is_restoring()? {
                new.is_declared = self.is_declared() == Some(true);
                new.policies.clone_from(&self.policies);
                new.error = outcome.as_ref().err().map(|why| one_line(why));
                new.skipped = outcome
                    .as_ref()
                    .map_or(new.skipped, |all| all.iter().take(WARNINGS_MAX).cloned().collect());
            }
            let change = match new == DeclarationStatus::default() {
                true => DeclarationStatus::remove(view, "")?,
                false => new.put("", revision),
            };
            let changes = Vec::from_iter((new != old).then_some(change));
            Ok::<_, AdminError>(Update { changes, audit: None, result: (old, new) })
        };
        let ((old, new), _) = records::update(self.applier.metadata(), SYSTEM, update).await?;
        if let Some(why) = new.error.as_ref().filter(|_| new.error != old.error) {
            emit_warning(&self.objects.0, "DeclarationFailed", why).await;
        }
        for text in new.skipped.iter().filter(|text| !old.skipped.contains(text)) {
            emit_warning(&self.objects.0, "DeclarationWarning", text).await;
        }
        Ok(())
    }
}

/// Makes a message fit into a log line or the status.
fn one_line(text: &str) -> String {
    truncate(text, ERROR_MAX).replace('\n', "; ").replace(char::is_control, " ")
}
