//! Tracks the active image policy and its staleness.
//!
//! For each review, the node confirms with a quorum that its metadata is current. If that fails, it uses its stored
//! policy, because the other nodes may need a Pod to start. `webhook.max_staleness` can limit that.
//!
//! - Staleness is measured from when the last confirmed request was sent, on a monotonic clock that keeps
//!   running during system suspend. It is checked again after the decision is made.
//! - After a process pause, the node has [`AFTER_PAUSE_WAIT`] to reach a quorum again.
//! - Leader heartbeats do not count as confirmation, because a leader that lost its quorum still sends them.

#[cfg(test)]
mod tests;

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use trow_api_policy::image_policy::Policy;
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::MemberState;

use crate::pause::{BootInstant, PauseDetector};

/// How long a review waits for a quorum.
const CONFIRM_WAIT: Duration = Duration::from_millis(200);
/// How long a review waits for a quorum after a process pause. The longer wait is worthwhile because peers may
/// have closed their connections and changed the policy during the pause. It is longer than an election and
/// shorter than the API server's timeout.
const AFTER_PAUSE_WAIT: Duration = Duration::from_secs(3);
/// Maximum and minimum interval between background quorum confirmations.
const IDLE_INTERVALS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_millis(500));
/// Timeout of a background confirmation. No review waits for it.
const IDLE_CONFIRM_WAIT: Duration = Duration::from_secs(1);

/// A node's view of the current image policy.
pub(super) struct CurrentPolicy {
    metadata: Metadata,
    max_staleness: Option<Duration>,
    pauses: Arc<PauseDetector>,
    /// How long after a pause a review waits for a quorum.
    after_pause_wait: Duration,
    /// When this node sent the last request that a quorum confirmed.
    confirmed: Mutex<Option<BootInstant>>,
    parsed: tokio::sync::Mutex<Option<ParsedPolicy>>,
}

/// A cached result of parsing a policy.
#[derive(Clone)]
struct ParsedPolicy {
    revision: u64,
    /// Number of times the metadata store had been replaced when the policy was parsed. A previous store may have
    /// contained a corrupt policy with the same revision.
    installs: u64,
    policy: Result<Arc<Policy>, String>,
}

/// The policy against which a review is evaluated.
#[derive(Clone)]
pub(super) struct ActivePolicy {
    pub(super) policy: Arc<Policy>,
    /// The policy revision, or `None` if no policy has been set.
    pub(super) revision: Option<u64>,
    /// The policy's age, or `None` if a quorum confirmed it.
    pub(super) stale: Option<Staleness>,
}

/// The time since a quorum confirmed the policy, or `None` if none has since this node started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Staleness(pub(super) Option<Duration>);

/// The active policy at a point in time.
pub(super) struct PolicySnapshot {
    pub(super) active: ActivePolicy,
    /// Without a quorum, the policies in the log that may or may not have taken effect, oldest first.
    unapplied: Vec<ActivePolicy>,
    /// Why the policy must not be enforced, if it exceeds `webhook.max_staleness`.
    pub(super) expired: Option<String>,
    /// Whether the node lacks a quorum, and has not just been slow to hear from it.
    pub(super) lacks_quorum: bool,
    requested_at: BootInstant,
}

impl PolicySnapshot {
    /// Returns each policy that may be the last one that this node has received, oldest first.
    pub(super) fn possible(&self) -> impl Iterator<Item = &ActivePolicy> {
        std::iter::once(&self.active).chain(&self.unapplied)
    }
}

/// An error that prevents a review from being evaluated.
#[derive(Debug)]
pub(super) enum PolicyError {
    /// The node has no quorum, and has never had the cluster's metadata.
    NoState,
    /// The stored policy is unusable. The message tells users and administrators why, and how to recover.
    Unusable(String),
    /// Reading the metadata store failed.
    State(StateError),
}

impl From<StateError> for PolicyError {
    fn from(cause: StateError) -> PolicyError {
        PolicyError::State(cause)
    }
}

/// Recovery advice for when all Pods are denied.
const RECOVERY_ADVICE: &str = "restore a majority of the Trow nodes. If this blocks Pods that Trow depends on, exempt \
    their namespace in the webhook's namespaceSelector, or delete the webhook configuration (kubectl delete \
    validatingwebhookconfiguration <name>) and recreate it afterwards (`helm upgrade` does so for the chart)";

impl CurrentPolicy {
    /// Creates the tracker and spawns a task that periodically confirms with a quorum until the tracker is dropped.
    /// Requires a Tokio runtime.
    pub(super) fn new(metadata: Metadata, max_staleness: Option<Duration>) -> Arc<CurrentPolicy> {
        let current =
            Arc::new(CurrentPolicy::with_pause_detector(PauseDetector::new(), metadata, max_staleness));
        tokio::spawn(confirm_periodically(
            Arc::downgrade(&current),
            max_staleness
                .map_or(IDLE_INTERVALS.0, |limit| (limit / 10).clamp(IDLE_INTERVALS.1, IDLE_INTERVALS.0)),
        ));
        current
    }

    fn with_pause_detector(
        pauses: Arc<PauseDetector>,
        metadata: Metadata,
        max_staleness: Option<Duration>,
    ) -> CurrentPolicy {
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

    /// Returns the active policy. Waits [`CONFIRM_WAIT`] for a quorum. Immediately after a process pause it waits
    /// longer, up to `until`.
    pub(super) async fn snapshot(&self, until: Instant) -> Result<PolicySnapshot, PolicyError> {
        let mut asked_at = self.pauses.now();
        let mut confirmed = self.confirm(self.confirm_wait(until)).await;
        // A process pause during the wait may have caused the response to be missed, so retry.
        if !confirmed && self.pauses.paused_since(asked_at) {
            asked_at = self.pauses.now();
            confirmed = self.confirm(self.confirm_wait(until)).await;
        }
        let stale = (!confirmed).then(|| self.staleness());
        let mut unapplied = Vec::new();
        if !confirmed {
            // A joining node's store may lack the policy.
            let member = self.metadata.local().member(self.metadata.id())?;
            member.filter(|it| it.state != MemberState::Joining).ok_or(PolicyError::NoState)?;
            // Read the log first, so that a policy that is applied meanwhile is not missed. If the log is too long to
            // search, the applied policy is still better than an outage.
            for (index, document) in self.metadata.unapplied_policies().await.unwrap_or_default() {
                // It is not cached, because another entry may replace it under the same index.
                let policy = parse(document).await.map_err(|why| unparsable(index, &why))?;
                unapplied.push(ActivePolicy { policy, revision: Some(index), stale });
            }
        }
        let revision = self.revision()?;
        let policy = match revision {
            Some(revision) => self.parsed(revision).await?,
            None => Arc::new(Policy::allow_all()),
        };
        let is_brief = |Staleness(age)| {
            self.metadata.leadership().quorum && age.is_some_and(|age| age < 2 * IDLE_INTERVALS.0)
        };
        Ok(PolicySnapshot {
            active: ActivePolicy { policy, revision, stale },
            unapplied,
            expired: stale.and_then(|stale| self.expiry(stale)),
            lacks_quorum: stale.is_some_and(|stale| !is_brief(stale)),
            requested_at: asked_at,
        })
    }

    /// Returns whether `snapshot` still holds. It does not if the policy has changed or expired, or if the process was
    /// paused in the meantime, because it may have missed a change.
    pub(super) fn is_still_current(&self, snapshot: &PolicySnapshot) -> Result<bool, PolicyError> {
        let may_expire = snapshot.active.stale.is_some() && snapshot.expired.is_none();
        if self.pauses.paused_since(snapshot.requested_at)
            || may_expire && self.expiry(self.staleness()).is_some()
        {
            return Ok(false);
        }
        Ok(self.revision()? == snapshot.active.revision)
    }

    fn revision(&self) -> Result<Option<u64>, PolicyError> {
        self.metadata.local().policy_revision().map_err(PolicyError::State)
    }

    /// Returns how long a review should currently wait for a quorum.
    fn confirm_wait(&self, until: Instant) -> Duration {
        let left = self.pauses.since_pause().map(|ago| self.after_pause_wait.saturating_sub(ago));
        left.unwrap_or_default().min(until.saturating_duration_since(Instant::now())).max(CONFIRM_WAIT)
    }

    async fn confirm(&self, wait: Duration) -> bool {
        // Read the clock first: the confirmation only covers changes made before the request was sent.
        let asked = self.pauses.now();
        let confirmed = self.metadata.confirm(wait).await.is_ok();
        if confirmed {
            let mut last = self.confirmed.lock();
            *last = (*last).max(Some(asked));
        }
        confirmed
    }

    fn staleness(&self) -> Staleness {
        let last = *self.confirmed.lock();
        Staleness(last.map(|last| self.pauses.now().since(last)))
    }

    /// Returns a message if the staleness is not known to be within `webhook.max_staleness`.
    fn expiry(&self, Staleness(age): Staleness) -> Option<String> {
        let limit = self.max_staleness?;
        let period = match age {
            Some(age) if age < limit => return None,
            Some(age) => format!("for {} s, longer than webhook.max_staleness", age.as_secs()),
            None => "since it started, and webhook.max_staleness is set".to_owned(),
        };
        Some(format!(
            "this Trow node has had no quorum {period}, so its policy may be stale: {RECOVERY_ADVICE}"
        ))
    }

    /// Returns the current policy, which is parsed once per revision.
    async fn parsed(&self, revision: u64) -> Result<Arc<Policy>, PolicyError> {
        let mut parsed = self.parsed.lock().await;
        let installs = *self.metadata.snapshot_installs().borrow();
        let kept = parsed.as_ref().filter(|kept| kept.revision == revision && kept.installs == installs);
        let kept = match kept {
            Some(kept) => kept.clone(),
            None => {
                let fresh = self.parse_current(installs).await?;
                parsed.insert(fresh).clone()
            }
        };
        kept.policy.map_err(|why| unparsable(kept.revision, &why))
    }

    async fn parse_current(&self, installs: u64) -> Result<ParsedPolicy, PolicyError> {
        let row = self.metadata.local().policy().map_err(PolicyError::State)?;
        let Some(row) = row else {
            // A policy can be replaced but not removed.
            return Err(PolicyError::Unusable(
                "the policy is missing from this node's metadata store".to_owned(),
            ));
        };
        Ok(ParsedPolicy { revision: row.revision, installs, policy: parse(row.document).await })
    }
}

fn unparsable(revision: u64, why: &str) -> PolicyError {
    PolicyError::Unusable(format!(
        "failed to parse policy revision {revision} ({why}): upgrade this node if a newer version set the policy, or \
         set one that `trow policy test` accepts"
    ))
}

async fn parse(document: Bytes) -> Result<Arc<Policy>, String> {
    // Parsing a large policy would block a runtime worker thread for too long.
    let policy = tokio::task::spawn_blocking(move || {
        let text = std::str::from_utf8(&document).map_err(|_| "not valid UTF-8".to_owned())?;
        Policy::parse(text).map(Arc::new).map_err(|errors| match errors.first() {
            Some(first) => first.to_string(),
            None => "unknown error".to_owned(),
        })
    });
    policy.await.unwrap_or_else(|cause| Err(cause.to_string()))
}

/// Periodically confirms with a quorum, so that an idle node has a recent confirmation if the quorum is lost.
async fn confirm_periodically(current: Weak<CurrentPolicy>, every: Duration) {
    while let Some(alive) = current.upgrade() {
        let is_confirmed = alive.confirm(IDLE_CONFIRM_WAIT).await;
        drop(alive);
        // Retry quickly after a failure. A new cluster starts without a quorum, and until the first confirmation a
        // single slow response exceeds `webhook.max_staleness`.
        tokio::time::sleep(if is_confirmed { every } else { IDLE_INTERVALS.1 }).await;
    }
}
