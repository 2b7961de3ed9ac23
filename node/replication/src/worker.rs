//! The leader's background work: one task for each rule, which works through its queue.

mod backoff;
mod engine;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use trow_api_admin::text::truncate;
use trow_raft_state::replication::{Lane, QueueRow, RuleRow};
use trow_raft_types::Command;
use trow_raft_types::clock;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::replication::{RuleStep, WorkItem};

use crate::context::{Context, DOWNLOADS};
use crate::error::CopyError;
use crate::pass;
use crate::push::Pusher;
use crate::repository::Repo;
use crate::rule::RuleHandle;
use crate::secondary::SharedState;
use backoff::{Backoff, DELAY_MAX};
use engine::Engine;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of concurrent items from each lane. A client never waits for a slot of background work.
const SLOTS: [(Lane, usize); 6] = [
    (Lane::Urgent, 8),
    (Lane::Soon, 8),
    (Lane::Normal, 16),
    (Lane::UrgentListing, 2),
    (Lane::Listing, 2),
    (Lane::Failed, 4),
];
/// The longest delay before a failed item is retried.
const RETRY_MAX: Duration = Duration::from_secs(3600);
/// The number of times that an item is started over because of concurrent changes.
const STALE_ATTEMPTS: usize = 5;
/// The maximum length of a stored message, in bytes.
pub(crate) const MESSAGE_MAX: usize = 500;

/// Starts and stops the rules' tasks as the leader and the policy change. Never returns.
pub(crate) async fn supervise(cx: Arc<Context>, shared: Arc<dyn SharedState>) {
    let mut running = HashMap::new();
    loop {
        sleep(POLL_INTERVAL).await;
        let leadership = cx.metadata.leadership();
        match leadership.leader {
            Some(leader) if leader != cx.metadata.id() => running.clear(),
            Some(_) if leadership.quorum => {
                if let Err(cause) = reconcile(&cx, &shared, &mut running).await {
                    tracing::debug!(%cause, "failed to update replication rules");
                }
            }
            // Downloads continue during an election, which this node may win.
            _ => {}
        }
    }
}

/// The tasks by rule ID and policy revision.
type Running = HashMap<(u64, u64), AbortOnDropHandle<()>>;

async fn reconcile(
    cx: &Arc<Context>,
    shared: &Arc<dyn SharedState>,
    running: &mut Running,
) -> Result<(), CopyError> {
    let view = cx.metadata.local();
    let ((revision, policy), mut before, mut commands) =
        (cx.policy(&view)?, std::mem::take(running), Vec::new());
    for rule in &policy.rules {
        let Some(row) = view.rule(&rule.name)?.filter(|row| !row.is_finished) else { continue };
        let (id, is_held) = (row.id, view.is_held(&row)?);
        if is_held && !row.is_hold_recorded {
            commands.push(Command::Replicate { rule: rule.name.clone(), id, step: RuleStep::Hold });
        }
        if !is_held && !rule.is_paused {
            let start = || {
                let (cx, policy, downloads) =
                    (cx.clone(), policy.clone(), Arc::new(Semaphore::new(DOWNLOADS)));
                let rule = Arc::new(RuleHandle { cx, policy, revision, rule: rule.clone(), id, downloads });
                AbortOnDropHandle::new(tokio::spawn(Worker::new(rule, shared).run()))
            };
            running.insert((id, revision), before.remove(&(id, revision)).unwrap_or_else(start));
        }
    }
    if revision > 0 && view.has_orphaned_rule_state()? {
        commands.push(Command::DropRuleState);
    }
    drop((view, before));
    for command in commands {
        cx.metadata.propose(SYSTEM, command).await?;
    }
    Ok(())
}

enum Task {
    Pass,
    Item(WorkItem),
}

struct Worker {
    rule: Arc<RuleHandle>,
    engine: Engine,
    tasks: JoinSet<(Task, Result<(), CopyError>)>,
    /// The items in progress, each with the lane whose slot it uses.
    items: HashMap<WorkItem, Lane>,
    is_passing: bool,
    was_pass_requested: bool,
    pass_backoff: Backoff,
    queue_backoff: Backoff,
}

impl Worker {
    fn new(rule: Arc<RuleHandle>, shared: &Arc<dyn SharedState>) -> Worker {
        Worker {
            engine: Engine::new(&rule, shared),
            rule,
            tasks: JoinSet::new(),
            items: HashMap::new(),
            is_passing: false,
            was_pass_requested: false,
            pass_backoff: Backoff::default(),
            queue_backoff: Backoff::default(),
        }
    }

    async fn run(mut self) {
        // A secondary must notice promptly that its primary is back, because revocations are waiting.
        let delay_max =
            if self.rule.is_secondary() { self.rule.rule.every.min(DELAY_MAX) } else { DELAY_MAX };
        loop {
            if let Err(cause) = self.step().await {
                tracing::debug!(rule = self.rule.rule.name, %cause, "replication step failed");
            }
            tokio::select! {
                Some(Ok((task, result))) = self.tasks.join_next() => match task {
                    Task::Pass => {
                        self.is_passing = false;
                        self.pass_backoff.record(result, delay_max);
                    }
                    Task::Item(item) => {
                        self.items.remove(&item);
                        self.queue_backoff.record(result, delay_max);
                    }
                },
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Starts the work that is due, and publishes the reason if there is no progress.
    async fn step(&mut self) -> Result<(), CopyError> {
        let row = self.rule.row()?;
        // The pass that a new policy requests must not run with the old filters.
        self.rule.ensure_current()?;
        if !std::mem::replace(&mut self.was_pass_requested, row.is_pass_requested) && row.is_pass_requested {
            (self.pass_backoff, self.queue_backoff) = Default::default();
        }
        let blocker = self.blocker().err().map(|why| why.to_string());
        // A full disk must not delay revocations and deletions.
        if blocker.is_none() || self.rule.is_secondary() {
            self.start_pass(&row);
        }
        if blocker.is_none() && self.engine.accepts_items() {
            self.start_items(&row)?;
        }
        if let Engine::Secondary(follower) = &self.engine {
            follower.advance().await?;
        }
        let problem = blocker.as_deref().or(self.queue_backoff.problem()).or(self.pass_backoff.problem());
        let problem = truncate(problem.unwrap_or_default(), MESSAGE_MAX).into_owned();
        if problem != row.problem {
            self.rule.commit(RuleStep::SetProblem(problem.clone())).await?;
            match problem.as_str() {
                "" => tracing::info!(rule = self.rule.rule.name, "replication resumed"),
                cause => tracing::warn!(rule = self.rule.rule.name, cause, "replication stalled"),
            }
        }
        Ok(())
    }

    /// Fails if the settings, a full disk or outdated tags prevent all copying.
    fn blocker(&self) -> Result<(), CopyError> {
        let (full_disk, view) = (self.rule.full_disk()?, self.rule.cx.metadata.local());
        if let Some((name, row)) = view.secondary_rule()?.filter(|_| self.rule.rule.is_push)
            && (view.is_held(&row)? || self.is_lagging(&name, &row))
        {
            return Err(CopyError::Local(format!(
                "this site's tags may be outdated until the rule {name} has caught up"
            )));
        }
        full_disk.map_or(Ok(()), |why| Err(CopyError::Local(why)))
    }

    fn is_lagging(&self, secondary: &str, row: &RuleRow) -> bool {
        let lag = Duration::from_millis(clock::now().saturating_sub(row.caught_up_at));
        self.rule.policy.rule(secondary).is_none_or(|rule| row.caught_up_at == 0 || lag > rule.max_lag)
    }

    fn start_pass(&mut self, row: &RuleRow) {
        let idle = Duration::from_millis(clock::now().abs_diff(row.pass_listed_at));
        let is_due = row.is_pass_requested
            || !row.has_read_catalog
            || (row.pass_listed_at > 0 && idle >= self.rule.rule.every)
            || self.engine.wants_pass(row);
        if is_due && !self.is_passing && self.pass_backoff.is_over() {
            let pass = self.engine.clone().pass(self.rule.clone(), row.is_pass_requested);
            self.tasks.spawn(async move { (Task::Pass, pass.await) });
            self.is_passing = true;
        }
    }

    fn start_items(&mut self, row: &RuleRow) -> Result<(), CopyError> {
        if row.waiting + row.waiting_listings + row.failed + row.failed_listings == 0 {
            self.queue_backoff = Backoff::default();
        }
        if !self.queue_backoff.is_over() {
            return Ok(());
        }
        let (view, id, now) = (self.rule.cx.metadata.local(), self.rule.id, clock::now());
        let busy: HashSet<WorkItem> = self.items.keys().cloned().collect();
        for (lane, slots) in SLOTS {
            let free = slots - self.items.values().filter(|used| **used == lane).count();
            if free == 0 || (lane == Lane::Listing && row.waiting >= pass::WAITING_MAX) {
                continue;
            }
            for item in view
                .lane(id, lane, free + busy.len())?
                .into_iter()
                .filter(|item| !busy.contains(item))
                .take(free)
            {
                let Some(queued) = view.queued(id, &item)? else { continue };
                // A later retry time than the limit comes from a clock that was ahead.
                if lane == Lane::Failed
                    && (now + 1..=now + RETRY_MAX.as_millis() as u64).contains(&queued.position)
                {
                    break;
                }
                let (rule, engine) = (self.rule.clone(), self.engine.clone());
                self.items.insert(item.clone(), lane);
                self.tasks.spawn(async move {
                    let result = handle(&rule, &engine, &item, &queued).await;
                    (Task::Item(item), result)
                });
            }
        }
        Ok(())
    }
}

/// Handles an item, and records its failure. Returns an error only if other items would fail too.
async fn handle(
    rule: &Arc<RuleHandle>,
    engine: &Engine,
    item: &WorkItem,
    queued: &QueueRow,
) -> Result<(), CopyError> {
    let repo = match rule.rule.is_push {
        true => match Pusher::repo(rule, &item.repo) {
            Ok(repo) => Some(repo),
            Err(error) => return fail(rule, item, queued, &error).await,
        },
        false => Repo::new(rule, &item.repo)?,
    };
    let Some(repo) = repo else { return rule.hand_over(item).await };
    let mut error = CopyError::Stale;
    for _ in 0..STALE_ATTEMPTS {
        match engine.handle(&repo, item, queued).await {
            Ok(()) => return Ok(()),
            Err(CopyError::Stale) if rule.cx.metadata.local().replication_revision()? == rule.revision => {}
            Err(CopyError::Stale) => return Err(CopyError::Stale),
            Err(other) => {
                error = repo.diagnose(other).await;
                break;
            }
        }
    }
    if matches!(error, CopyError::Outage(..) | CopyError::Local(_)) {
        return Err(error);
    }
    fail(rule, item, queued, &error).await
}

/// Marks an item as failed until its next attempt.
async fn fail(
    rule: &RuleHandle,
    item: &WorkItem,
    queued: &QueueRow,
    error: &CopyError,
) -> Result<(), CopyError> {
    let reason = truncate(&error.to_string(), MESSAGE_MAX).into_owned();
    if reason != queued.reason {
        tracing::warn!(rule = rule.rule.name, image = %item, cause = reason, "failed to replicate image");
    }
    let delay_max = if rule.is_secondary() { rule.rule.max_lag.min(RETRY_MAX) } else { RETRY_MAX };
    let delay = backoff::delay(queued.attempts, delay_max);
    rule.commit(RuleStep::Fail {
        item: item.clone(),
        reason,
        retry_at: clock::now() + delay.as_millis() as u64,
    })
    .await
}
