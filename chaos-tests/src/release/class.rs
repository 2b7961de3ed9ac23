//! The classes of faults, and the redundancy that each one uses up.

use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// A class of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Class {
    /// SIGKILL
    Kill,
    /// SIGSTOP
    Pause,
    /// One node loses power, and its unsynced data is lost
    PowerOne,
    /// All nodes lose power
    PowerAll,
    /// A one-way network partition between a node and some others
    CutOneWay,
    /// A two-way network partition between a node and some others
    CutBothWays,
    /// A node's incoming and outgoing calls are delayed
    SlowLink,
    /// Another process fills a node's disk
    DiskFull,
    /// A node's disk has zero bytes free, and must still allow garbage collection and a restart
    ZeroFreeSpace,
    /// Another process uses up a node's inodes
    NoInodes,
    /// A node's file system becomes read-only
    ReadOnly,
    /// A node's fsyncs are delayed
    SlowDisk,
    /// A node's fsyncs fail
    FsyncError,
    /// Reads of a node's blob files fail for a while, during a scrub and pulls
    ReadErrors,
    /// Blob files are corrupted
    DamagedBlob,
    /// Bits flip anywhere in the log, under a dead or a running node
    #[value(alias = "damaged-log")]
    #[serde(alias = "damaged-log")]
    LogBitFlip,
    /// A bit flips in the metadata store
    DamagedState,
    /// A node starts with an empty disk
    EmptiedDisk,
    /// A node's wall clock jumps
    ClockMoved,
    /// A new node joins
    Join,
    /// A member is drained
    Drain,
    /// A member is removed
    Remove,
    /// The last node of the previous version is upgraded, so that the feature level rises
    Upgrade,
    /// The membership changes, the majority is lost, and `trow recover` runs through any survivor
    Recovery,
    /// `trow recover` runs although the majority is only partitioned, and the majority comes back
    MistakenRecovery,
}

impl Class {
    /// Whether the fault may lose all data on a node's disk.
    pub(super) fn loses_disk(self) -> bool {
        matches!(self, Class::LogBitFlip | Class::DamagedState | Class::EmptiedDisk | Class::Remove)
    }

    /// Whether the fault may permanently remove a member.
    pub(super) fn ends_member(self) -> bool {
        self.loses_disk() || self == Class::Drain
    }

    /// Whether a member is unresponsive until the fault is removed or the member is replaced.
    pub(super) fn silences(self) -> bool {
        use Class::{EmptiedDisk, FsyncError, Kill, LogBitFlip, Pause, PowerOne, ReadOnly};
        matches!(self, Kill | Pause | PowerOne | ReadOnly | FsyncError | LogBitFlip | EmptiedDisk)
    }

    /// Whether it needs a node that no other such fault of the round has.
    pub(super) fn takes_node(self) -> bool {
        self.silences() || self.ends_member() || matches!(self, Class::Upgrade | Class::ZeroFreeSpace)
    }

    /// Whether it attaches strace. A process has at most one tracer.
    pub(super) fn traces(self) -> bool {
        matches!(self, Class::SlowDisk | Class::FsyncError | Class::ReadErrors)
    }

    /// Whether it runs `trow recover`. Such a class has rounds of its own.
    pub(super) fn replaces_cluster(self) -> bool {
        matches!(self, Class::Recovery | Class::MistakenRecovery)
    }

    /// Whether the two can be in one round.
    pub(super) fn pairs_with(self, other: Class) -> bool {
        use Class::{ClockMoved, SlowDisk, SlowLink, Upgrade, ZeroFreeSpace};
        let allows = |one: Class, other: Class| match one {
            // A recovery determines which nodes are lost, so it pairs only with faults that keep nodes running.
            _ if one.replaces_cluster() => matches!(other, SlowLink | SlowDisk | ClockMoved),
            // Garbage collection waits until the upgrade is finished.
            ZeroFreeSpace => other != Upgrade,
            _ => true,
        };
        self != other && allows(self, other) && allows(other, self)
    }

    /// How often it must take effect when `--each` is `each`. Slow classes are required less often.
    pub(super) fn required(self, each: u64) -> u64 {
        match self {
            Class::ZeroFreeSpace => each.div_ceil(3),
            Class::Recovery | Class::MistakenRecovery => each.div_ceil(6),
            _ => each,
        }
    }

    /// The documented procedure that the operator carries out as part of it.
    pub(super) fn procedure(self) -> Option<&'static str> {
        Some(match self {
            Class::ZeroFreeSpace => "trow gc run --now",
            Class::ReadErrors => "trow scrub",
            Class::EmptiedDisk | Class::LogBitFlip => "replacing a node",
            Class::Join => "adding a node",
            Class::Drain => "trow cluster drain",
            Class::Remove => "trow cluster remove",
            Class::Upgrade => "an upgrade",
            _ => return None,
        })
    }

    /// The injection order, lowest first. Some faults can take effect only while the cluster still works.
    pub(super) fn rank(self) -> u8 {
        use Class::{
            ClockMoved, CutBothWays, CutOneWay, DamagedBlob, DamagedState, DiskFull, Drain, EmptiedDisk,
            FsyncError, Join, Kill, LogBitFlip, MistakenRecovery, NoInodes, Pause, PowerAll, PowerOne,
            ReadErrors, ReadOnly, Recovery, Remove, SlowDisk, SlowLink, Upgrade, ZeroFreeSpace,
        };
        match self {
            ZeroFreeSpace | DiskFull | NoInodes | ReadErrors | DamagedBlob | DamagedState | ClockMoved => 0,
            Drain | Remove => 1,
            LogBitFlip => 2,
            SlowLink | SlowDisk => 3,
            ReadOnly | FsyncError => 4,
            Kill | Pause | PowerOne | CutOneWay | CutBothWays | EmptiedDisk | Join | Upgrade => 5,
            PowerAll | Recovery | MistakenRecovery => 6,
        }
    }

    /// The removal order, highest first: nodes come back first, and recover under the remaining faults.
    pub(super) fn lift_rank(self) -> u8 {
        match self {
            Class::PowerAll => 5,
            Class::LogBitFlip => 4,
            _ => self.rank().min(4),
        }
    }

    /// Whether it cuts links.
    pub(super) fn cuts(self) -> bool {
        matches!(self, Class::CutOneWay | Class::CutBothWays)
    }

    /// Returns the name of a pair of classes, independent of their order.
    pub(super) fn with(self, other: Class) -> String {
        format!("{} + {}", self.min(other), self.max(other))
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().expect("no class is skipped").get_name())
    }
}
