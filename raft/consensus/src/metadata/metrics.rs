//! Raft metrics: values sampled at each scrape, and counters of elections, proposals and reads.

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
use crate::state_machine::Machine;

/// A sample of the Raft metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Metrics {
    /// The current term.
    pub term: u64,
    /// The last locally applied log index.
    pub applied: u64,
    /// The last log index that this node knows to be committed.
    pub committed: u64,
    /// The index up to which the log has been compacted.
    pub purged: u64,
    /// The size of the log in bytes.
    pub log_bytes: u64,
    /// The number of snapshots installed since startup.
    pub installed: u64,
    /// The number of log fsyncs since startup.
    pub log_fsyncs: u64,
    /// The number of entries applied since startup.
    pub applied_entries: u64,
    /// The total time spent applying those entries.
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
            installed: *machine.snapshot_installs().borrow(),
            log_fsyncs: log.fsyncs(),
            applied_entries,
            apply_time,
        }
    }
}

/// A node's election, proposal and read counters. Clones share them.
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
        // Create all series up front, so that `rate()` sees the first event.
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
    /// Records the election of a leader.
    pub(super) fn record_election(&self) {
        self.elections.inc();
    }

    /// Records the result and latency of a local proposal.
    pub(super) fn record_proposal(&self, result: &Result<Applied, ProposeError>, took: Duration) {
        let outcome = match result {
            Ok(Applied { outcome: Outcome::Done, .. }) => "done",
            Ok(Applied { outcome: Outcome::Rejected(_), .. })
            | Err(ProposeError::Level { .. } | ProposeError::Rejected(_)) => "refused",
            Err(ProposeError::TooLarge(_)) => "too_large",
            Err(ProposeError::Busy) => "busy",
            Err(ProposeError::NoLeader) => "no_leader",
            Err(ProposeError::Unknown(_)) => "unknown",
        };
        self.proposals.get_or_create(&OutcomeLabel { outcome }).inc();
        self.proposal_seconds.observe(took.as_secs_f64());
    }

    /// Records a ReadIndex round that was shared by `reads` reads.
    pub(super) fn record_read_round(&self, confirmed: bool, reads: usize) {
        let result = if confirmed { "confirmed" } else { "failed" };
        self.rounds.get_or_create(&ResultLabel { result }).inc();
        self.reads.inc_by(reads as u64);
    }

    /// Registers the metrics with `registry`, which must not have a prefix.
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
