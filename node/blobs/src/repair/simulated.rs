//! The loop of [`Repair::run`] for the simulation, which cannot use Tokio's tasks and timers.
//!
//! The production code decides what is compared, fetched, settled, reported and marked as lost. Only the retry
//! times are random. There is no hourly comparison, so nothing may depend on one.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{Either, select};
use tokio::sync::mpsc;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Outcome, PartitionId};

use super::{Repair, TaskDone, fetch, settle};
use crate::simulation::clock::{Instant, timeout_at};
use crate::simulation::scheduler::{block_on, spawn, up_to, wait_for_disk};

/// Longer than any simulation takes, in real or simulated time.
const NEVER: Duration = Duration::from_secs(86_400);

/// Repairs the first `partitions` partitions. Never returns.
pub async fn run(mut repair: Repair, partitions: usize) {
    let mut applied = repair.state.applied.clone();
    let (done, mut finished) = mpsc::unbounded_channel();
    let (past, mut retry_at) = (tokio::time::Instant::now(), Instant::now());
    repair.work.partitions.extend(PartitionId::all());
    loop {
        applied.mark_unchanged();
        repair.queue_changes();
        repair.work.partitions.retain(|id| usize::from(id.index()) < partitions);
        if !repair.work.blobs.is_empty() || !repair.work.partitions.is_empty() {
            block_on(repair.compare());
            wait_for_disk().await;
        }
        let retries = retry_at <= Instant::now();
        if retries {
            retry_at = Instant::now() + Duration::from_millis(300) + up_to(2000);
        }
        // The work queue uses the real clock, so move each deadline far enough that the clock has no effect.
        let work = &mut repair.work;
        for attempt in work.missing.values_mut().chain(work.unsettled.values_mut()) {
            attempt.at = if retries || attempt.tries == 0 { past } else { past + NEVER };
        }
        work.report_after = work.report_after.map(|_| if retries { past } else { past + NEVER });
        start(&mut repair, &done);
        let work = &repair.work;
        let is_idle = work.missing.is_empty() && work.unsettled.is_empty() && work.unready.is_empty();
        let wake = if is_idle { Instant::now() + NEVER } else { retry_at };
        let (task, changed) = (pin!(finished.recv()), pin!(applied.changed()));
        if let Ok(Either::Left((Some(task), _))) = timeout_at(wake, select(task, changed)).await {
            finish(&mut repair, task);
        }
    }
}

fn start(repair: &mut Repair, done: &mpsc::UnboundedSender<TaskDone>) {
    let node = repair.state.me;
    let mut tasks = Vec::new();
    for digest in repair.work.start_fetches() {
        let (store, cluster_state, others) =
            (repair.store.clone(), repair.state.clone(), repair.others.clone());
        let limit = repair.limit.clone();
        let fetched = async move { fetch::fetch(&store, &cluster_state, &others, &limit, digest).await };
        tasks.push(fetched.map(move |outcome| TaskDone::Fetch(digest, outcome)).boxed());
    }
    if let Some(asked) = repair.work.start_settling() {
        let (store, cluster_state, others) =
            (repair.store.clone(), repair.state.clone(), repair.others.clone());
        let settled = async move {
            let left = settle::settle(&store, &cluster_state, &others, asked.clone()).await;
            TaskDone::Settle { asked, left }
        };
        tasks.push(settled.boxed());
    }
    if let Some(partitions) = repair.work.start_reporting() {
        let generation = repair.store.generation();
        let command = Command::PartitionReady { node, generation, partitions: partitions.clone() };
        let reported = repair.state.propose(SYSTEM, command).map(|reported| {
            let is_done = reported.is_ok_and(|applied| applied.outcome == Outcome::Done);
            TaskDone::Report { partitions, is_done }
        });
        tasks.push(reported.boxed());
    }
    for task in tasks {
        let done = done.clone();
        spawn(Some(node), task.map(move |task| drop(done.send(task))));
    }
}

fn finish(repair: &mut Repair, task: TaskDone) {
    let TaskDone::Fetch(digest, outcome) = task else { return repair.finish(task) };
    if let Some(seen) = repair.work.fetched(digest, outcome) {
        let recorded = repair.state.propose(SYSTEM, Command::SetLost { digests: vec![digest], seen });
        spawn(Some(repair.state.me), recorded.map(drop));
    }
}
