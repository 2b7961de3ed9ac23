//! What the scrub needs of the state: to check it, to compare it, and to fetch it anew. When to do so is not decided here.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::sync::mpsc;
use trow_raft_state::check;
use trow_raft_types::NodeId;

use super::Metadata;
use super::snapshot::recover::{self, Room};
use crate::background;

/// The name of the thread that checks the state. The database panics on some damaged pages; on this thread that is a
/// finding, and need not end the process.
pub const CHECKING_THREAD: &str = "check-state";
/// The reading pauses after so many bytes.
const PORTION: usize = 64 << 10;
/// With fewer bytes free, besides the reserve, it does not pause.
const ROOM: u64 = 256 << 20;

impl Metadata {
    /// Reads all rows, checks manifests by their digests, and computes the state hash anew. Returns what is wrong, if
    /// anything is.
    ///
    /// `pace` is given the number of bytes that were read, and is waited for. But not while the disk is short of room:
    /// during the reading the state's file cannot reuse its pages, and grows with each checkpoint.
    pub async fn state_damage<F: Future<Output = ()>>(&self, pace: impl Fn(usize) -> F) -> Option<String> {
        let (view, machine) = (self.local(), self.0.machine.clone());
        let (read, mut portions) = mpsc::channel(1);
        let check = move || {
            let mut bytes = 0;
            let mut note = |more| {
                bytes += more;
                // It fails when nobody waits for the result any more.
                if bytes >= PORTION && read.blocking_send((bytes, machine.has_room(ROOM))).is_ok() {
                    bytes = 0;
                }
            };
            match catch_unwind(AssertUnwindSafe(|| check::damage(&view, &mut note))) {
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
            // The runtime ends, which says nothing about the state.
            Err(_) => std::future::pending().await,
        }
    }

    /// How often a member has refused the state that this node sent it. A damaged row is one of the reasons.
    pub fn refusals_of_state(&self) -> u64 {
        self.0.machine.meter().refusals.get()
    }

    /// The state hashes at recent log indexes, for `from` and later. The index that is applied now is among them.
    pub fn state_hashes(&self, from: u64) -> BTreeMap<u64, u64> {
        self.0.machine.hashes(from)
    }

    /// Replaces the state by that of `node`, brought up to the same entry. `installs` is what [`Metadata::installed`]
    /// counted before the state was found wrong: no later one is replaced.
    ///
    /// # Errors
    /// Why the state is still the same.
    pub async fn fetch_state(&self, node: NodeId, installs: u64) -> Result<(), String> {
        let (machine, log) = (self.0.machine.clone(), self.0.log.clone());
        let applied = self.local().applied().map_err(|error| error.to_string())?;
        let (_, file) = recover::fetch(&self.0.settings, &machine, applied, node, Room::SpareTheLog).await?;
        // In a task, which goes on to its end if the caller goes away.
        let replaced = tokio::spawn(async move {
            let replaced = machine.replace(&file.path, &log, installs).await;
            drop(file);
            replaced
        });
        replaced.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}
