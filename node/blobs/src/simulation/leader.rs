//! The simulated leader, which runs the controller, advances cluster time and collects garbage.
//!
//! It decides from its own metadata, which may be stale. A former leader's proposals may still arrive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use trow_raft_state::Position;
use trow_raft_state::controller::{Observed, Step, decide};
use trow_raft_state::level_rise::StoredWindow;
use trow_raft_types::command::LEVEL;
use trow_raft_types::{Command, MemberState, NodeId, Outcome};

use super::clock::{Instant, sleep};
use super::process::Process;
use super::scheduler::{pick, spawn};
use super::trace::Event;
use super::world::{GC, Phase, World, partitions};
use crate::gc::unused::{due_before, due_blobs};

/// The interval of the leader's loops.
const INTERVAL: Duration = Duration::from_millis(500);
/// `repair.grace`.
const GRACE: Duration = Duration::from_secs(5);

/// Keeps a voter elected while there is a quorum, preferably one that is not draining.
pub async fn elect(world: Arc<World>) {
    // The leader with its boot number, and a guard that ends its term on drop.
    let mut term: Option<((NodeId, u64), watch::Receiver<()>)> = None;
    while world.phase() < Phase::Waiting {
        let view = world.log.view();
        let voters = world.voters().clone();
        let able = voters.into_iter().filter(|node| world.reaches_log(*node));
        let able = able.map(|node| (node, world.machines()[&node].boots));
        let stays = |node| view.member(node).unwrap().is_some_and(|row| row.state != MemberState::Draining);
        let (staying, leaving): (Vec<_>, Vec<_>) = able.partition(|(node, _)| stays(*node));
        let able = if staying.is_empty() { leaving } else { staying };
        if term.as_ref().is_none_or(|(leader, _)| !able.contains(leader)) || world.should_inject(60) {
            term = pick(&able).map(|(node, boot)| {
                world.record(Event::LeaderElected, format_args!("n{}", node.0));
                let (lasts, term) = watch::channel(());
                let process = world.connected(node).unwrap();
                spawn(Some(node), control(world.clone(), process.clone(), lasts.clone()));
                spawn(Some(node), async move {
                    while !lasts.is_closed() {
                        collect_garbage(&process).await;
                        sleep(GC.interval).await;
                    }
                });
                ((node, boot), term)
            });
        }
        sleep(INTERVAL).await;
    }
}

async fn control(world: Arc<World>, process: Process, term: watch::Sender<()>) {
    while process.state.confirmed().await.is_err() && !term.is_closed() {
        sleep(INTERVAL).await;
    }
    let mut ticked = Instant::now();
    while !term.is_closed() {
        if let Some(Step { command, voters }) = next_step(&world, &process) {
            let is_committed = match command {
                Some(command) => process.propose(command).await.is_some(),
                None => world.reaches_log(process.state.me),
            };
            if let Some(mut voters) = voters.filter(|_| is_committed && !term.is_closed()) {
                voters.retain(|voter| world.machines().contains_key(voter));
                world.write(format_args!("the voters are {voters:?}"));
                *world.voters() = voters;
            }
        }
        if ticked.elapsed() >= GC.tick {
            let elapsed = std::mem::replace(&mut ticked, Instant::now()).elapsed().as_millis() as u64;
            process.propose(Command::Tick { elapsed }).await;
        }
        sleep(INTERVAL).await;
    }
}

fn next_step(world: &World, process: &Process) -> Option<Step> {
    let view = process.view();
    let members = view.members().unwrap();
    let ids = || members.iter().map(|member| member.id);
    let away: BTreeSet<_> = ids().filter(|id| !view.away_on(*id, None, 1).unwrap().is_empty()).collect();
    let silence: BTreeMap<_, _> = ids().filter_map(|id| Some((id, world.since_contact(id)?))).collect();
    let behind = |node: Process| *world.log.last.borrow() - *node.state.applied.borrow();
    let lag: BTreeMap<_, _> = ids().filter_map(|id| Some((id, behind(world.connected(id)?)))).collect();
    decide(&Observed {
        me: process.state.me,
        members: &members,
        voters: &world.voters(),
        partitions: &partitions(&view),
        base: view.partitions_base().unwrap(),
        away: &away,
        // The simulated nodes have no cache, and must keep their promises even if they leave during a request.
        released: &ids().collect(),
        since_last_contact: &silence,
        lag: &lag,
        grace: GRACE,
        rf: view.rf().unwrap(),
        level: view.level().unwrap(),
        supported: LEVEL,
        rollback_window: &StoredWindow::default(),
        level_delay: 0,
        time: view.time().unwrap(),
    })
}

/// Mirrors the steps of `gc/unused.rs`, which needs the real handle: one page each of undo, links and blobs.
async fn collect_garbage(process: &Process) -> Option<()> {
    let (read, first) = (|| process.state.confirmed(), Position::default());
    let take = |command| async { process.propose(command).await.filter(|done| *done == Outcome::Done) };
    let before = due_before(&read().await.ok()?, GC).unwrap()?;
    let undoable = read().await.ok()?.undoable(&first).unwrap().items;
    if let Some(last) = undoable.iter().rfind(|one| one.since.time < before) {
        take(Command::GiveUpUndo { through: last.since.index }).await?;
    }
    let unused = read().await.ok()?.unused_links(&first).unwrap().items;
    let links: Vec<_> =
        unused.into_iter().filter(|link| link.since < before).map(|link| (link.repo, link.digest)).collect();
    if !links.is_empty() {
        take(Command::Reclaim { links, blobs: Vec::new(), before }).await?;
    }
    let (due, _) = due_blobs(&read().await.ok()?, &first, before).unwrap();
    if !due.is_empty() {
        let blobs = due.into_iter().map(|(digest, _)| digest).collect();
        take(Command::Reclaim { links: Vec::new(), blobs, before }).await?;
    }
    Some(())
}
