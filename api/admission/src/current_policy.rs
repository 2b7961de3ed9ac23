//! The policy that is in force now, and whether this node may still rely on it.
//!
//! For each review a quorum is asked whether this node's metadata is up to date. Without an answer the node goes by the
//! policy it has, as long as the last confirmation is younger than `webhook.max_staleness`; after that it denies
//! everything and says what to do.
//!
//! - The age counts from when the last confirmed question was asked, by a clock that nobody sets and that goes on while
//!   the machine sleeps. It is checked again when the decision has been made.
//! - After a pause of this process it gets [`AFTER_PAUSE_WAIT`] to find the quorum again.
//! - Heartbeats of the leader do not count as confirmation, since a leader without a quorum sends them too.

#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use trow_api_policy::image_policy::Policy;
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;

use super::pause::{Moment, PauseDetector};

/// How long a review waits for a quorum.
const CONFIRM_WAIT: Duration = Duration::from_millis(200);
/// How long a review waits for a quorum after this process was paused. Other nodes may have closed their
/// connections and changed the policy meanwhile, so it is worth waiting. This is longer than an election and
/// shorter than the API server's timeout.
const AFTER_PAUSE_WAIT: Duration = Duration::from_secs(3);
/// How often a node without reviews asks for a confirmation: the longest and the shortest interval.
const IDLE_INTERVALS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_millis(500));
/// How long it waits for the answer; no review depends on it.
const IDLE_CONFIRM_WAIT: Duration = Duration::from_secs(1);

/// The current policy of one node.
pub(super) struct CurrentPolicy {
    metadata: Metadata,
    max_staleness: Duration,
    pauses: Arc<PauseDetector>,
    /// How long after a pause a review waits for a quorum.
    after_pause_wait: Duration,
    /// When this node sent the last request that a quorum confirmed.
    confirmed: Mutex<Option<Moment>>,
    parsed: tokio::sync::Mutex<Option<Parsed>>,
}

/// A parsed policy, or why it cannot be parsed.
#[derive(Clone)]
struct Parsed {
    revision: u64,
    /// How often the state had been replaced when this was parsed. An earlier state may have had a damaged
    /// policy with the same revision.
    installs: u64,
    policy: Result<Arc<Policy>, String>,
}

/// The policy that a review is judged by.
#[derive(Clone)]
pub(super) struct PolicyInForce {
    pub(super) policy: Arc<Policy>,
    /// None before a policy is set.
    pub(super) revision: Option<u64>,
    /// If no quorum confirmed it: how old it may be.
    pub(super) stale: Option<Duration>,
}

/// The policy in force at one moment.
pub(super) struct PolicySnapshot {
    pub(super) in_force: PolicyInForce,
    asked_at: Moment,
}

/// Why a review cannot be judged.
#[derive(Debug)]
pub(super) enum NoPolicy {
    /// The reason and what to do, for users and administrators.
    Because(String),
    /// The metadata cannot be read.
    State(StateError),
}

/// What to do when all Pods are denied.
const WHAT_TO_DO: &str = "restore a majority of the Trow nodes. If this blocks Pods that Trow depends on, exempt \
    their namespace in the webhook's namespaceSelector, or delete the webhook configuration (kubectl delete \
    validatingwebhookconfiguration <name>) and recreate it afterwards (`helm upgrade` does so for the chart)";

impl CurrentPolicy {
    /// Also asks the quorum regularly for as long as the value lives. Needs a Tokio runtime.
    pub(super) fn new(metadata: Metadata, max_staleness: Duration) -> Arc<CurrentPolicy> {
        let current = Arc::new(CurrentPolicy::with(PauseDetector::new(), metadata, max_staleness));
        tokio::spawn(confirm_regularly(
            Arc::downgrade(&current),
            (max_staleness / 10).clamp(IDLE_INTERVALS.1, IDLE_INTERVALS.0),
        ));
        current
    }

    fn with(pauses: Arc<PauseDetector>, metadata: Metadata, max_staleness: Duration) -> CurrentPolicy {
        let (confirmed, parsed) = (Mutex::new(None), tokio::sync::Mutex::new(None));
        CurrentPolicy {
            metadata,
            max_staleness,
            pauses,
            after_pause_wait: AFTER_PAUSE_WAIT,
            confirmed,
            parsed,
        }
    }

    /// The policy that is in force now. Waits [`CONFIRM_WAIT`] for a quorum; right after a pause of this process longer,
    /// until `until` at most.
    pub(super) async fn snapshot(&self, until: Instant) -> Result<PolicySnapshot, NoPolicy> {
        let mut asked_at = self.pauses.now();
        let mut confirmed = self.confirm(self.confirm_wait(until)).await;
        // If the process was paused while it waited, it may have missed the answer. Ask again.
        if !confirmed && self.pauses.paused_since(asked_at) {
            asked_at = self.pauses.now();
            confirmed = self.confirm(self.confirm_wait(until)).await;
        }
        let stale = if confirmed { None } else { Some(self.staleness()?) };
        let Some(revision) = self.revision()? else {
            let in_force = PolicyInForce { policy: Arc::new(Policy::allow_all()), revision: None, stale };
            return Ok(PolicySnapshot { in_force, asked_at });
        };
        let policy = self.parsed(revision).await?;
        Ok(PolicySnapshot { in_force: PolicyInForce { policy, revision: Some(revision), stale }, asked_at })
    }

    /// Whether the policy is still the same once the images have been judged by it. Also false if this process stood
    /// still meanwhile, since it could have missed a change.
    ///
    /// # Errors
    /// No quorum confirmed the policy, and it has become too old.
    pub(super) fn is_still_current(&self, snapshot: &PolicySnapshot) -> Result<bool, NoPolicy> {
        if self.pauses.paused_since(snapshot.asked_at) {
            return Ok(false);
        }
        if snapshot.in_force.stale.is_some() {
            self.staleness()?;
        }
        Ok(self.revision()? == snapshot.in_force.revision)
    }

    fn revision(&self) -> Result<Option<u64>, NoPolicy> {
        self.metadata.local().policy_revision().map_err(NoPolicy::State)
    }

    /// How long a review waits for a quorum now.
    fn confirm_wait(&self, until: Instant) -> Duration {
        let left = self.pauses.since_pause().map(|ago| self.after_pause_wait.saturating_sub(ago));
        left.unwrap_or_default().min(until.saturating_duration_since(Instant::now())).max(CONFIRM_WAIT)
    }

    async fn confirm(&self, wait: Duration) -> bool {
        // Take the time first: the answer only vouches for what happened before the request.
        let asked = self.pauses.now();
        let confirmed = self.metadata.confirm(wait).await.is_ok();
        if confirmed {
            let mut last = self.confirmed.lock().unwrap_or_else(PoisonError::into_inner);
            *last = (*last).max(Some(asked));
        }
        confirmed
    }

    /// How old this node's policy may be, if that is still acceptable.
    fn staleness(&self) -> Result<Duration, NoPolicy> {
        let last = *self.confirmed.lock().unwrap_or_else(PoisonError::into_inner);
        match last.map(|last| self.pauses.now().since(last)) {
            Some(age) if age < self.max_staleness => Ok(age),
            Some(age) => Err(NoPolicy::Because(format!(
                "this Trow node has had no quorum for {} s, longer than webhook.max_staleness, so its policy may be \
                 stale: {WHAT_TO_DO}",
                age.as_secs()
            ))),
            None => Err(NoPolicy::Because(format!(
                "this Trow node has had no quorum since it started, so its policy may be stale: {WHAT_TO_DO}"
            ))),
        }
    }

    /// The current policy, parsed once for each revision.
    async fn parsed(&self, revision: u64) -> Result<Arc<Policy>, NoPolicy> {
        let mut parsed = self.parsed.lock().await;
        let installs = *self.metadata.installed().borrow();
        let kept = parsed.as_ref().filter(|kept| kept.revision == revision && kept.installs == installs);
        let kept = match kept {
            Some(kept) => kept.clone(),
            None => {
                let fresh = self.parse_current(installs).await?;
                parsed.insert(fresh).clone()
            }
        };
        kept.policy.map_err(|why| {
            NoPolicy::Because(format!(
                "failed to parse policy revision {} ({why}): upgrade this node if a newer version set the policy, \
                 or set one that `trow policy test` accepts",
                kept.revision
            ))
        })
    }

    async fn parse_current(&self, installs: u64) -> Result<Parsed, NoPolicy> {
        let row = self.metadata.local().policy().map_err(NoPolicy::State)?;
        let Some(row) = row else {
            // A policy can be replaced but not removed.
            return Err(NoPolicy::Because(
                "the policy is missing from this node's metadata store".to_owned(),
            ));
        };
        // Parsing a large policy takes too long for a thread that serves requests.
        let policy = tokio::task::spawn_blocking(move || {
            let text = std::str::from_utf8(&row.document).map_err(|_| "not valid UTF-8".to_owned())?;
            Policy::parse(text).map(Arc::new).map_err(|errors| match errors.first() {
                Some(first) => first.to_string(),
                None => "unknown error".to_owned(),
            })
        });
        let policy = policy.await.unwrap_or_else(|cause| Err(cause.to_string()));
        Ok(Parsed { revision: row.revision, installs, policy })
    }
}

/// Asks the quorum regularly, so that an idle node has a recent confirmation if the quorum is lost.
async fn confirm_regularly(current: Weak<CurrentPolicy>, every: Duration) {
    while let Some(alive) = current.upgrade() {
        let is_confirmed = alive.confirm(IDLE_CONFIRM_WAIT).await;
        drop(alive);
        // A new cluster has no quorum at first, and until one confirms, a single slow answer denies a Pod.
        tokio::time::sleep(if is_confirmed { every } else { IDLE_INTERVALS.1 }).await;
    }
}
