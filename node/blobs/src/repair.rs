//! Restores missing replicas by fetching the blobs that this node should store but does not.
//!
//! The node compares the partitions that it owns with its files: all of them at startup and every hour, and
//! those affected by each metadata change in between. A new blob therefore gets its remaining replicas right
//! after its push, and a lost node's replicas are restored as soon as its partitions have new owners.
//!
//! Repair reports three things to the cluster: that a partition is complete on this node, that a blob has
//! reached its owners so that other nodes need not keep it (*settling*), and that no member has a blob (*lost*).
//! A partition is reported complete only for an assignment applied before the comparison began. Repair never
//! deletes anything.

mod blocked;
mod compare;
mod fetch;
mod metrics;
pub mod rate_limit;
mod settle;
#[cfg(test)]
pub(crate) mod simulated;
#[cfg(test)]
mod tests;
mod work;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use trow_raft_consensus::Touched;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Digest, Outcome, PartitionId};

use crate::ClusterState;
use crate::peer_ops::PeerOps;
use crate::store::Store;
pub use blocked::BlockedQuery;
use compare::Differences;
pub use compare::{missing, vanished};
use fetch::FetchOutcome;
pub use metrics::RepairMetrics;
pub use rate_limit::RateLimiter;
use work::{RETRY, WorkQueue};

/// The interval between full comparisons.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(3600);
/// The number of partitions compared before yielding to other work.
const PARTITION_BATCH: usize = 32;
/// The minimum interval between comparisons of individual blobs. The first after an idle period starts
/// immediately, and a burst shares one switch to a blocking thread.
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// The delay per rank for which an owner lets the owners before it settle a blob.
const SETTLE_STAGGER: Duration = Duration::from_secs(2);

/// Repairs one store.
pub struct Repair {
    store: Store,
    state: ClusterState,
    others: PeerOps,
    limit: Arc<rate_limit::RateLimiter>,
    metrics: RepairMetrics,
    work: WorkQueue,
    tasks: JoinSet<TaskDone>,
    /// The channel for queries about blocked partitions.
    queries: (mpsc::Sender<blocked::Query>, mpsc::Receiver<blocked::Query>),
}

/// The result of a task.
enum TaskDone {
    Fetch(Digest, FetchOutcome),
    Settle { asked: Vec<Digest>, left: Vec<Digest> },
    Report { partitions: Vec<(PartitionId, u64)>, is_done: bool },
    RecordLost,
}

impl Repair {
    /// Creates the repair task for this node's store. It fetches at most `rate` bytes per second; 0 is unlimited.
    pub fn new(store: Store, cluster_state: ClusterState, others: PeerOps, rate: u64) -> Repair {
        let limit = Arc::new(rate_limit::RateLimiter::new(rate));
        let meter = RepairMetrics::new(Arc::clone(&limit));
        let (work, tasks, questions) = (WorkQueue::default(), JoinSet::new(), mpsc::channel(1));
        Repair { store, state: cluster_state, others, limit, metrics: meter, work, tasks, queries: questions }
    }

    /// Returns a handle for querying the blocked partitions once repair is running.
    pub fn blocked_query(&self) -> BlockedQuery {
        BlockedQuery::new(self.queries.0.clone())
    }

    /// Returns the repair metrics.
    pub fn metrics(&self) -> &RepairMetrics {
        &self.metrics
    }

    /// Runs repair until the node stops.
    pub async fn run(mut self) {
        let mut applied = self.state.applied.clone();
        let mut damaged = self.store.repair_hints();
        let (mut full_at, mut compare_at) = (Instant::now(), Instant::now());
        loop {
            if full_at <= Instant::now() {
                self.work.position = self.state.changes.position();
                self.work.partitions.extend(PartitionId::all());
                full_at = Instant::now() + FULL_SCAN_INTERVAL;
            }
            if compare_at <= Instant::now() {
                applied.mark_unchanged();
                let pushes = self.state.changes.pushes();
                self.queue_changes();
                let has_blobs = !self.work.blobs.is_empty();
                self.compare().await;
                self.work.observe_pushes(pushes, Instant::now());
                if has_blobs && self.work.partitions.is_empty() {
                    compare_at = Instant::now() + BATCH_DELAY;
                }
            }
            self.start_fetching();
            self.start_settling();
            self.start_reporting();
            self.metrics.queue.set(self.work.missing.len() as i64);
            let gathers = compare_at > Instant::now();
            let due = if gathers { Some(compare_at) } else { self.work.next_due() };
            let wake = due.map_or(full_at, |due| due.min(full_at));
            tokio::select! {
                changed = applied.changed(), if !gathers => if changed.is_err() { return },
                digest = damaged.recv() => match digest {
                    Ok(digest) => { self.work.blobs.insert(digest); }
                    Err(RecvError::Lagged(_)) => full_at = Instant::now(),
                    Err(RecvError::Closed) => return,
                },
                Some(finished) = self.tasks.join_next() => {
                    match finished {
                        Ok(finished) => self.finish(finished),
                        Err(err) if err.is_panic() => std::panic::resume_unwind(err.into_panic()),
                        Err(_) => return,
                    }
                }
                // The channel never closes, because `self` owns a sender.
                Some(question) = self.queries.1.recv() => {
                    let _ = question.send(blocked::find(&self.work));
                }
                _ = timeout_at(wake, std::future::pending::<()>()) => {}
            }
        }
    }

    /// Queues the blobs and partitions affected by recent metadata changes.
    fn queue_changes(&mut self) {
        let (touched, position) = self.state.changes.since(self.work.position);
        self.work.position = position;
        for touched in touched {
            match touched {
                Touched::Blob(digest) => self.work.blobs.insert(digest),
                Touched::Partition(id) => self.work.partitions.insert(id),
            };
        }
    }

    /// Compares the queued blobs, and then the queued partitions.
    async fn compare(&mut self) {
        if self.work.blobs.is_empty() && self.work.partitions.is_empty() {
            return;
        }
        let blobs = std::mem::take(&mut self.work.blobs);
        let room = self.work.has_capacity();
        let partitions: Vec<PartitionId> =
            self.work.partitions.iter().copied().take(if room { PARTITION_BATCH } else { 0 }).collect();
        for id in &partitions {
            self.work.partitions.remove(id);
        }
        let (store, cluster_state) = (self.store.clone(), self.state.clone());
        let asked = partitions.clone();
        let compared = tokio::task::spawn_blocking(move || {
            let view = cluster_state.view()?;
            let (mut single, mut whole) = (Differences::default(), Differences::default());
            for digest in &blobs {
                compare::blob(&store, &view, cluster_state.me, digest, &mut single)?;
            }
            for id in asked {
                compare::partition(&store, &view, cluster_state.me, id, &mut whole)?;
            }
            Ok::<_, trow_raft_state::StateError>((single, whole))
        });
        match compared.await {
            Ok(Ok((single, whole))) => {
                let cluster_state = &self.state;
                self.work.compared(&[], single, |digest| settle_delay(cluster_state, digest));
                self.work.compared(&partitions, whole, |digest| settle_delay(cluster_state, digest));
            }
            Ok(Err(err)) => {
                tracing::error!(cause = %err, "repair failed to read the metadata store, will retry");
                self.work.partitions.extend(PartitionId::all());
                tokio::time::sleep(RETRY.1).await;
            }
            Err(err) if err.is_panic() => std::panic::resume_unwind(err.into_panic()),
            Err(_) => {}
        }
    }

    fn start_fetching(&mut self) {
        for digest in self.work.start_fetches() {
            let (store, cluster_state, others) =
                (self.store.clone(), self.state.clone(), self.others.clone());
            let limit = Arc::clone(&self.limit);
            self.tasks.spawn(async move {
                TaskDone::Fetch(digest, fetch::fetch(&store, &cluster_state, &others, &limit, digest).await)
            });
        }
    }

    fn start_settling(&mut self) {
        let Some(asked) = self.work.start_settling() else { return };
        let (store, cluster_state, others) = (self.store.clone(), self.state.clone(), self.others.clone());
        self.tasks.spawn(async move {
            let left = settle::settle(&store, &cluster_state, &others, asked.clone()).await;
            TaskDone::Settle { asked, left }
        });
    }

    /// Reports the complete partitions.
    fn start_reporting(&mut self) {
        let Some(partitions) = self.work.start_reporting() else { return };
        let (cluster_state, generation) = (self.state.clone(), self.store.generation());
        self.tasks.spawn(async move {
            let node = cluster_state.me;
            let command = Command::PartitionReady { node, generation, partitions: partitions.clone() };
            let reported = cluster_state.propose(SYSTEM, command).await;
            let is_done = reported.is_ok_and(|applied| applied.outcome == Outcome::Done);
            TaskDone::Report { partitions, is_done }
        });
    }

    fn finish(&mut self, finished: TaskDone) {
        match finished {
            TaskDone::Fetch(digest, outcome) => {
                self.metrics.record_fetch(&outcome);
                if let Some(seen) = self.work.fetched(digest, outcome) {
                    self.record_lost(digest, seen);
                }
            }
            TaskDone::Settle { asked, left } => self.work.settled(asked, &left),
            TaskDone::Report { partitions, is_done } => self.work.reported(partitions, is_done),
            TaskDone::RecordLost => {}
        }
    }

    /// Marks the blob as lost, as of the log index `seen`.
    fn record_lost(&mut self, digest: Digest, seen: u64) {
        tracing::error!(%digest, "blob has no replicas, marking it as lost");
        let state = Arc::clone(&self.state.source);
        self.tasks.spawn(async move {
            let _ = state.propose(SYSTEM, Command::SetLost { digests: vec![digest], seen }).await;
            TaskDone::RecordLost
        });
    }
}

/// Returns how long this node lets the owners before it settle the blob.
fn settle_delay(cluster_state: &ClusterState, digest: &Digest) -> Duration {
    let partition = cluster_state.view().and_then(|view| view.partition(digest.partition()));
    let rank = partition
        .ok()
        .and_then(|partition| partition.owners.iter().position(|owner| owner.node == cluster_state.me));
    SETTLE_STAGGER.saturating_mul(rank.unwrap_or(0) as u32)
}
