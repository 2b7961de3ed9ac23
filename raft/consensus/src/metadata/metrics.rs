//! What the metrics endpoint shows of the agreed metadata: figures that are read when it asks, and counters
//! of elections, proposals and reads.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use trow_raft_types::{Applied, Outcome};

use super::ProposeError;
use crate::Raft;
use crate::log_store::LogStore;
use crate::machine::Machine;

/// Figures for the metrics endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Metrics {
    /// The current term.
    pub term: u64,
    /// Log index applied here.
    pub applied: u64,
    /// Log index known to be committed here.
    pub committed: u64,
    /// Log index up to which the log was cut.
    pub purged: u64,
    /// Bytes of the log.
    pub log_bytes: u64,
    /// Snapshots of the state installed since the start of the process.
    pub installed: u64,
    /// fsyncs of the log since the start of the process.
    pub log_fsyncs: u64,
    /// Entries applied since the start of the process.
    pub applied_entries: u64,
    /// The time that applying them took.
    pub apply_time: Duration,
}

impl Metrics {
    pub(super) fn read(raft: &Raft, log: &LogStore, machine: &Machine) -> Metrics {
        let raft = raft.metrics();
        let raft = raft.borrow_watched();
        let (applied_entries, apply_time) = machine.apply_cost();
        Metrics {
            term: raft.current_term,
            applied: *machine.applied().borrow(),
            committed: raft.local_committed.map_or(0, |id| id.index),
            purged: raft.purged.map_or(0, |id| id.index),
            log_bytes: log.bytes(),
            installed: *machine.installed().borrow(),
            log_fsyncs: log.fsyncs(),
            applied_entries,
            apply_time,
        }
    }
}

/// The counters of one node. Clones count together.
#[derive(Clone)]
pub(super) struct Meter {
    elections: Counter,
    proposals: Family<OutcomeLabel, Counter>,
    proposal_seconds: Histogram,
    reads: Counter,
    rounds: Family<ResultLabel, Counter>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabel {
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResultLabel {
    result: &'static str,
}

const OUTCOMES: [&str; 6] = ["done", "refused", "too_large", "busy", "no_leader", "unknown"];

impl Default for Meter {
    fn default() -> Self {
        let meter = Meter {
            elections: Counter::default(),
            proposals: Family::default(),
            // 1 ms to about 33 s.
            proposal_seconds: Histogram::new(exponential_buckets(0.001, 2.0, 16)),
            reads: Counter::default(),
            rounds: Family::default(),
        };
        // All series exist from the start, so that a rate sees the first event.
        for outcome in OUTCOMES {
            drop(meter.proposals.get_or_create(&OutcomeLabel { outcome }));
        }
        for result in ["confirmed", "failed"] {
            drop(meter.rounds.get_or_create(&ResultLabel { result }));
        }
        meter
    }
}

impl Meter {
    /// A leader took office.
    pub(super) fn elected(&self) {
        self.elections.inc();
    }

    /// A proposal of this node has its outcome.
    pub(super) fn proposed(&self, result: &Result<Applied, ProposeError>, took: Duration) {
        let outcome = match result {
            Ok(Applied { outcome: Outcome::Done, .. }) => "done",
            Ok(Applied { outcome: Outcome::Refused(_), .. })
            | Err(ProposeError::Level { .. } | ProposeError::Refused(_)) => "refused",
            Err(ProposeError::TooLarge(_)) => "too_large",
            Err(ProposeError::Busy) => "busy",
            Err(ProposeError::NoLeader) => "no_leader",
            Err(ProposeError::Unknown(_)) => "unknown",
        };
        self.proposals.get_or_create(&OutcomeLabel { outcome }).inc();
        self.proposal_seconds.observe(took.as_secs_f64());
    }

    /// A quorum confirmed a round for `reads` reads, or did not.
    pub(super) fn round(&self, confirmed: bool, reads: usize) {
        let result = if confirmed { "confirmed" } else { "failed" };
        self.rounds.get_or_create(&ResultLabel { result }).inc();
        self.reads.inc_by(reads as u64);
    }

    /// Adds the counters to `registry`, which has no prefix of its own.
    pub(super) fn register(&self, registry: &mut Registry) {
        let this = self.clone();
        registry.register("trow_raft_elections", "Leader changes seen by this node", this.elections);
        let help = "Raft proposals from this node, by result";
        registry.register("trow_raft_proposals", help, this.proposals);
        let help = "Raft proposal latency, including the wait for a leader";
        registry.register("trow_raft_proposal_seconds", help, this.proposal_seconds);
        let help = "Linearizable reads; many share one ReadIndex round";
        registry.register("trow_raft_reads", help, this.reads);
        let help = "ReadIndex rounds started by this node";
        registry.register("trow_raft_read_rounds", help, this.rounds);
    }
}
