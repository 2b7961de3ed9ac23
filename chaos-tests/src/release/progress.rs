//! The targets and the progress of a run. They are saved after each round, and form the JSON report.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};

use super::Class;
use crate::history::Kind;

const FILE: &str = "report.json";
/// Each of these must succeed at least once, or the run has not tested it under faults.
const OPERATIONS: [&str; 8] =
    ["push-blob", "put-tag", "pull-blob", "get-tag", "get-manifest", "delete", "reclaimed", "scrub"];

/// The counts that end a run.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize)]
pub struct Goal {
    /// How often each class of fault must take effect; a third of it for zero-free-space, a sixth for the recoveries
    #[arg(long, default_value_t = 30)]
    pub each: u64,
    /// How often each pair of compatible classes must be active together
    #[arg(long, default_value_t = 3)]
    pub pairs: u64,
    /// How many backups must be restored; with 0 none is taken
    #[arg(long, default_value_t = 15)]
    pub restores: u64,
    /// Only these classes, separated by commas [default: all]
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<Class>,
    /// Give up after this many rounds
    #[arg(long, default_value_t = 300)]
    pub max_rounds: u64,
}

impl Goal {
    pub(super) fn classes(&self) -> Vec<Class> {
        let all = Class::value_variants().iter().copied();
        all.filter(|class| self.only.is_empty() || self.only.contains(class)).collect()
    }
}

/// The progress and the findings of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// The random seed of the rounds.
    pub seed: u64,
    /// The target counts.
    pub goal: Goal,
    /// The binary under test, keyed by the first round after each start of the run.
    pub programs: BTreeMap<u64, String>,
    /// The number of finished rounds.
    pub rounds: u64,
    /// The total duration of the rounds.
    pub seconds: f64,
    /// The fault counts, by class.
    pub faults: BTreeMap<Class, Count>,
    /// How often each pair of classes was active together.
    pub pairs: BTreeMap<String, u64>,
    /// The operation counts, by kind.
    pub operations: Operations,
    /// Violated guarantees, faults without effect, and rounds whose checks did not finish.
    pub violations: Vec<Failure>,
}

/// The faults of one class.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Count {
    /// How many took effect.
    pub effective: u64,
    /// How many of those hit the node that was the leader at the start of the round.
    pub on_leader: u64,
    /// The number of blobs and manifests acknowledged between their injection and their removal.
    pub acknowledged: u64,
    /// The evidence of the last one.
    pub evidence: String,
}

/// A failure found by a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Failure {
    /// The round's number.
    pub round: u64,
    /// The faults planned for the round.
    pub faults: Vec<Class>,
    /// The violated rule.
    pub rule: String,
    /// The description of the failure.
    pub what: String,
}

/// The outcomes of operations, by kind.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Operations(pub BTreeMap<String, Outcomes>);

/// The outcomes of one kind of operation.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Outcomes {
    /// Operations that succeeded.
    pub ok: u64,
    /// Operations that were rejected, without effect.
    pub refused: u64,
    /// Operations that ended in a timeout, a broken connection or a 5xx.
    pub unknown: u64,
}

impl Operations {
    pub(super) fn count(&mut self, operation: &str, kind: Kind) {
        let outcomes = self.0.entry(operation.to_owned()).or_default();
        match kind {
            Kind::Invoke => (),
            Kind::Ok => outcomes.ok += 1,
            Kind::Fail => outcomes.refused += 1,
            Kind::Info => outcomes.unknown += 1,
        }
    }

    fn ok(&self, operation: &str) -> u64 {
        self.0.get(operation).map_or(0, |outcomes| outcomes.ok)
    }
}

impl Progress {
    pub(super) fn new(seed: u64) -> Self {
        Progress { seed, ..Progress::default() }
    }

    /// Loads the progress of the run in `dir`, if there is one.
    pub fn load(dir: &Path) -> Result<Option<Self>> {
        let file = dir.join(FILE);
        match std::fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => serde_json::from_slice(&read?).with_context(|| format!("read {}", file.display())),
        }
    }

    pub(super) fn save(&self, dir: &Path) -> Result<()> {
        let fresh = dir.join(FILE).with_extension("new");
        std::fs::write(&fresh, serde_json::to_vec_pretty(self)?)?;
        std::fs::rename(fresh, dir.join(FILE))?;
        Ok(std::fs::write(dir.join("report.txt"), format!("{self}\n"))?)
    }

    /// How many faults of this class took effect.
    pub(super) fn effective(&self, class: Class) -> u64 {
        self.faults.get(&class).map_or(0, |count| count.effective)
    }

    /// How many more faults of this class are needed.
    pub(super) fn lacks(&self, class: Class) -> u64 {
        class.required(self.goal.each).saturating_sub(self.effective(class))
    }

    /// The most faults that any class still needs.
    pub(super) fn most_lacking(&self) -> u64 {
        self.goal.classes().into_iter().map(|class| self.lacks(class)).max().unwrap_or(0)
    }

    /// How many more times these two classes must be active together.
    pub(super) fn lacks_pair(&self, one: Class, other: Class) -> u64 {
        if one.pairs_with(other) { self.goal.pairs.saturating_sub(self.together(one, other)) } else { 0 }
    }

    /// Whether the goal includes this class, and its count or one of its pairs is not reached.
    pub(super) fn needs(&self, class: Class) -> bool {
        let classes = self.goal.classes();
        classes.contains(&class)
            && (self.lacks(class) > 0 || classes.iter().any(|other| self.lacks_pair(class, *other) > 0))
    }

    /// How often these two classes were active together.
    pub(super) fn together(&self, one: Class, other: Class) -> u64 {
        self.pairs.get(&one.with(other)).copied().unwrap_or(0)
    }

    /// Returns the classes, pairs and operations that are below their target counts.
    pub(super) fn missing(&self) -> [Vec<String>; 3] {
        let classes = self.goal.classes();
        let pairs = classes.iter().flat_map(|one| classes.iter().map(move |other| (*one, *other)));
        let pairs = pairs.filter(|(one, other)| one < other && self.lacks_pair(*one, *other) > 0);
        let operations = OPERATIONS.iter().map(|name| (*name, 1)).chain([("restore", self.goal.restores)]);
        let operations = operations.filter(|(name, least)| self.operations.ok(name) < *least);
        [
            classes.iter().filter(|class| self.lacks(**class) > 0).map(Class::to_string).collect(),
            pairs.map(|(one, other)| one.with(other)).collect(),
            operations.map(|(name, _)| name.to_owned()).collect(),
        ]
    }

    /// Whether restores lag behind faults, relative to their target counts.
    pub(super) fn is_restore_due(&self) -> bool {
        let lacking = self.goal.restores.saturating_sub(self.operations.ok("restore"));
        lacking > 0 && lacking * self.goal.each >= self.most_lacking() * self.goal.restores
    }

    /// Whether all counts are reached.
    pub fn is_complete(&self) -> bool {
        self.missing().iter().all(Vec::is_empty)
    }

    /// Whether all counts are reached without a violation.
    pub fn has_passed(&self) -> bool {
        self.is_complete() && self.violations.is_empty()
    }
}
