//! The leader's jobs for the minimum release age.

mod policy_change;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use trow_api_oci::cooldown::legacy::Converted;
use trow_api_oci::cooldown::{Kept, Release, Releases, TagHistory, WorkloadsListed};
use trow_api_oci::records::Record as _;
use trow_api_policy::image_policy::{Fact, Labels, Policy};
use trow_api_spec::image::imported;
use trow_api_spec::repository_resolver::RepositoryResolver;
use trow_blobs::gc::in_use::ListNamedImages;
use trow_cluster::call::PeerCalls;
use trow_raft_consensus::{Job, Metadata, blocking};
use trow_raft_state::{PolicyKind, StateError};
use trow_raft_types::command::{PRESENCE_LEVEL, SYSTEM, TRUST_LEVEL};
use trow_raft_types::limits::RECORD_CHANGES_MAX;
use trow_raft_types::{Command, Digest, Outcome, RecordChange, clock};

use super::schedule::{self, Attempts, Due};
use super::workloads::{Awaited, Pass, Running};
use super::{Cooldowns, RecordError, adopt, cleanup};
use crate::cache::Cache;
use crate::in_use::upstream_image;

const CONFIRM_JOB: Job =
    Job { name: "confirm releases", interval: Duration::from_secs(1), level: TRUST_LEVEL };
const RECORD_JOB: Job =
    Job { name: "record releases in use", interval: Duration::from_secs(3), ..CONFIRM_JOB };
const CLEANUP_JOB: Job = Job { name: "expire releases", interval: Duration::from_secs(60), ..CONFIRM_JOB };
/// The interval of the cleanup while no limit is near.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(3600);
/// After reading all records, a job pauses this many times as long.
pub(super) const PAUSE_FACTOR: u32 = 20;
/// The maximum number of lookups in one pass, and of concurrent ones.
const LOOKUPS_MAX: usize = 32;
const CONCURRENCY: usize = 8;
/// How long a pass waits for one lookup, which then continues without it.
const LOOKUP_WAIT: Duration = Duration::from_secs(3);

/// Looks up the labels of a namespace.
pub type GetLabels = Box<dyn Fn(String) -> BoxFuture<'static, Result<Labels, String>> + Send + Sync>;

/// The dependencies of [`ReleaseJobs`].
pub struct ReleaseJobParts {
    /// The cluster's metadata.
    pub metadata: Metadata,
    /// Reaches the leader.
    pub calls: PeerCalls,
    /// Makes the lookups.
    pub cooldowns: Cooldowns,
    /// Downloads indexes.
    pub cache: Cache,
    /// Lists the workloads, if `retention.running` is set.
    pub list: Option<ListNamedImages>,
    /// Resolves this registry's own names.
    pub resolver: RepositoryResolver,
    /// Looks up labels.
    pub labels: GetLabels,
}

/// Confirms releases, records the running ones, and removes old records. Cheap to clone.
#[derive(Clone)]
pub struct ReleaseJobs {
    parts: Arc<ReleaseJobParts>,
    /// The revision of the policy for which the cached tags are recorded. The lock serializes the updates.
    adopted: Arc<tokio::sync::Mutex<u64>>,
    /// The lookups for running images that have never been seen.
    unseen: Arc<Mutex<Vec<Due>>>,
    awaited: Arc<Mutex<Awaited>>,
}

impl ReleaseJobs {
    /// Creates the component.
    pub fn new(parts: ReleaseJobParts) -> ReleaseJobs {
        let (adopted, unseen, awaited) = Default::default();
        ReleaseJobs { parts: Arc::new(parts), adopted, unseen, awaited }
    }

    /// Runs the jobs whenever this node is the leader. Never returns.
    pub async fn run(self) {
        let (metadata, attempts, cleaned) = (&self.parts.metadata, Mutex::default(), Mutex::new(None));
        let record = || async {
            let began = Instant::now();
            self.record().await?;
            tokio::time::sleep((began.elapsed() * PAUSE_FACTOR).min(RECORD_JOB.interval * 5)).await;
            Ok::<_, RecordError>(())
        };
        tokio::join!(
            metadata.every(CONFIRM_JOB, || self.confirm(&attempts)),
            metadata.every(RECORD_JOB, record),
            metadata.every(CLEANUP_JOB, || self.clean_up(&cleaned)),
        );
    }

    async fn confirm(&self, attempts: &Mutex<Attempts>) -> Result<(), StateError> {
        let Some((_, policy)) = self.parts.cooldowns.policy()? else { return Ok(()) };
        let (view, began) = (self.parts.metadata.local(), Instant::now());
        let mut due = blocking(move || schedule::due(&view, &policy, clock::now())).await?;
        let pause = tokio::time::sleep(began.elapsed() * PAUSE_FACTOR);
        due.extend(self.unseen.lock().iter().cloned());
        let selected = attempts.lock().select(due, LOOKUPS_MAX, Instant::now());
        let lookups =
            Vec::from_iter(selected.into_iter().map(|lookup| self.look_up(lookup, attempts).boxed()));
        tokio::join!(stream::iter(lookups).buffer_unordered(CONCURRENCY).count().boxed(), pause);
        Ok(())
    }

    async fn look_up(&self, lookup: Due, attempts: &Mutex<Attempts>) {
        let response = self.parts.cooldowns.look_up(&lookup.name, &lookup.reference, clock::now());
        match tokio::time::timeout(LOOKUP_WAIT, response).await {
            Ok(Ok(Some(digest))) => attempts.lock().note(lookup, digest),
            result => {
                tracing::debug!(repo = %lookup.name, reference = %lookup.reference, ?result, "release not confirmed")
            }
        }
    }

    /// Records what an earlier version, the cache and the list of workloads have.
    async fn record(&self) -> Result<(), RecordError> {
        let (mut adopted, metadata) = (self.adopted.lock().await, &self.parts.metadata);
        let policy = self.parts.cooldowns.policy()?;
        if policy.is_some() {
            self.convert().await?;
        }
        if self.parts.list.is_some() {
            self.compare_workloads().await?;
        } else {
            self.forget_list().await?;
        }
        if let Some((revision, policy)) = policy.filter(|(revision, _)| revision != &*adopted) {
            let (view, cooldowns) = (metadata.local(), self.parts.cooldowns.clone());
            let plan = move || {
                adopt::cached_tags(&view, &policy, |name, tag| cooldowns.is_exempt(name, tag), clock::now())
            };
            self.adopt(blocking(plan).await?).await?;
            *adopted = revision;
        }
        Ok(())
    }

    /// Converts the ages of earlier versions, once. Without a minimum, this waits until one is about to be set.
    async fn convert(&self) -> Result<(), RecordError> {
        let metadata = &self.parts.metadata;
        // Until that level, a node of an earlier version may admit images without recording anything.
        if metadata.check_level(PRESENCE_LEVEL).is_err()
            || metadata.local().record(Converted::KIND, "")?.is_some()
        {
            return Ok(());
        }
        let (view, policy) = (metadata.local(), self.parts.cooldowns.policy()?.map(|(_, policy)| policy));
        if policy.is_some() {
            self.forget_list().await?;
        }
        self.adopt(blocking(move || adopt::legacy_ages(&view, policy.as_deref(), clock::now())).await?)
            .await?;
        self.commit(vec![Converted {}.put("", 0)]).await
    }

    /// Makes the namespaces keep everything in the next list of workloads.
    async fn forget_list(&self) -> Result<(), RecordError> {
        let row = self.parts.metadata.local().record(WorkloadsListed::KIND, "")?;
        self.commit(Vec::from_iter(row.map(|row| WorkloadsListed::KIND.change("", row.revision, None)))).await
    }

    async fn adopt(&self, mut changes: Vec<RecordChange>) -> Result<(), RecordError> {
        let mut keys = HashSet::new();
        changes.retain(|change| keys.insert((change.kind.clone(), change.key.clone())));
        for kind in [Release::KIND, TagHistory::KIND] {
            adopt::limit(&self.parts.metadata.local(), &mut changes, kind)?;
        }
        self.commit(changes).await
    }

    /// Updates the [`Kept`] records. They are left as they are while the list is not current.
    async fn compare_workloads(&self) -> Result<(), RecordError> {
        let revision = self.parts.metadata.local().policy_revision()?.unwrap_or_default();
        let last =
            WorkloadsListed::get(&self.parts.metadata.local(), "")?.filter(|_| self.parts.list.is_some());
        // What the list has added since the policy changed may have started before that.
        let policy = match &last {
            Some(last) if last.value.policy != revision => self.policy_at(last.value.policy)?,
            _ => self.policy()?,
        };
        let this = self.clone();
        let running = blocking(move || this.running()).await?;
        if self.parts.list.is_some() && running.is_none() {
            return Ok(());
        }
        let labels = self.labels(&policy, running.as_ref()).await?;
        let (view, is_listed) = (self.parts.metadata.local(), running.is_some());
        let (awaited, next) = (self.awaited.lock().clone(), self.policy()?);
        let is_new_policy = last.as_ref().is_some_and(|last| last.value.policy != revision);
        let (changes, unseen, awaited) = blocking(move || {
            let pass = Pass {
                view: &view,
                policy: &policy,
                labels: &labels,
                running: running.as_ref(),
                awaited: &awaited,
                now: clock::now(),
            };
            let served = if is_new_policy { pass.served(&next)? } else { Vec::new() };
            Ok::<_, StateError>(([served, pass.changes()?].concat(), pass.unseen()?, pass.awaited()?))
        })
        .await?;
        *self.unseen.lock() = unseen;
        self.commit(changes).await?;
        *self.awaited.lock() = awaited;
        if !is_listed || last.as_ref().is_some_and(|last| last.value.policy == revision) {
            return Ok(());
        }
        self.commit(vec![WorkloadsListed { policy: revision }.put("", last.map_or(0, |last| last.revision))])
            .await
    }

    /// Returns an earlier revision of the policy. One that is no longer known has no minimum.
    fn policy_at(&self, revision: u64) -> Result<Arc<Policy>, StateError> {
        let row = self.parts.metadata.local().policy_at(PolicyKind::Policy, revision)?;
        let policy = row.and_then(|row| Policy::parse(&String::from_utf8_lossy(&row.document)).ok());
        Ok(Arc::new(policy.unwrap_or_else(Policy::allow_all)))
    }

    fn policy(&self) -> Result<Arc<Policy>, StateError> {
        Ok(self.parts.cooldowns.policy()?.map_or_else(|| Arc::new(Policy::allow_all()), |(_, policy)| policy))
    }

    /// Returns the workloads, if they are listed and the list is current. Blocks.
    fn running(&self) -> Result<Option<Running>, StateError> {
        let Some(named) = self.parts.list.as_ref().and_then(|list| list()) else { return Ok(None) };
        let addresses: Vec<String> =
            self.parts.metadata.local().members()?.into_iter().map(|it| it.client).collect();
        let mut running = Running::new();
        for (image, used) in named.images {
            let (tag, pinned) = (image.tag.clone(), image.digest);
            let Some((name, reference)) = upstream_image(&self.parts.resolver, &addresses, image) else {
                continue;
            };
            // An imported image has no cooldown, so its upstream need not be asked.
            if imported::find(&self.parts.metadata.local(), &name, &reference)?.is_some() {
                continue;
            }
            let (view, mut foreign) = (self.parts.metadata.local(), BTreeSet::new());
            for digest in used.digests.difference(&used.own_digests) {
                let is_known =
                    Releases { view: &view, name: &name, now: 0 }.inherited(*digest)?.first.is_some();
                foreign.extend((!is_known).then_some(*digest));
            }
            let pin = |reported: BTreeSet<Digest>| {
                reported
                    .into_iter()
                    .filter_map(|digest| pinned.or((!foreign.contains(&digest)).then_some(digest)))
            };
            for (namespace, reported) in used.running {
                let workloads = running.entry((name.clone(), namespace, tag.clone())).or_default();
                workloads.is_active = true;
                workloads.named.extend(pinned);
                workloads.started.extend(pin(reported));
            }
            for (namespace, reported) in used.finished {
                running
                    .entry((name.clone(), namespace, tag.clone()))
                    .or_default()
                    .finished
                    .extend(pin(reported));
            }
        }
        running.retain(|_, workloads| workloads.is_active);
        Ok(Some(running))
    }

    async fn labels(
        &self,
        policy: &Policy,
        running: Option<&Running>,
    ) -> Result<HashMap<String, Fact<Labels>>, StateError> {
        if !policy.uses_labels() {
            return Ok(HashMap::new());
        }
        let mut namespaces: BTreeSet<String> =
            running.into_iter().flatten().map(|((_, it, _), _)| it.clone()).collect();
        let view = self.parts.metadata.local();
        let read = move || {
            Kept::scan(&view, |key, stored| {
                let is_undecided = stored.value.ran_under_ms.is_some();
                let namespace = Kept::parse_key(key).filter(|_| is_undecided).map(|(_, it, _)| it.to_owned());
                namespaces.extend(namespace);
            })?;
            Ok::<_, StateError>(namespaces)
        };
        let (namespaces, mut lookups) = (blocking(read).await?, Vec::new());
        for namespace in namespaces.into_iter().filter(|it| policy.needs_labels(it)) {
            let parts = self.parts.clone();
            lookups.push(async move {
                let labels = tokio::time::timeout(LOOKUP_WAIT, (parts.labels)(namespace.clone())).await;
                (namespace, labels.ok().and_then(Result::ok).map_or(Fact::NotChecked, Fact::Known))
            });
        }
        Ok(stream::iter(lookups).buffer_unordered(CONCURRENCY).collect().await)
    }

    async fn clean_up(&self, cleaned: &Mutex<Option<Instant>>) -> Result<(), RecordError> {
        let is_recent = cleaned.lock().is_some_and(|at| at.elapsed() < CLEANUP_INTERVAL);
        if is_recent && !cleanup::is_crowded(&self.parts.metadata.local())? {
            return Ok(());
        }
        if self.parts.list.is_none() {
            self.compare_workloads().await?;
        }
        let view = self.parts.metadata.local();
        self.commit(blocking(move || cleanup::expired(&view, clock::now())).await?).await?;
        *cleaned.lock() = Some(Instant::now());
        Ok(())
    }

    /// Commits the changes in batches. If one is rejected, the others still apply, and the next pass repeats it.
    async fn commit(&self, changes: Vec<RecordChange>) -> Result<(), RecordError> {
        let mut result = Ok(());
        if !changes.is_empty() {
            self.parts.cooldowns.check_clock()?;
        }
        for batch in changes.chunks(RECORD_CHANGES_MAX) {
            let command = Command::ChangeRecords { changes: batch.to_vec(), audit: None };
            if let Outcome::Rejected(rejection) = self.parts.metadata.propose(SYSTEM, command).await?.outcome
            {
                result = Err(rejection.into());
            }
        }
        result
    }
}
