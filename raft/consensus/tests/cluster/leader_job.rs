//! Jobs that run only on the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use trow_raft_consensus::{Job, Metadata};
use trow_raft_types::NodeId;
use trow_raft_types::command::LEVEL;

use crate::common::{Cluster, eventually};

const JOB: Job = Job { name: "test", interval: Duration::from_millis(1), level: LEVEL };

/// The nodes on which a run is in progress.
type Running = Arc<Mutex<BTreeSet<NodeId>>>;

/// A run that ends only when it is cancelled.
struct Run(NodeId, Running);

impl Drop for Run {
    fn drop(&mut self) {
        self.1.lock().remove(&self.0);
    }
}

/// Fails its first two runs, and never finishes the third.
async fn fail_then_hang(metadata: Metadata, running: Running) {
    let runs = AtomicU32::new(0);
    let work = || async {
        if runs.fetch_add(1, SeqCst) < 2 {
            return Err("not yet");
        }
        running.lock().insert(metadata.id());
        let _run = Run(metadata.id(), running.clone());
        std::future::pending::<Result<(), _>>().await
    };
    metadata.every(JOB, work).await;
}

async fn count_runs(metadata: Metadata, job: Job, runs: Arc<AtomicU32>) {
    metadata.every(job, || async { Ok::<_, String>(runs.fetch_add(1, SeqCst)) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_follows_the_leader_and_needs_a_quorum_and_its_feature_level() {
    let cluster = Cluster::new(3).await;
    let running = Running::default();
    let forbidden_runs = Arc::new(AtomicU32::new(0));
    let mut jobs = JoinSet::new();
    for node in &cluster.nodes {
        jobs.spawn(fail_then_hang(node.metadata.clone(), running.clone()));
        for job in [Job { level: LEVEL + 1, ..JOB }, Job { interval: Duration::ZERO, ..JOB }] {
            jobs.spawn(count_runs(node.metadata.clone(), job, forbidden_runs.clone()));
        }
    }
    let running_on = || running.lock().iter().copied().collect::<Vec<_>>();
    let runs_on_leader = || matches!(running_on()[..], [node] if cluster.node(node).metadata.is_leader());
    let isolate = |node| cluster.nodes.iter().for_each(|other| cluster.net.cut(node, other.id));
    eventually("the job runs on the leader", runs_on_leader).await;

    let first = cluster.leader().await;
    isolate(first);
    eventually("the job moves to the next leader", || runs_on_leader() && running_on() != [first]).await;

    cluster.nodes.iter().for_each(|node| isolate(node.id));
    eventually("the job is cancelled without a quorum", || running_on().is_empty()).await;

    cluster.net.heal();
    eventually("the job starts again", runs_on_leader).await;
    assert_eq!(forbidden_runs.load(SeqCst), 0);
    jobs.shutdown().await;
    cluster.stop().await;
}
