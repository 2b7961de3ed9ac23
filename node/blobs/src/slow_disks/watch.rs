//! Keeps the table of slow disks up to date, and transfers leadership away while this node's disk is slow.
//!
//! Latency is measured on regular log writes, so an idle cluster writes nothing for it. Members write extra only
//! while a disk is suspect, because latencies from different times are not comparable.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;
use trow_cluster::peers::Peers;
use trow_raft_consensus::Metadata;

use super::detector::SlowDiskDetector;
use super::{CHECK_INTERVAL, SlowDisks};
use crate::candidates::HEALTHY_WITHIN;
use crate::store::Store;

/// An unfinished write counts once it has taken this long.
const OVERDUE: Duration = Duration::from_millis(250);
/// The maximum interval between log writes while a disk is suspect.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after an attempted leadership transfer. Writes are blocked during each attempt.
const TRANSFER_COOLDOWN: Duration = Duration::from_secs(15);

/// Monitors the members' disks for one node.
pub struct DiskWatch {
    /// The table to update.
    pub disks: SlowDisks,
    /// The metadata handle, whose log writes are timed.
    pub metadata: Metadata,
    /// This node's blobs.
    pub store: Store,
    /// The other members.
    pub peers: Peers,
}

impl DiskWatch {
    /// Runs the monitor. Never returns.
    pub async fn run(self) {
        // Catch-up writes after startup are not comparable, because the other members do not make them.
        while !self.metadata.is_caught_up() {
            sleep(CHECK_INTERVAL).await;
        }
        tokio::join!(self.evaluate(), self.refresh_latencies(), self.shed_leadership());
    }

    async fn evaluate(&self) {
        let (me, log, mut judge) =
            (self.metadata.id(), self.metadata.log_write_times(), SlowDiskDetector::default());
        loop {
            let waiting = Some(log.longest_in_progress()).filter(|waiting| *waiting >= OVERDUE);
            let others = self.peers.disk_speeds(HEALTHY_WITHIN);
            let theirs: Vec<_> = others.values().copied().collect();
            let mine = judge.observe(log.median().max(waiting.unwrap_or_default()), &theirs);
            match (self.disks.is_slow(me), mine.slow) {
                (false, true) => tracing::warn!(
                    write_ms = mine.write_us / 1000,
                    "disk is slow, redirecting uploads to other nodes"
                ),
                (true, false) => {
                    tracing::info!("disk is no longer slow")
                }
                _ => {}
            }
            let said = others.into_iter().filter_map(|(node, speed)| Some((node, speed?)));
            self.disks.set(said.chain([(me, mine)]).collect::<BTreeMap<_, _>>());
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn refresh_latencies(&self) {
        let log = self.metadata.log_write_times();
        loop {
            let all = self.disks.0.load_full();
            // A push that waits for this disk adds nothing to the log.
            let blob_waits =
                all.len() > 2 && self.store.write_times().longest_in_progress() >= CHECK_INTERVAL;
            if (blob_waits || all.values().any(|speed| speed.behind)) && log.is_idle_for(PROBE_INTERVAL) {
                self.metadata.touch_log().await;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn shed_leadership(&self) {
        let me = self.metadata.id();
        loop {
            if self.disks.is_slow(me) && self.metadata.leadership().leader == Some(me) {
                tracing::info!("transferring leadership because the disk is slow");
                self.metadata.transfer_leadership().await;
                sleep(TRANSFER_COOLDOWN).await;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}
