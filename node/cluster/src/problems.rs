//! Conditions that a node has detected and that need an operator's attention.
//!
//! Any component can report a problem. While it is set, the cluster status is unhealthy, and the metric
//! `trow_node_problem` reports it. A warning appears in the status and in `trow_node_warning`, but does not affect
//! the cluster's health.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use trow_api_admin::types::node::{LOG_DIVERGED, LOG_INCOMPLETE, NodeProblem};
use trow_raft_consensus::Metadata;
use trow_raft_consensus::metadata::LogProblem;
use trow_raft_types::NodeId;

const LOG_MANUAL: &str = "docs/operations/corrupt-log.md";

/// The current problems of this node, at most one of each kind, and its warnings. Clones share them.
#[derive(Clone, Default)]
pub struct Problems {
    problems: Arc<Mutex<BTreeMap<&'static str, NodeProblem>>>,
    warnings: Arc<Mutex<Vec<NodeProblem>>>,
}

impl Problems {
    /// Reports a problem, replacing an earlier one of the same kind.
    pub fn set(&self, kind: &'static str, text: String, remedy: String) {
        self.problems.lock().insert(kind, NodeProblem { kind: kind.to_owned(), text, remedy });
    }

    /// Reports that the problem of this kind is resolved.
    pub fn clear(&self, kind: &'static str) {
        self.problems.lock().remove(kind);
    }

    /// Returns the reported problems, ordered by kind.
    pub fn all(&self) -> Vec<NodeProblem> {
        self.problems.lock().values().cloned().collect()
    }

    /// Replaces all warnings.
    pub fn set_warnings(&self, warnings: Vec<NodeProblem>) {
        *self.warnings.lock() = warnings;
    }

    /// Returns the warnings.
    pub fn warnings(&self) -> Vec<NodeProblem> {
        self.warnings.lock().clone()
    }

    /// Returns any problems of the Raft log, followed by the reported problems.
    pub fn with_log(&self, metadata: &Metadata) -> Vec<NodeProblem> {
        let of_log = metadata.log_problem().map(|problem| describe(problem, metadata));
        metadata.fork().map(|_| diverged(metadata)).into_iter().chain(of_log).chain(self.all()).collect()
    }
}

/// Returns a member's name, or its ID if the name is unknown.
pub fn member_name(metadata: &Metadata, id: NodeId) -> String {
    metadata.local().member(id).ok().flatten().map_or(id.to_string(), |member| member.name)
}

fn diverged(metadata: &Metadata) -> NodeProblem {
    NodeProblem {
        kind: LOG_DIVERGED.to_owned(),
        text: "has committed log entries that the leader lacks, which can follow a volume snapshot restore, and has \
            stopped applying entries"
            .to_owned(),
        remedy: format!(
            "keep its data directory, which may have the last copy of images. Run `trow cluster remove {}` through another \
             node: it joins again, and keeps those images for `trow salvage`. If most nodes report this, restart the leader \
             instead. See docs/kubernetes/backup.md#volume-snapshots",
            member_name(metadata, metadata.id())
        ),
    }
}

fn describe(problem: LogProblem, metadata: &Metadata) -> NodeProblem {
    let name = |id| member_name(metadata, id);
    let (kind, text, remedy) = match problem {
        LogProblem::Abstaining { waits_for } => (
            LOG_INCOMPLETE,
            "may have lost the end of its log, and abstains from elections".to_owned(),
            match waits_for.into_iter().map(name).collect::<Vec<_>>().join(", ").as_str() {
                "" => "wait until the leader has sent it the missing entries, and check its disk".to_owned(),
                names => format!(
                    "start {names}, which may have the missing entries; if they are permanently lost, see {LOG_MANUAL}"
                ),
            },
        ),
        LogProblem::EntriesLost { after } => (
            "log_entries_lost",
            format!("may have lost the changes after log entry {after}, and no other voter has them"),
            format!(
                "repeat the last pushes and changes before the node went down, then restart it to clear this, see {LOG_MANUAL}"
            ),
        ),
        LogProblem::Corrupt { cause } => (
            "log_corrupt",
            format!("has a corrupt Raft log ({cause})"),
            format!("check its disk, and restart it with --repair-log, one node at a time, see {LOG_MANUAL}"),
        ),
    };
    NodeProblem { kind: kind.to_owned(), text, remedy }
}
