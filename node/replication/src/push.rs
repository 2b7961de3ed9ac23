//! Rules with `to`, which push local images to a remote.
//!
//! The leader remembers what it has checked at the remote, and a pass queues the rest of the `selection`. `send` pushes
//! one queued reference. The `record` says what the rule has pushed before.
//!
//! - **Invariant:** nothing is deleted, neither here nor at the remote.
//! - **Invariant:** without an approval, a tag is overwritten only if it has the image that the rule put there.
//! - **Invariant:** what the remote has expired is pushed again only on request, because it would displace newer images.
//! - **Invariant:** a tag is set only after its image, and after the attachments that the remote accepts.

pub(crate) mod approval;
pub(crate) mod record;
mod selection;
mod send;
mod signatures;
pub(crate) mod verify;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use trow_raft_consensus::blocking;
use trow_raft_state::StateError;
use trow_raft_state::replication::Lane;
use trow_raft_types::replication::{CopyAction, QueueCause, RuleStep, Settlement, WorkItem};
use trow_raft_types::{Digest, Reference, RepoName};

use crate::error::CopyError;
use crate::repository::Repo;
use crate::rule::RuleHandle;
use selection::{Selection, UnusualTags};

/// How long a confirmation lasts. After that, the remote is checked again.
const CONFIRMATION_LIFE: Duration = Duration::from_secs(24 * 3600);

/// What the leader keeps in memory for a rule that pushes.
pub(crate) struct Pusher {
    rule: Arc<RuleHandle>,
    /// The digest that the remote has for each reference, and the time at which that was confirmed.
    confirmed: Mutex<HashMap<WorkItem, (Digest, Instant)>>,
    /// The manifests that were found at the remote with all their parts, since the last pass began.
    whole: Mutex<HashSet<WorkItem>>,
    /// As of the last pass. Finding these takes a scan of the repository.
    unusual_tags: Mutex<HashMap<RepoName, Arc<UnusualTags>>>,
    /// The references that the remote has expired, like `confirmed`.
    expired: Mutex<HashMap<WorkItem, (Digest, Instant)>>,
    /// The references that are pushed even if the remote has expired them.
    requested: Mutex<HashSet<WorkItem>>,
    /// Whether a pass has removed what the rule no longer selects from the queue.
    has_passed: AtomicBool,
}

impl Pusher {
    pub(crate) fn new(rule: Arc<RuleHandle>) -> Pusher {
        Pusher {
            rule,
            confirmed: Mutex::default(),
            whole: Mutex::default(),
            unusual_tags: Mutex::default(),
            expired: Mutex::default(),
            requested: Mutex::default(),
            has_passed: AtomicBool::new(false),
        }
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.has_passed.load(Ordering::Relaxed)
    }

    /// Queues the selected references that are not confirmed. A requested pass confirms everything again.
    pub(crate) async fn pass(self: Arc<Self>, is_requested: bool) -> Result<(), CopyError> {
        let rule = &self.rule;
        crate::pass::begin(rule, is_requested).await?;
        for checked in [&self.confirmed, &self.expired] {
            checked.lock().retain(|_, (_, at)| !is_requested && at.elapsed() < CONFIRMATION_LIFE);
        }
        self.whole.lock().clear();
        // A new policy requests a pass too, but that is the first of a new pusher.
        let is_run = is_requested && self.has_passed();
        let reader = rule.clone();
        let names = blocking(move || {
            let view = reader.cx.metadata.local();
            let names = selection::repositories(&view, &reader.rule)?
                .into_iter()
                .chain(view.expected_repos(reader.id)?);
            Ok::<BTreeSet<RepoName>, StateError>(names.collect())
        });
        for name in names.await? {
            self.update_queue(&name, is_run).await?;
        }
        rule.commit(RuleStep::EndCatalog).await?;
        self.has_passed.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn update_queue(self: &Arc<Self>, name: &RepoName, is_run: bool) -> Result<(), CopyError> {
        let (rule, this, repo) = (&self.rule, self.clone(), name.clone());
        let (add, retry, remove, is_selected) = blocking(move || {
            let view = this.rule.cx.metadata.local();
            let Selection { references: selected, unusual_tags } = selection::of(&view, &this.rule, &repo)?;
            match unusual_tags.is_empty() {
                true => this.unusual_tags.lock().remove(&repo),
                false => this.unusual_tags.lock().insert(repo.clone(), Arc::new(unusual_tags)),
            };
            let queued = BTreeSet::from_iter(view.queued_in(this.rule.id, &repo, usize::MAX)?);
            let (mut add, row) = (Vec::new(), this.rule.row()?);
            for (reference, digest) in &selected {
                let item = WorkItem::of(&repo, reference.clone());
                this.requested.lock().extend(is_run.then(|| item.clone()));
                let is_done = this.is_checked(&item, digest)
                    && record::is_current(&view, &row, &repo, reference, digest)?;
                add.extend((!is_done && !queued.contains(reference)).then_some(item));
            }
            // A failed tag that has moved since does not wait for its next attempt.
            let mut retry = Vec::new();
            for reference in queued.iter().filter(|one| selected.contains_key(one)) {
                let (Reference::Tag(tag), item) = (reference, WorkItem::of(&repo, reference.clone())) else {
                    continue;
                };
                let failed = view.queued(this.rule.id, &item)?.filter(|row| row.is_in(Lane::Failed));
                let has_moved = failed
                    .zip(view.tag(&repo, tag)?)
                    .is_some_and(|(row, tag)| tag.push_order().index > row.revision);
                retry.extend(has_moved.then_some(item));
            }
            let remove: Vec<_> = queued.into_iter().filter(|one| !selected.contains_key(one)).collect();
            Ok::<_, CopyError>((add, retry, remove, !selected.is_empty()))
        })
        .await?;
        for reference in remove {
            let item = WorkItem::of(name, reference.clone());
            self.requested.lock().remove(&item);
            let revision = rule.cx.metadata.local().queued(rule.id, &item)?.map(|row| row.revision);
            self.settle(name, reference, Outcome::default(), revision).await?;
        }
        rule.enqueue(&add, QueueCause::Pass).await?;
        rule.enqueue(&retry, QueueCause::Request).await?;
        match rule.cx.metadata.local().rule_repo(rule.id, name)? {
            row if is_selected && !row.is_listed => {
                rule.commit(RuleStep::Listed { repo: name.clone(), completes: 0 })
            }
            row if !is_selected && row.is_expected => rule.commit(RuleStep::Skip(WorkItem::listing(name))),
            _ => return Ok(()),
        }
        .await
    }

    fn is_checked(&self, item: &WorkItem, digest: &Digest) -> bool {
        self.is_confirmed(item, digest)
            || self.expired.lock().get(item).is_some_and(|(expired, _)| expired == digest)
    }

    fn is_confirmed(&self, item: &WorkItem, digest: &Digest) -> bool {
        self.confirmed.lock().get(item).is_some_and(|(confirmed, _)| confirmed == digest)
    }

    /// Returns a local repository with its name at the remote.
    pub(crate) fn repo(rule: &Arc<RuleHandle>, local: &RepoName) -> Result<Repo, CopyError> {
        let invalid =
            || CopyError::Unsupported("its name at the remote would be invalid: change `prefix`".to_owned());
        Ok(Repo {
            rule: rule.clone(),
            local: local.clone(),
            source: rule.rule.local_name(local.as_str()).ok_or_else(invalid)?,
        })
    }

    /// Counts and records what was pushed, and removes the queue row with the revision `completes`.
    async fn settle(
        &self,
        repo: &RepoName,
        reference: Reference,
        outcome: Outcome,
        completes: Option<u64>,
    ) -> Result<(), CopyError> {
        let mut expected =
            self.rule.cx.metadata.local().local_state(&self.rule.record()?, repo, &reference)?;
        // If the tag has moved since, the step is rejected, and the item starts over.
        expected.target = outcome.digest.or(expected.target);
        let action = match outcome {
            _ if !record::is_kept(&self.rule.cx.metadata.local())? => CopyAction::Keep,
            Outcome { is_expired: true, .. } => CopyAction::Delete,
            Outcome { is_pushed: false, digest: Some(_), bytes: 0, .. } => CopyAction::Tag,
            _ => CopyAction::Keep,
        };
        let settlement = Settlement {
            repo: repo.clone(),
            reference,
            policy: self.rule.revision,
            expected,
            purged_at: 0,
            source: outcome.digest.filter(|_| outcome.is_pushed || action != CopyAction::Keep),
            action,
            order: None,
            completes,
            bytes: outcome.bytes,
        };
        self.rule.commit(RuleStep::Settle(Box::new(settlement))).await
    }
}

/// What was done about a reference.
#[derive(Clone, Copy, Default)]
struct Outcome {
    /// The digest that the remote now has for it, or had until it expired.
    digest: Option<Digest>,
    /// Whether the remote lacked it before.
    is_pushed: bool,
    /// Whether the remote has deleted it.
    is_expired: bool,
    /// The number of blob bytes that were uploaded.
    bytes: u64,
}
