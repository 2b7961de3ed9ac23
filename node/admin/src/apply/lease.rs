//! Lets only one run change the cluster at a time. Two interleaved runs could grant what neither declares.
//!
//! A run takes the lease by compare-and-set against the view that it planned from, and stops if another run has taken
//! it since. Clocks therefore only decide how long a run waits for one that has failed.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use trow_api_oci::records::{Record, UnknownFields};
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Outcome, RecordClass, RecordKind, RecordName, Rejection, clock};

use crate::error::AdminError;
use crate::metadata::{READ_BEFORE_WRITE_TIMEOUT, accepted};

/// How long a lease that is not renewed keeps other runs waiting.
const DURATION: Duration = Duration::from_secs(10);
/// How long a run waits for the lease.
const WAIT_MAX: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The key is empty. The record is never removed, so that its revision identifies the last run.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct LeaseRecord {
    /// The time of the last renewal, or 0 if the run has ended.
    renewed_at: u64,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for LeaseRecord {
    const KIND: RecordKind =
        RecordKind { name: RecordName::ApplyLease, class: RecordClass::ClusterLocal, limit: 1 };
}

/// A run's knowledge of the lease.
#[derive(Default)]
pub(super) struct Lease {
    revision: u64,
    renewed: Option<Instant>,
}

/// The error if another run has the lease.
pub(super) fn busy() -> AdminError {
    AdminError::Unavailable("another declaration is being applied at the same time: try again".to_owned())
}

impl Lease {
    /// Returns a current view in which no run is active.
    pub(super) async fn wait(metadata: &Metadata) -> Result<(View, Lease), AdminError> {
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            let view = metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?;
            let stored = LeaseRecord::get(&view, "")?.unwrap_or_default();
            if u128::from(clock::now().abs_diff(stored.value.renewed_at)) > DURATION.as_millis() {
                return Ok((view, Lease { revision: stored.revision, renewed: None }));
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(busy())
    }

    /// Takes or keeps the lease. Returns false if another run has taken it.
    pub(super) async fn hold(&mut self, metadata: &Metadata) -> Result<bool, AdminError> {
        if self.renewed.is_some_and(|at| at.elapsed() < DURATION / 4) {
            return Ok(LeaseRecord::get(&metadata.local(), "")?.is_none_or(|it| it.revision <= self.revision));
        }
        self.renewed = Some(Instant::now());
        self.write(metadata, clock::now()).await
    }

    /// Lets the next run start without waiting. After a failure, the lease expires instead.
    pub(super) async fn release(&mut self, metadata: &Metadata) {
        let _ = self.write(metadata, 0).await;
    }

    async fn write(&mut self, metadata: &Metadata, renewed_at: u64) -> Result<bool, AdminError> {
        let changes = vec![LeaseRecord { renewed_at, ..LeaseRecord::default() }.put("", self.revision)];
        let applied = metadata.propose(SYSTEM, Command::ChangeRecords { changes, audit: None }).await?;
        if matches!(applied.outcome, Outcome::Rejected(Rejection::RevisionDiffers { .. })) {
            return Ok(false);
        }
        self.revision = accepted(applied)?.index;
        Ok(true)
    }
}
