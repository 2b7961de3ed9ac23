//! The trace of a run: one line per event, and a count of each kind.

use std::collections::BTreeMap;
use std::fmt::Display;

use super::scheduler::now;

macro_rules! events {
    ($($name:ident,)*) => {
        /// A kind of event. Each must occur for some seed, or the simulation's coverage is insufficient.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Event { $($name,)* }
        impl Event {
            const ALL: &[Event] = &[$(Event::$name,)*];
        }
    };
}

events! {
    // Faults.
    Crash,
    RestartFromCheckpoint,
    CutOff,
    Stall,
    LeaderElected,
    EntryDelayed,
    EntryRepeated,
    OutcomeUnknown,
    // Members and placement.
    Joined,
    Retired,
    DrainEnded,
    RemovedByForce,
    PartitionsMoved,
    PartitionsReady,
    // Clients.
    Committed,
    StaleEvidenceRefused,
    UploadAbandoned,
    Mounted,
    HeadAnswered,
    LinkRenewed,
    LinkDeleted,
    ManifestPut,
    ManifestDeleted,
    ManifestRestored,
    // Repair, garbage collection and removal.
    CopyMade,
    Settled,
    UndoGivenUp,
    BlobReclaimed,
    ReclaimCameTooLate,
    Fenced,
    SurplusCopyRemoved,
    GarbageRemoved,
}

/// The number of events of each kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<Event, u64>);

impl Counts {
    /// Adds the counts of another seed.
    pub fn add(&mut self, other: &Counts) {
        other.0.iter().for_each(|(event, count)| *self.0.entry(*event).or_default() += count);
    }

    /// The kinds that never happened.
    pub fn missing(&self) -> Vec<Event> {
        Event::ALL.iter().copied().filter(|event| !self.0.contains_key(event)).collect()
    }
}

/// The record of one seed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// Every log entry, state hash, fault and file change, with its time.
    pub lines: Vec<String>,
    /// The events by kind.
    pub counts: Counts,
    /// The first violated guarantee.
    pub violation: Option<String>,
}

impl Trace {
    /// Adds a line.
    pub fn write(&mut self, line: impl Display) {
        self.lines.push(format!("{:.6} {line}", now().as_secs_f64()));
    }

    /// Counts an event.
    pub fn count(&mut self, event: Event) {
        *self.counts.0.entry(event).or_default() += 1;
    }
}
