//! Injects one fault, checks whether it is still active, and removes it.
//!
//! **Invariant:** only an observation that the fault alone can explain counts as evidence.

mod damage;
mod disk;
mod log;
mod member;
mod network;
mod process;
mod read_errors;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use rand::rngs::StdRng;
use rustix::process::Pid;
use serde_json::Value;

use super::Class;
use super::testbed::Testbed;
use crate::clock;
use crate::content::Content;
use crate::strace::Strace;
pub(super) use damage::differs;

/// The time within which a fault must take effect.
const EFFECT: Duration = Duration::from_secs(45);

/// A fault that is about to be injected.
#[derive(Debug)]
pub(super) struct PlannedFault<'a> {
    pub testbed: &'a mut Testbed,
    pub rng: &'a mut StdRng,
    pub node: usize,
    /// The nodes that might no longer be members after the round.
    pub doomed: &'a [usize],
    /// How many faults of this class took effect before. A class with variants takes them in turn.
    pub nth: u64,
}

/// An injected fault.
#[derive(Debug)]
pub(super) struct Fault {
    pub class: Class,
    pub node: usize,
    /// The evidence that it took effect. For a membership change, it is available only once the cluster has settled.
    pub evidence: Option<String>,
    hold: Hold,
}

/// The ongoing effect of a fault.
#[derive(Debug)]
enum Hold {
    /// These nodes are dead.
    Dead(Vec<usize>),
    Paused,
    /// These links are cut.
    Cut(Vec<(usize, usize)>),
    /// These links are slow.
    Slow(Vec<(usize, usize)>),
    /// The disk is out of space or inodes.
    Filled,
    /// The syncs of this process are slow, or its reads fail.
    Traced(Pid, Strace),
    /// The clock is shifted.
    Clock,
    /// This file differs from this content until a read detects the corruption.
    Rotten(PathBuf, Content),
    /// The metadata store is corrupt until the node fetches it again.
    WrongState,
    /// The log is corrupt. A node that still runs is restarted in the end, so that no later round finds the corruption.
    CorruptLog {
        crashes: bool,
    },
    /// The node has started and is not ready yet.
    Starting,
    Draining,
    /// The member was removed, and its partitions are moving. Its node may restart with its old data.
    Removed {
        comes_back: bool,
    },
}

type Struck = (Hold, Option<String>);

impl PlannedFault<'_> {
    /// Injects a fault of this class.
    ///
    /// # Errors
    /// The fault has no effect.
    pub(super) async fn with(mut self, class: Class) -> Result<Fault> {
        let (hold, evidence) = match class {
            Class::Kill => self.kill(),
            Class::Pause => self.pause().await,
            Class::PowerOne => self.cut_power(vec![self.node]),
            Class::PowerAll => self.cut_all_power(),
            Class::ClockMoved => self.move_clock().await,
            Class::CutOneWay | Class::CutBothWays | Class::SlowLink => self.hinder(class).await,
            Class::DiskFull | Class::NoInodes | Class::ZeroFreeSpace => {
                let filled = match class {
                    Class::ZeroFreeSpace => self.fill_completely().await,
                    _ => self.fill(class).await,
                };
                // After a failure there is no fault to remove, and the full disk would keep the cluster from settling.
                filled.or_else(|error| disk::free_space(self.testbed, self.node).and(Err(error)))
            }
            Class::ReadErrors => self.fail_reads().await,
            Class::ReadOnly => self.turn_read_only().await,
            Class::SlowDisk => self.slow_syncs().await,
            Class::FsyncError => self.fail_syncs().await,
            Class::DamagedBlob => self.damage_blobs().await,
            Class::LogBitFlip => self.flip_log_bits().await,
            Class::DamagedState => self.damage_state().await,
            Class::EmptiedDisk | Class::Join => self.start_empty(),
            Class::Drain => self.drain().await,
            Class::Remove => self.remove().await,
            Class::Upgrade => self.upgrade(),
            Class::Recovery | Class::MistakenRecovery => bail!("a recovery is a round of its own"),
        }?;
        Ok(Fault { class, node: self.node, evidence, hold })
    }
}

impl Fault {
    /// Returns a fault that is already over and needs no removal.
    pub(super) fn completed(class: Class, node: usize, evidence: String) -> Fault {
        Fault { class, node, evidence: Some(evidence), hold: Hold::Dead(Vec::new()) }
    }

    /// Whether the fault is still active. It must not have been removed yet.
    pub(super) async fn is_in_force(&self, testbed: &mut Testbed) -> bool {
        let node = self.node;
        match &self.hold {
            Hold::Dead(_) | Hold::Paused | Hold::Cut(_) | Hold::Slow(_) | Hold::Clock => true,
            Hold::CorruptLog { .. } => true,
            Hold::Filled => disk::is_exhausted(testbed.node(node)),
            Hold::Traced(pid, _) => testbed.runs(node) && testbed.node(node).pid() == Some(*pid),
            Hold::Rotten(file, right) => differs(file, *right),
            Hold::WrongState => !damage::fetched(testbed.node(node)).exists(),
            Hold::Starting => !testbed.is_ready(node).await,
            Hold::Draining => testbed.runs(node),
            Hold::Removed { .. } => member::partitions_move(testbed).await,
        }
    }

    /// Removes the fault, and returns whether the harness had anything to undo.
    pub(super) fn lift(&mut self, testbed: &mut Testbed) -> Result<bool> {
        let node = self.node;
        match std::mem::replace(&mut self.hold, Hold::Dead(Vec::new())) {
            Hold::Dead(nodes) => nodes.into_iter().try_for_each(|node| testbed.start(node))?,
            Hold::Paused => testbed.node(node).resume(),
            Hold::Cut(links) => network::mend(testbed, &links),
            Hold::Slow(links) => network::speed_up(testbed, &links),
            Hold::Filled => disk::free_space(testbed, node)?,
            Hold::Traced(_, strace) => drop(strace),
            Hold::Clock => clock::set(&testbed.machines[node].clock, 0)?,
            Hold::CorruptLog { crashes } => {
                if crashes {
                    testbed.kill(node);
                } else if testbed.runs(node) {
                    member::stop_soon(testbed, node);
                }
                testbed.start(node)?;
            }
            Hold::Removed { comes_back: true } => {
                testbed.kill(node);
                member::rejoin(testbed, node)?;
            }
            Hold::Removed { comes_back: false } => testbed.wipe(node)?,
            Hold::Rotten(..) | Hold::WrongState | Hold::Starting | Hold::Draining => return Ok(false),
        }
        Ok(true)
    }

    /// Derives any missing evidence by comparing the status before the round with the settled status.
    ///
    /// # Errors
    /// The fault had no effect.
    pub(super) fn confirm(&mut self, testbed: &mut Testbed, before: &Value, after: &Value) -> Result<()> {
        if let Some(log) =
            testbed.machines[self.node].corrupt_log.take_if(|_| self.class == Class::LogBitFlip)
        {
            let flipped = self.evidence.take().unwrap_or_default();
            let outcome = log.outcome(&std::fs::read_to_string(&testbed.node(self.node).log)?);
            self.evidence =
                Some(format!("{flipped}; {}", outcome.map_err(|error| error.context(flipped.clone()))?));
        }
        if self.evidence.is_none() {
            self.evidence = Some(member::evidence(self.class, self.node, testbed, before, after)?);
        }
        Ok(())
    }
}
