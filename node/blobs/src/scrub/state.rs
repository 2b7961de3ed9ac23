//! The metadata scrub, which verifies this node's metadata, compares it with the voters', and resyncs it if it
//! differs from the majority's.
//!
//! Invariants:
//!
//! - The metadata is replaced only if a majority of the voters have intact rows and the same hash at one log
//!   index, and this node has a different hash there or corrupt rows (`decide`).
//! - From that decision until the metadata is correct again, client requests are rejected (`reject`).
//! - No blob is deleted based on metadata that is known to be wrong.

mod compare;
mod decide;
mod reject;
mod report;
mod verify_rows;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use tokio::sync::Mutex;
use tokio::time::sleep;
use trow_api_admin::types::scrub::{MetadataCondition, StateReport};
use trow_cluster::call::PeerCalls;
use trow_raft_consensus::Metadata;
use trow_raft_disk::atomic_file;
use trow_raft_types::NodeId;

use super::progress::Persisted;
use crate::repair::RateLimiter;
use crate::store::{Store, blocking};
use compare::Comparison;
use decide::Decision;

/// The marker file that records that the metadata was resynced.
const RESYNC_MARKER: &str = "state-fetched";
/// The interval at which metadata that is not known to be correct is compared again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// A recheck does not read the rows again if they were verified within this time.
pub(super) const VERIFIED_MAX_AGE: Duration = Duration::from_secs(24 * 3600);
/// The same after a member rejected a snapshot, which it does repeatedly if it lacks free space.
const REJECTED_MAX_AGE: Duration = Duration::from_secs(300);
/// The number of attempts per member in one resync, and the delay between attempts.
const TRIES: usize = 5;
const PAUSE: Duration = Duration::from_secs(1);

/// The metadata scrub of one node. Cheap to clone.
#[derive(Clone)]
pub struct StateScrub {
    metadata: Metadata,
    store: Store,
    comparison: Comparison,
    /// The `scrub.rate` limiter, shared with the blob scrub because peers can trigger a row verification at any
    /// time.
    pub(super) limit: Arc<RateLimiter>,
    dir: PathBuf,
    report: Persisted<StateReport>,
    /// Whether the report requires rejecting clients, cached because every request checks it.
    rejects_clients: Arc<AtomicBool>,
    /// Whether the metadata was resynced. Locked during a check.
    was_resynced: Arc<Mutex<bool>>,
}

impl StateScrub {
    /// Opens the scrub with the results saved in `dir`. That is the Raft directory, so they are deleted together
    /// with the metadata.
    pub fn open(dir: &Path, metadata: Metadata, store: Store, calls: PeerCalls, rate: u64) -> StateScrub {
        let limit = Arc::new(RateLimiter::new(rate));
        let scrub = StateScrub {
            comparison: Comparison::new(metadata.clone(), calls, limit.clone()),
            limit,
            metadata,
            store,
            dir: dir.to_owned(),
            report: Persisted::open(dir),
            rejects_clients: Arc::default(),
            was_resynced: Arc::new(Mutex::new(dir.join(RESYNC_MARKER).exists())),
        };
        scrub.enforce(&scrub.report());
        scrub
    }

    /// Returns the result of the last check.
    pub fn report(&self) -> StateReport {
        self.report.get()
    }

    /// Verifies the Raft log file, and returns a description of any corruption.
    pub(super) async fn check_log(&self) -> Option<String> {
        self.metadata.verify_log().await
    }

    /// Returns the routes that peers use to compare their metadata.
    pub(super) fn peer_router(&self) -> Router {
        self.comparison.router()
    }

    /// Rechecks the metadata while it is not known to be correct, or when a member rejects a snapshot. Transfers
    /// leadership away while the metadata is wrong.
    pub async fn run(self) {
        let check_again = async {
            loop {
                if self.report().verdict != MetadataCondition::Sound {
                    self.check(VERIFIED_MAX_AGE).await;
                }
                sleep(RECHECK_INTERVAL).await;
            }
        };
        let never_lead = async {
            loop {
                self.report.wait_for(StateReport::rejects_clients).await;
                self.metadata.transfer_leadership().await;
                sleep(PAUSE).await;
            }
        };
        // Otherwise, a leader with a corrupt row would block every joining node until the next scrub.
        let check_when_refused = async {
            let mut seen = 0;
            loop {
                let refusals = self.metadata.snapshot_rejections();
                if std::mem::replace(&mut seen, refusals) < refusals {
                    self.check(REJECTED_MAX_AGE).await;
                }
                sleep(PAUSE).await;
            }
        };
        tokio::join!(check_again, never_lead, check_when_refused);
    }

    /// Checks the metadata, and resyncs it if that is necessary and allowed. Rows verified within `max_age` are not
    /// read again.
    pub(super) async fn check(&self, max_age: Duration) -> StateReport {
        let mut was_fetched = self.was_resynced.lock().await;
        let found = self.comparison.compare(max_age).await;
        let report = self.record(report::after(self.report(), &found, *was_fetched)).await;
        let (Decision::Differs { majority, .. }, false) = (&found.decision, *was_fetched) else {
            return report;
        };
        if let Err(cause) = self.resync(majority, found.installs).await {
            tracing::error!(cause, "failed to resync metadata, will retry");
            return report;
        }
        *was_fetched = true;
        let dir = self.dir.clone();
        if let Err(error) = blocking(move || atomic_file::write(&dir, RESYNC_MARKER, b"")).await {
            tracing::warn!(cause = %error, "failed to record metadata resync");
        }
        let now = self
            .record(report::after(
                StateReport::default(),
                &self.comparison.compare(VERIFIED_MAX_AGE).await,
                true,
            ))
            .await;
        if now.problem().is_some() {
            now
        } else {
            StateReport { verdict: MetadataCondition::Replaced, damaged: false, ..report }
        }
    }

    /// Replaces the metadata with a snapshot from a member of `majority`.
    async fn resync(&self, majority: &[NodeId], installs: u64) -> Result<(), String> {
        let mut why = "no other voter accepted the leadership".to_owned();
        for node in majority.repeat(TRIES) {
            if *self.metadata.snapshot_installs().borrow() != installs {
                return Err("the leader sent a snapshot in the meantime".to_owned());
            }
            // A leader waits for `run` to transfer its leadership.
            if !self.metadata.is_leader() {
                match self.metadata.fetch_state(node, installs).await {
                    Ok(()) => {
                        tracing::warn!(from = %node, "replaced corrupt metadata with a snapshot from a peer");
                        return Ok(());
                    }
                    Err(error) => why = format!("{node}: {error}"),
                }
            }
            sleep(PAUSE).await;
        }
        Err(why)
    }

    async fn record(&self, report: StateReport) -> StateReport {
        let before = self.report();
        self.enforce(&report);
        self.report.update(|noted| *noted = report.clone());
        if (before.verdict, before.damaged) != (report.verdict, report.damaged) {
            if let Some((what, remedy)) = report.problem() {
                tracing::error!("this node {what}; to do: {remedy}");
            }
            self.report.save().await;
        }
        report
    }

    fn enforce(&self, report: &StateReport) {
        self.rejects_clients.store(report.rejects_clients(), Ordering::Relaxed);
        self.store.suspend_deletions(report.damaged || report.rejects_clients());
    }
}
