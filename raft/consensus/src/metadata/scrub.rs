//! Operations for the scrub: verifying, comparing and replacing the metadata store. The caller schedules them.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::sync::mpsc;
use trow_raft_state::check;
use trow_raft_types::NodeId;

use super::Metadata;
use super::snapshot::recover::{self, SpaceLimit};
use crate::background::{self, CHECKING_THREAD};

/// The number of bytes read between pauses.
const THROTTLE_BYTES: usize = 64 << 10;
/// Throttling stops when free space, excluding the reserve, falls below this many bytes.
const MIN_FREE_SPACE: u64 = 256 << 20;

impl Metadata {
    /// Reads all rows, verifies manifest digests and recomputes the state hash. Returns a description of the
    /// corruption, if any.
    ///
    /// `pace` throttles the scan and receives the number of bytes read. It is skipped while disk space is low,
    /// because the state file cannot reuse pages during the scan and grows with each checkpoint.
    pub async fn verify_state<F: Future<Output = ()>>(&self, pace: impl Fn(usize) -> F) -> Option<String> {
        let (view, machine) = (self.local(), self.0.machine.clone());
        let (read, mut portions) = mpsc::channel(1);
        let check = move || {
            let mut bytes = 0;
            let mut note = |more| {
                bytes += more;
                // The send fails if the caller has stopped waiting for the result.
                if bytes >= THROTTLE_BYTES
                    && read.blocking_send((bytes, machine.has_free_space(MIN_FREE_SPACE))).is_ok()
                {
                    bytes = 0;
                }
            };
            match catch_unwind(AssertUnwindSafe(|| check::find_corruption(&view, &mut note))) {
                Ok(found) => found.unwrap_or_else(|error| Some(error.to_string())),
                Err(_) => Some("a page of the state file cannot be read".to_owned()),
            }
        };
        let checked = background::run(CHECKING_THREAD, check);
        while let Some((bytes, has_room)) = portions.recv().await {
            if has_room {
                pace(bytes).await;
            }
        }
        match checked.await {
            Ok(damage) => damage,
            // The runtime is shutting down, which does not indicate corruption.
            Err(_) => std::future::pending().await,
        }
    }

    /// Returns how many of this node's snapshots peers have rejected. A corrupt row is one possible cause.
    pub fn snapshot_rejections(&self) -> u64 {
        self.0.machine.meter().rejections.get()
    }

    /// Returns the state hashes at recent log indexes from `from` onwards, including the current applied index.
    pub fn state_hashes(&self, from: u64) -> BTreeMap<u64, u64> {
        self.0.machine.hashes(from)
    }

    /// Replaces the metadata store with a snapshot from `node`, replayed up to the local applied index.
    ///
    /// `installs` is the value of [`Metadata::snapshot_installs`] from before the corruption was detected. A
    /// store installed since then is not replaced.
    ///
    /// # Errors
    /// Returns the reason if the store was not replaced.
    pub async fn fetch_state(&self, node: NodeId, installs: u64) -> Result<(), String> {
        let (machine, log) = (self.0.machine.clone(), self.0.log.clone());
        let applied = self.local().applied().map_err(|error| error.to_string())?;
        let (_, file) =
            recover::fetch(&self.0.settings, &machine, applied, node, SpaceLimit::ReserveForLog).await?;
        // Spawn a task, so that the replacement completes even if the caller is cancelled.
        let replaced = tokio::spawn(async move {
            let replaced = machine.replace(&file.path, &log, installs).await;
            drop(file);
            replaced
        });
        replaced.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}
