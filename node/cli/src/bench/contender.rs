//! A registry under test, and the resources that it uses per round.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::address::Address;
use super::connection::transfer_timeout;
use super::error::BenchError;
use super::load::{Load, Round};
use super::metrics::Counters;
use super::process::Usage;
use super::target::Target;
use super::work::Work;

/// The interval between replication checks. Each check costs the nodes CPU time, which is being measured.
const POLL: Duration = Duration::from_millis(50);

/// Trow's default replication factor.
const REPLICAS: usize = 3;

/// A registry under test.
#[derive(Debug)]
pub struct Contender {
    /// The name in the report.
    pub name: String,
    /// The client endpoints.
    pub target: Target,
    /// The ops listeners of its nodes, if it is Trow.
    pub ops: Vec<Address>,
    /// The IDs of its processes, if they run on this host.
    pub processes: Vec<u32>,
}

/// The measurements of one round on one registry.
#[derive(Debug, Default)]
pub(super) struct RoundResult {
    pub(super) round: Round,
    /// The number of operations started.
    pub(super) started: u64,
    /// The CPU time of the registry's processes until replication finished, and their memory at that point.
    pub(super) usage: Option<Usage>,
    /// The CPU time of this process.
    pub(super) client_cpu_seconds: Option<f64>,
    /// The time from the last response until replication finished.
    pub(super) replication_lag: Option<Duration>,
    /// The counters of its nodes, before and after.
    pub(super) counters: Vec<(Counters, Counters)>,
    /// The results that could not be measured, with reasons.
    pub(super) unknown: Vec<String>,
}

impl Contender {
    /// Fails if a node is unreachable. Waits briefly for nodes that are still counting their blobs.
    pub(super) async fn check(&self) -> Result<(), BenchError> {
        self.target.check().await?;
        let begin = Instant::now();
        while Counters::read(&self.ops).await?.iter().any(|node| node.counting)
            && begin.elapsed() < transfer_timeout(0)
        {
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Runs round `number` of a case.
    pub(super) async fn run_round(
        &self,
        work: &Arc<Work>,
        clients: usize,
        time: Duration,
        number: usize,
    ) -> Result<RoundResult, BenchError> {
        let numbers = Arc::new(AtomicU64::new(0));
        let load = Load {
            // Rotate the nodes, or a single client would reach the leader either always or never.
            target: self.target.rotated(number),
            work: work.clone(),
            clients,
            numbers: numbers.clone(),
            limit: work.limit(),
            time,
            retries: 0,
        };
        let mut turn = RoundResult::default();
        let own_cpu = || Usage::of(&[std::process::id()]).ok().map(|usage| usage.cpu_seconds);
        let before = Counters::read(&self.ops).await?;
        let (used, own) = (Usage::of(&self.processes), own_cpu());
        turn.round = load.run().await;
        turn.client_cpu_seconds = own_cpu().zip(own).map(|(after, before)| after - before);
        turn.started = numbers.load(Ordering::Relaxed).min(work.limit());
        let mut complete = true;
        if work.stored_length().is_some() && self.target.nodes() > self.ops.len().max(1) {
            // Replication continues after the response, and cannot be observed on all nodes.
            complete = self.processes.is_empty();
        } else if let Some(length) = work.stored_length().filter(|_| !self.ops.is_empty()) {
            turn.replication_lag = self.wait_for_replicas(&before, length, turn.round.operations()).await?;
            complete = turn.replication_lag.is_some();
        }
        if !complete {
            turn.unknown.push(self.replication_timeout_message());
        }
        match used.and_then(|before| Ok((before, Usage::of(&self.processes)?))) {
            Ok((before, after)) if complete && !self.processes.is_empty() => {
                turn.usage = Some(Usage { cpu_seconds: after.cpu_seconds - before.cpu_seconds, ..after });
            }
            Ok(_) => {}
            Err(why) => {
                turn.unknown.push(format!("failed to read the CPU and memory usage of {}: {why}", self.name))
            }
        }
        turn.counters = before.into_iter().zip(Counters::read(&self.ops).await?).collect();
        Ok(turn)
    }

    /// Waits until the nodes have stored all replicas of `count` blobs of `length` bytes since `before`.
    ///
    /// Returns the time taken, or `None` if replication stopped making progress.
    pub(super) async fn wait_for_replicas(
        &self,
        before: &[Counters],
        length: u64,
        count: u64,
    ) -> Result<Option<Duration>, BenchError> {
        if before.iter().any(|node| node.counting) {
            return Ok(None);
        }
        let held = |nodes: &[Counters]| nodes.iter().map(|node| node.blob_bytes).sum::<f64>();
        let wanted = held(before) + (length * count) as f64 * REPLICAS.min(self.ops.len()) as f64;
        let begin = Instant::now();
        let (mut most, mut grown_at) = (0.0, begin);
        while grown_at.elapsed() < transfer_timeout(length) {
            let now = held(&Counters::read(&self.ops).await?);
            if now >= wanted {
                return Ok(Some(begin.elapsed()));
            }
            if now > most {
                (most, grown_at) = (now, Instant::now());
            }
            // Polling costs the nodes CPU time, so back off. The result may be too long by an eighth.
            tokio::time::sleep(POLL.max(begin.elapsed() / 8)).await;
        }
        Ok(None)
    }

    /// Returns the message for when [`Contender::wait_for_replicas`] gives up.
    pub(super) fn replication_timeout_message(&self) -> String {
        format!(
            "replication in {} did not finish, so the cost of pushes is unknown; pass the ops listener of every \
             node, or none if the replication factor is below 3",
            self.name
        )
    }
}
