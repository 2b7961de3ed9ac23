//! The reports of the commands.

use serde::Serialize;

use super::contender::Turn;
use super::figures::{Figures, Ratio, rounds};
use super::machine::Machine;
use super::metrics::NodeCost;

/// The result of `trow bench run` and `trow bench read`.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The addresses of the registry.
    pub servers: Vec<String>,
    /// The address of the first registry to compare with.
    pub peer: Option<String>,
    /// The registry, then those to compare with.
    pub registries: Vec<Registry>,
    /// Connections at once, in the rows without a number of their own.
    pub clients: usize,
    /// The length of a round in seconds.
    pub round_seconds: f64,
    /// Rounds of each row.
    pub rounds: u32,
    /// The repository or the prefix that was used.
    pub repository: String,
    /// The limits of this machine; only from `trow bench run`.
    pub machine: Option<Machine>,
    /// One for each kind of operation.
    pub rows: Vec<Row>,
    /// How many operations failed, in all rows.
    pub errors: u64,
    /// The first error.
    pub first_error: Option<String>,
    /// Which figures could not be measured, and why.
    pub unknown: Vec<String>,
    /// What was not deleted, and why; null if everything was.
    pub left: Option<String>,
}

/// One kind of operation.
#[derive(Debug, Serialize)]
pub struct Row {
    /// Its name.
    pub case: String,
    /// Connections at once, one operation at a time on each.
    pub clients: usize,
    /// The length of the big blob, in its rows.
    pub bytes: Option<u64>,
    /// Of the registry.
    pub server: Figures,
    /// Of the first registry to compare with.
    pub peer: Option<Figures>,
    /// The registry's rate divided by that one's.
    pub ratio: Option<Ratio>,
    /// Of each registry to compare with.
    pub peers: Vec<PeerRow>,
    /// The one of them with the highest rate.
    pub best: Option<PeerRow>,
    /// The cost for each node whose ops listener was given.
    pub nodes: Vec<NodeCost>,
}

/// One kind of operation at a registry to compare with.
#[derive(Clone, Debug, Serialize)]
pub struct PeerRow {
    /// The peer's name.
    pub name: String,
    /// Its figures.
    pub figures: Figures,
    /// The registry's rate divided by this one's.
    pub ratio: Option<Ratio>,
    /// The same for the median latency; lower is better.
    pub p50_ratio: Option<f64>,
    /// The same for the CPU time of an operation; lower is better.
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
    /// The ids of the processes whose CPU and memory are its own.
    pub processes: Vec<u32>,
}

/// The result of `trow bench fill`.
#[derive(Debug, Serialize)]
pub struct FillReport {
    /// The addresses of the registry.
    pub servers: Vec<String>,
    /// The beginning of the repositories' names.
    pub prefix: String,
    /// How many manifests are there now.
    pub manifests: u64,
    /// In how many repositories.
    pub repositories: u64,
    /// The number of the first manifest that was put; those before it were there already.
    pub from: u64,
    /// How long it took, in seconds.
    pub seconds: f64,
    /// Of putting the manifests.
    pub figures: Figures,
    /// The first error.
    pub first_error: Option<String>,
    /// The cost for each node whose ops listener was given.
    pub nodes: Vec<NodeCost>,
}

impl PeerRow {
    /// Compares the figures and turns of the registry with those of a peer.
    pub(super) fn new(
        name: String,
        (server, server_turns): (&Figures, &[Turn]),
        (figures, turns): (Figures, &[Turn]),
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
