//! The requests of administrators: running, approving and finishing a rule, and deleting its repositories.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use trow_api_admin::endpoints::replication::ApproveRule;
use trow_api_admin::types::replication::{RUN_NAMES_MAX, RunResponse};
use trow_api_admin::types::secondary::Losses;
use trow_api_admin::types::target::Target;
use trow_api_policy::replication::ReplicationPolicy;
use trow_raft_consensus::blocking;
use trow_raft_state::replication::Lane;
use trow_raft_types::replication::{QueueCause, RuleStep, WorkItem};
use trow_raft_types::{Command, Outcome, Rejection};

use crate::Replication;
use crate::error::{CopyError, RequestError};
use crate::ownership::Owners;
use crate::pass::WAITING_MAX;
use crate::push::approval;
use crate::repository::Repo;
use crate::rule::RuleHandle;
use crate::secondary::{SharedState, compare};

/// How long a request waits for a quorum.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a change waits for every reachable member to apply it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);
/// How long `run` looks for its names at the source. Those that it cannot check in time are queued.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of names that it looks for at a time.
pub(crate) const LOOKUPS: usize = 16;
/// How long `finish` waits for images that were queued during the verification.
const LATE_COPY_TIMEOUT: Duration = Duration::from_secs(15);

impl Replication {
    /// Queues repositories and images by their names at the source, or starts a pass if there are none.
    ///
    /// # Errors
    /// Fails if the rule does not cover one of the names, in which case none is queued.
    pub async fn run_rule(
        &self,
        actor: &str,
        name: &str,
        names: &[String],
    ) -> Result<RunResponse, RequestError> {
        if names.len() > RUN_NAMES_MAX {
            return Err(RequestError::Invalid(format!(
                "a request must not have more than {RUN_NAMES_MAX} names"
            )));
        }
        let rule = self.unfinished_rule(name).await?;
        if rule.is_secondary() && !names.is_empty() {
            return Err(RequestError::Invalid(
                "a secondary copies every image, even untagged ones: omit the names".to_owned(),
            ));
        }
        let items = names.iter().map(|name| work_item(&rule, name, true)).collect::<Result<Vec<_>, _>>()?;
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let lookup = |item: WorkItem| {
            let rule = rule.clone();
            async move { (matches!(timeout_at(deadline, is_absent(&rule, &item)).await, Ok(Ok(true))), item) }
        };
        let lookups: Vec<_> = stream::iter(items).map(lookup).buffered(LOOKUPS).collect().await;
        let (mut items, mut absent) = (Vec::new(), Vec::new());
        for (name, (is_absent, item)) in names.iter().zip(lookups) {
            if is_absent { absent.push(name.clone()) } else { items.push(item) }
        }
        let step = if names.is_empty() {
            RuleStep::RequestPass
        } else {
            RuleStep::Queue { items, cause: QueueCause::Request }
        };
        self.commit(actor, rule.command(step)).await?;
        Ok(RunResponse { absent })
    }

    /// Returns what a `secondary` rule would discard.
    ///
    /// # Errors
    /// Fails if the rule has another mode, or the primary cannot be followed.
    pub async fn losses(&self, name: &str, shared: &dyn SharedState) -> Result<Losses, RequestError> {
        let rule = self.unfinished_rule(name).await?;
        if !rule.is_secondary() {
            return Err(RequestError::Conflict(format!(
                "the rule {name} deletes nothing, because it is no secondary rule"
            )));
        }
        Ok(compare::losses(&rule, shared).await?.0)
    }

    /// Releases a held rule, or lets it overwrite an image that was changed at its destination.
    ///
    /// # Errors
    /// Fails if the rule is not held, does not cover the image, or would discard more than the request accepts.
    pub async fn approve(
        &self,
        actor: &str,
        request: &ApproveRule,
        shared: &dyn SharedState,
    ) -> Result<(), RequestError> {
        let (name, image) = (&request.rule, request.image.as_deref());
        let rule = self.unfinished_rule(name).await?;
        let is_held = rule.row().is_ok_and(|row| self.0.metadata.local().is_held(&row).unwrap_or(false));
        if let Some(image) = request.image.clone().filter(|_| rule.rule.is_push) {
            let reader = rule.clone();
            let items = vec![blocking(move || approval::item(&reader, &image)).await?];
            let step = RuleStep::Queue { items, cause: QueueCause::Approval };
            return self.commit(actor, rule.command(step)).await.map(drop);
        }
        let step = match image.map(|image| work_item(&rule, image, false)).transpose()? {
            Some(WorkItem { reference: None, .. }) => {
                return Err(RequestError::Invalid("name an image, as REPO:TAG or REPO@DIGEST".to_owned()));
            }
            Some(item) => {
                if let (Some(repo), Some(reference)) = (Repo::new(&rule, &item.repo)?, &item.reference)
                    && let Ok(Ok(None)) = timeout(LOOKUP_TIMEOUT, repo.resolve(reference)).await
                {
                    return Err(RequestError::Conflict(format!(
                        "the source does not serve {item}: check the spelling"
                    )));
                }
                RuleStep::Queue { items: vec![item], cause: QueueCause::Approval }
            }
            None if is_held => match rule.is_secondary() {
                true => compare::approval(&rule, shared, request.discard.as_deref()).await?,
                false => RuleStep::Approve,
            },
            None => return Err(RequestError::Conflict(format!("the rule {name} is not held"))),
        };
        self.commit(actor, rule.command(step)).await.map(drop)
    }

    /// Marks a rule as finished. Without `revision`, it abandons what is queued.
    ///
    /// # Errors
    /// Fails if `revision` is not the current revision of the policy, or a queued image has not arrived.
    pub async fn finish(
        &self,
        actor: &str,
        name: &str,
        revision: Option<u64>,
        shared: &dyn SharedState,
    ) -> Result<(), RequestError> {
        let rule = self.unfinished_rule(name).await?;
        if revision.is_some_and(|revision| revision != rule.revision) {
            return Err(RequestError::Conflict(
                "the replication policy has changed: run the command again".to_owned(),
            ));
        }
        if revision.is_some() && rule.is_secondary() {
            compare::check_switchover(&rule, shared).await?;
        }
        let deadline = Instant::now() + LATE_COPY_TIMEOUT;
        while let Some(item) =
            revision.filter(|_| !rule.is_secondary()).map(|_| first_unsettled(&rule)).transpose()?.flatten()
        {
            if Instant::now() >= deadline {
                return Err(RequestError::Conflict(format!(
                    "{item} is queued and has not arrived: run the command again"
                )));
            }
            sleep(Duration::from_millis(200)).await;
        }
        let owners = Owners::of(&self.0.metadata.local(), &rule.policy)?;
        let heirs: Vec<_> =
            owners.transfers(&owners.finishing(name)).iter().map(|one| one.to.name.clone()).collect();
        self.commit(actor, rule.command(RuleStep::Finish)).await?;
        self.widen(actor, heirs).await;
        Ok(())
    }

    pub(crate) async fn rule_to_verify(
        &self,
        name: &str,
        policy: Option<ReplicationPolicy>,
    ) -> Result<Arc<RuleHandle>, RequestError> {
        let rule = self.rule(name, policy).await?;
        rule.remote().map_err(|why| RequestError::Conflict(why.to_string()))?;
        Ok(rule)
    }

    pub(crate) async fn unfinished_rule(&self, name: &str) -> Result<Arc<RuleHandle>, RequestError> {
        let rule = self.rule(name, None).await?;
        match rule.row() {
            Ok(row) if row.is_finished => {
                Err(RequestError::Conflict(format!("the rule {name} is already finished")))
            }
            _ => Ok(rule),
        }
    }

    /// Returns a rule of the current policy, or of `other`.
    async fn rule(
        &self,
        name: &str,
        other: Option<ReplicationPolicy>,
    ) -> Result<Arc<RuleHandle>, RequestError> {
        let (cx, view) = (self.0.clone(), self.0.metadata.read(READ_TIMEOUT).await?);
        let (revision, current) = cx.policy(&view)?;
        let policy = other.map_or(current, Arc::new);
        let rule = policy.rule(name).ok_or_else(|| RequestError::NoSuchRule(name.to_owned()))?.clone();
        let id = view.rule(name)?.filter(|row| row.identity == rule.spec().identity).map_or(0, |row| row.id);
        Ok(Arc::new(RuleHandle { downloads: cx.push_downloads.clone(), cx, policy, revision, rule, id }))
    }

    pub(crate) async fn commit(&self, actor: &str, command: Command) -> Result<u64, RequestError> {
        let applied = self.0.metadata.propose(actor, command).await?;
        let why = match applied.outcome {
            Outcome::Done => {
                self.0.metadata.wait_applied_everywhere(applied.index, PROPAGATION_TIMEOUT).await;
                return Ok(applied.index);
            }
            Outcome::Rejected(Rejection::RevisionDiffers { current }) => {
                format!(
                    "the replication policy has changed to revision {current}: see `trow replication diff`"
                )
            }
            Outcome::Rejected(Rejection::NotFound) => {
                "the rule was finished or replaced in the meantime".to_owned()
            }
            Outcome::Rejected(other) => other.to_string(),
        };
        Err(RequestError::Conflict(why))
    }
}

/// Returns a queued image of the rule that has not arrived.
fn first_unsettled(rule: &Arc<RuleHandle>) -> Result<Option<WorkItem>, RequestError> {
    for lane in [Lane::Urgent, Lane::Soon, Lane::Normal, Lane::Failed] {
        for item in rule.cx.metadata.local().lane(rule.id, lane, WAITING_MAX as usize)? {
            // An item that has a new owner is handed over first.
            let (repo, Some(reference)) = (Repo::new(rule, &item.repo)?, &item.reference) else { continue };
            if !repo.map_or(Ok(false), |repo| repo.is_settled(reference))? {
                return Ok(Some(item));
            }
        }
    }
    Ok(None)
}

/// Returns whether the source lacks a repository or image that would otherwise have to arrive.
async fn is_absent(rule: &Arc<RuleHandle>, item: &WorkItem) -> Result<bool, CopyError> {
    let Some(repo) = Repo::new(rule, &item.repo)? else { return Ok(false) };
    Ok(match &item.reference {
        Some(reference) => {
            let is_here = repo.state(reference)?.target.is_some() && repo.is_settled(reference)?;
            !is_here && repo.resolve(reference).await?.is_none()
        }
        None => repo.remote()?.tags(&repo.source).await?.is_none(),
    })
}

/// Parses a repository or image under its name at the source or here. `prefers_source` decides if both are possible.
pub(crate) fn work_item(
    rule: &Arc<RuleHandle>,
    text: &str,
    prefers_source: bool,
) -> Result<WorkItem, RequestError> {
    if rule.rule.is_push {
        return Err(RequestError::Invalid(format!(
            "the rule {0} pushes what its filters select, so it takes no image: change the filters, or retry with `trow \
             replication run {0}`",
            rule.rule.name
        )));
    }
    let invalid = |why: &str| RequestError::Invalid(format!("{text:?}: {why}"));
    let host = rule.remote().ok().map(|remote| format!("{}/", remote.settings.host));
    let name = host.and_then(|host| text.strip_prefix(&host)).unwrap_or(text);
    let Target { repo, reference } = name.parse().map_err(|why: String| invalid(&why))?;
    let mut candidates = [Some(repo.clone()), rule.rule.local_name(repo.as_str())];
    if prefers_source {
        candidates.reverse();
    }
    for local in candidates.into_iter().flatten() {
        if Repo::new(rule, &local)?.is_some() {
            return Ok(WorkItem { repo: local, reference });
        }
    }
    Err(invalid(&format!("this repository does not belong to the rule {}", rule.rule.name)))
}
