//! Schedules the rounds of a benchmark.
//!
//! Registries alternate round by round, so that a slowdown of the host affects all of them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use indicatif::ProgressBar;

use super::address::Address;
use super::contender::{Contender, RoundResult};
use super::error::BenchError;
use super::machine;
use super::metrics::{Counters, NodeCost};
use super::report::{PeerRow, Registry, Report, Row};
use super::stats::Stats;
use super::work::Work;

/// The settings shared by all benchmarks.
#[derive(Debug)]
pub struct Plan {
    /// The registry.
    pub server: Contender,
    /// The registries to compare it with.
    pub peers: Vec<Contender>,
    /// The number of concurrent connections, for cases without a fixed number.
    pub clients: usize,
    /// The duration of each round.
    pub round: Duration,
    /// The number of rounds per case.
    pub rounds: u32,
    /// A directory on the registries' file system, which is flushed before each round that writes.
    pub disk: Option<PathBuf>,
}

/// One benchmark case.
pub(super) struct Task<'a> {
    pub(super) case: String,
    pub(super) clients: usize,
    /// The bytes that one operation transfers, for throughput cases.
    pub(super) bytes: Option<u64>,
    /// Creates the workload of a round, which is the same for all registries.
    pub(super) work: &'a mut (dyn FnMut() -> Work + Send),
}

/// The results collected so far.
#[derive(Default)]
pub(super) struct Results {
    rows: Vec<Row>,
    errors: u64,
    first_error: Option<String>,
    /// The results that could not be measured, with reasons.
    pub(super) unknown: BTreeSet<String>,
    /// The pushed paths, for each of [`Plan::contenders`].
    pub(super) pushed: Vec<Vec<String>>,
}

impl Plan {
    /// Returns the registry, then its peers.
    pub(super) fn contenders(&self) -> impl Iterator<Item = &Contender> {
        std::iter::once(&self.server).chain(&self.peers)
    }

    /// Starts a benchmark of `rows` cases. Fails if a server is unreachable.
    pub(super) async fn begin(&self, rows: usize, bar: &ProgressBar) -> Result<Results, BenchError> {
        for contender in self.contenders() {
            contender.check().await?;
        }
        let contenders = self.contenders().count();
        bar.set_length((rows * contenders) as u64 * u64::from(self.rounds));
        Ok(Results { pushed: vec![Vec::new(); contenders], ..Results::default() })
    }

    /// Runs all rounds of one case.
    pub(super) async fn run_case(
        &self,
        task: Task<'_>,
        results: &mut Results,
        bar: &ProgressBar,
    ) -> Result<(), BenchError> {
        bar.set_message(task.case.clone());
        let mut turns: Vec<Vec<RoundResult>> = self.contenders().map(|_| Vec::new()).collect();
        for number in 0..self.rounds as usize {
            let work = Arc::new((task.work)());
            for (index, contender) in self.contenders().enumerate() {
                if work.writes() {
                    self.flush()?;
                }
                let turn = contender.run_round(&work, task.clients, self.round, number).await?;
                results.pushed[index].extend((0..turn.started).map_while(|number| work.pushed_path(number)));
                results.add(&task.case, contender, &turn);
                turns[index].push(turn);
                bar.inc(1);
            }
        }
        results.rows.push(self.summary(&task, &turns[0], &turns[1..]));
        Ok(())
    }

    /// Flushes pending disk writes. It blocks, but no client runs meanwhile.
    pub(super) fn flush(&self) -> Result<(), BenchError> {
        self.disk.as_deref().map_or(Ok(()), machine::flush)
    }

    fn summary(&self, task: &Task<'_>, own: &[RoundResult], others: &[Vec<RoundResult>]) -> Row {
        let server = Stats::with_resources(own, task.bytes);
        let peer_row = |(peer, turns): (&Contender, &Vec<RoundResult>)| {
            let figures = Stats::with_resources(turns, task.bytes);
            let nodes = node_costs(peer, turns, figures.operations);
            PeerRow::new(peer.name.clone(), (&server, own), (figures, turns), nodes)
        };
        let peers: Vec<PeerRow> = self.peers.iter().zip(others).map(peer_row).collect();
        Row {
            case: task.case.clone(),
            clients: task.clients,
            bytes: task.bytes,
            nodes: node_costs(&self.server, own, server.operations),
            server,
            peer: peers.first().map(|peer| peer.figures.clone()),
            ratio: peers.first().and_then(|peer| peer.ratio),
            best: peers.iter().max_by(|a, b| a.figures.rate.total_cmp(&b.figures.rate)).cloned(),
            peers,
        }
    }

    pub(super) fn report(&self, repository: String, results: Results) -> Report {
        let registry = |one: &Contender| Registry {
            name: one.name.clone(),
            servers: one.target.urls(),
            processes: one.processes.clone(),
        };
        Report {
            servers: self.server.target.urls(),
            peer: self.peers.first().map(|peer| peer.target.url()),
            registries: self.contenders().map(registry).collect(),
            clients: self.clients,
            round_seconds: self.round.as_secs_f64(),
            rounds: self.rounds,
            repository,
            machine: None,
            rows: results.rows,
            errors: results.errors,
            first_error: results.first_error,
            unknown: results.unknown.into_iter().collect(),
            left: None,
        }
    }
}

impl Results {
    fn add(&mut self, case: &str, contender: &Contender, turn: &RoundResult) {
        self.errors += turn.round.errors;
        if let Some(why) = &turn.round.first_error {
            self.first_error.get_or_insert_with(|| format!("{case}: {why}, at {}", contender.name));
        }
        self.unknown.extend(turn.unknown.iter().cloned());
    }
}

fn node_costs(contender: &Contender, turns: &[RoundResult], operations: u64) -> Vec<NodeCost> {
    let cost = |(node, ops): (usize, &Address)| {
        let mut sum = Counters::default();
        for (before, after) in turns.iter().map(|turn| &turn.counters[node]) {
            sum.add(before, after);
        }
        sum.cost(ops, operations)
    };
    contender.ops.iter().enumerate().map(cost).collect()
}
