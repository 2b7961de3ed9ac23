//! The reports of `trow bench`.

use serde::Serialize;

use super::contender::RoundResult;
use super::machine::Machine;
use super::metrics::NodeCost;
use super::stats::{Ratio, Stats, rounds};

/// The result of `trow bench run` and `trow bench read`.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The addresses of the registry.
    pub servers: Vec<String>,
    /// The address of the first registry to compare with.
    pub peer: Option<String>,
    /// The registry, then its peers.
    pub registries: Vec<Registry>,
    /// The number of concurrent connections, for cases without a fixed number.
    pub clients: usize,
    /// The length of a round in seconds.
    pub round_seconds: f64,
    /// The number of rounds per case.
    pub rounds: u32,
    /// The repository or the prefix that was used.
    pub repository: String,
    /// The hardware limits of this host. Only set by `trow bench run`.
    pub machine: Option<Machine>,
    /// The results of each case.
    pub rows: Vec<Row>,
    /// The number of failed operations in all cases.
    pub errors: u64,
    /// The first error.
    pub first_error: Option<String>,
    /// The results that could not be measured, with reasons.
    pub unknown: Vec<String>,
    /// The data that was not deleted, and why. Null if everything was.
    pub left: Option<String>,
}

/// The results of one case.
#[derive(Debug, Serialize)]
pub struct Row {
    /// The name of the case.
    pub case: String,
    /// The number of concurrent connections, each with one operation at a time.
    pub clients: usize,
    /// The size of the big blob, for cases that use it.
    pub bytes: Option<u64>,
    /// The registry's statistics.
    pub server: Stats,
    /// The first peer's statistics.
    pub peer: Option<Stats>,
    /// The registry's throughput divided by the first peer's.
    pub ratio: Option<Ratio>,
    /// The results of each peer.
    pub peers: Vec<PeerRow>,
    /// The peer with the highest throughput.
    pub best: Option<PeerRow>,
    /// The cost for each node whose ops listener was given.
    pub nodes: Vec<NodeCost>,
}

/// The results of one case on a peer registry.
#[derive(Clone, Debug, Serialize)]
pub struct PeerRow {
    /// The peer's name.
    pub name: String,
    /// The peer's statistics.
    pub figures: Stats,
    /// The registry's throughput divided by the peer's.
    pub ratio: Option<Ratio>,
    /// The ratio of median latencies. Lower is better.
    pub p50_ratio: Option<f64>,
    /// The ratio of CPU time per operation. Lower is better.
    pub cpu_ratio: Option<f64>,
    /// The cost for each of its nodes whose ops listener was given.
    pub nodes: Vec<NodeCost>,
}

/// A registry that was measured.
#[derive(Debug, Serialize)]
pub struct Registry {
    /// Its name.
    pub name: String,
    /// Its addresses.
    pub servers: Vec<String>,
    /// The IDs of the processes whose CPU time and memory were measured.
    pub processes: Vec<u32>,
}

/// The result of `trow bench fill`.
#[derive(Debug, Serialize)]
pub struct FillReport {
    /// The addresses of the registry.
    pub servers: Vec<String>,
    /// The prefix of the repository names.
    pub prefix: String,
    /// The total number of manifests after the fill.
    pub manifests: u64,
    /// The number of repositories.
    pub repositories: u64,
    /// The number of the first manifest pushed. Earlier ones already existed.
    pub from: u64,
    /// The duration in seconds.
    pub seconds: f64,
    /// The statistics of the manifest pushes.
    pub figures: Stats,
    /// The first error.
    pub first_error: Option<String>,
    /// The cost for each node whose ops listener was given.
    pub nodes: Vec<NodeCost>,
}

impl PeerRow {
    /// Compares the registry's results with a peer's.
    pub(super) fn new(
        name: String,
        (server, server_turns): (&Stats, &[RoundResult]),
        (figures, turns): (Stats, &[RoundResult]),
        nodes: Vec<NodeCost>,
    ) -> PeerRow {
        let quotient = |own: f64, other: f64| (own > 0.0 && other > 0.0).then(|| own / other);
        let cpu = server.cpu_us_per_operation.zip(figures.cpu_us_per_operation);
        PeerRow {
            name,
            ratio: Ratio::of(&rounds(server_turns), &rounds(turns)).filter(|_| figures.operations > 0),
            p50_ratio: quotient(server.p50_ms, figures.p50_ms),
            cpu_ratio: cpu.and_then(|(own, other)| quotient(own, other)),
            figures,
            nodes,
        }
    }
}
