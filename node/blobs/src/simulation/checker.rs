//! Checks every log entry, every batch that a node applies, and every file that is created or deleted.
//!
//! Unlike a node, it sees the committed metadata and all disks. It ends the run at the first violated guarantee.

use trow_raft_consensus::Touched;
use trow_raft_state::View;
use trow_raft_types::{Command, Digest, MemberState, NodeId, Outcome, Rejection};

use super::process;
use super::scheduler::now;
use super::trace::Event;
use super::world::{BLOBS, GC, World};

/// Checks an entry that changed the metadata from `before` to `after`.
pub fn check_entry(world: &World, command: &Command, outcome: &Outcome, before: &View, after: &View) {
    if let Outcome::Rejected(rejection) = outcome {
        if matches!((command, rejection), (Command::CommitBlob { .. }, Rejection::StaleEvidence { .. })) {
            world.count(Event::StaleEvidenceRefused);
        }
        return;
    }
    event_of(command, before, after).into_iter().for_each(|event| world.count(event));
    world.guarantees().record(command, after);
    match command {
        Command::Tick { .. } | Command::FenceStore { .. } => return,
        Command::CommitBlob { digest, .. } => check_replicas(world, digest, after),
        Command::SetLost { digests, .. } => digests.iter().for_each(|it| check_replicas(world, it, after)),
        Command::Reclaim { blobs, .. } => {
            for digest in blobs.iter().filter(|digest| after.blob(digest).unwrap().is_none()) {
                world.count(Event::BlobReclaimed);
                world.guarantees().collected.insert(*digest);
                world.guarantees().set_replicas(*digest, |_| 0);
            }
        }
        Command::RemoveMember { node } | Command::EndDrain { node } => {
            if matches!(command, Command::RemoveMember { .. }) {
                for (digest, _) in BLOBS.iter().filter(|(digest, _)| world.has_file(*node, digest)) {
                    world.guarantees().set_replicas(*digest, |copies| copies.saturating_sub(1));
                }
            }
            process::stop(world, *node);
            world.machines().remove(node);
            world.voters().remove(node);
            return placement_changed(world, after);
        }
        Command::SetPartitions { .. } | Command::SetMemberState { .. } => {
            return placement_changed(world, after);
        }
        Command::PartitionReady { partitions, .. } => {
            let is_in = |digest: &Digest| partitions.iter().any(|(id, _)| *id == digest.partition());
            let blobs = BLOBS.iter().filter(|(digest, _)| is_in(digest));
            return blobs.for_each(|(digest, _)| check_replicas(world, digest, after));
        }
        _ => {}
    }
    let rows = world.guarantees().check_rows(after);
    rows.unwrap_or_else(|why| world.fail(why));
}

fn event_of(command: &Command, before: &View, after: &View) -> Option<Event> {
    let state = |node: &NodeId| before.member(*node).unwrap().map(|member| member.state);
    Some(match command {
        Command::SetMemberState { state: MemberState::Retired, .. } => Event::Retired,
        // Initial members are admitted before there are partitions.
        Command::SetMemberState { node, state: MemberState::Active }
            if state(node) == Some(MemberState::Joining) && before.partitions_base().unwrap() > 0 =>
        {
            Event::Joined
        }
        Command::EndDrain { .. } => Event::DrainEnded,
        Command::RemoveMember { .. } => Event::RemovedByForce,
        Command::SetPartitions { base: 1.., .. } => Event::PartitionsMoved,
        Command::PartitionReady { .. } => Event::PartitionsReady,
        Command::CommitBlob { .. } => Event::Committed,
        Command::MountBlob { .. } => Event::Mounted,
        Command::WantLinks { .. } => Event::LinkRenewed,
        Command::DeleteLink { .. } => Event::LinkDeleted,
        Command::PutManifest { .. } => Event::ManifestPut,
        Command::DeleteManifest { .. } => Event::ManifestDeleted,
        Command::Restore { .. } => Event::ManifestRestored,
        Command::SettleBlobs { .. } => Event::Settled,
        Command::GiveUpUndo { .. } => Event::UndoGivenUp,
        Command::FenceStore { .. } => Event::Fenced,
        Command::Reclaim { links, blobs, .. }
            if links.iter().any(|(repo, digest)| after.link(repo, digest).unwrap().is_some())
                || blobs.iter().any(|digest| after.blob(digest).unwrap().is_some()) =>
        {
            Event::ReclaimCameTooLate
        }
        _ => return None,
    })
}

/// A cluster with fewer members or owners guarantees fewer replicas.
fn placement_changed(world: &World, view: &View) {
    let quorum = view.write_quorum().unwrap();
    for (digest, _) in BLOBS.iter() {
        let owners = view.partition(digest.partition()).unwrap().owners.len();
        world.guarantees().set_replicas(*digest, |copies| copies.min(quorum).min(owners.max(1)));
        check_replicas(world, digest, view);
    }
}

fn check_replicas(world: &World, digest: &Digest, view: &View) {
    let Some(row) = view.blob(digest).unwrap() else { return };
    let (holders, promised) = (world.replicas(digest), world.guarantees().replicas(digest));
    if holders.len() < promised {
        world.fail(format!(
            "a blob has too few copies: {digest} is on {holders:?}, and {promised} are promised"
        ));
    } else if row.lost && promised > 0 {
        world.fail(format!("a blob counts as lost: {digest} is on {holders:?}"));
    }
    let owners = view.partition(digest.partition()).unwrap().owners;
    if !row.lost && owners.iter().all(|owner| owner.ready && holders.contains(&owner.node)) {
        let repaired = owners.len().min(view.write_quorum().unwrap());
        world.guarantees().set_replicas(*digest, |copies| copies.max(repaired));
    }
}

/// Checks the node's files after one of its tasks was polled.
pub fn check_disk(world: &World, node: NodeId) {
    let touched = {
        let mut machines = world.machines();
        let Some(machine) = machines.get_mut(&node) else { return };
        let Some(process) = &machine.process else { return };
        if process.store.changes().position() == machine.watched {
            return;
        }
        let touched;
        (touched, machine.watched) = process.store.changes().since(machine.watched);
        touched
    };
    let view = world.log.view();
    for touched in touched {
        let Touched::Blob(digest) = touched else { panic!("a store changed too much in one step") };
        let what = format!("n{} {digest}", node.0);
        let is_uploaded = world.guarantees().uploaded.contains(&(node, digest));
        match (world.has_file(node, &digest), view.blob(&digest).unwrap().is_some()) {
            (true, _) if is_uploaded => {
                world.guarantees().first_stored.entry((node, digest)).or_insert_with(now);
                world.write(format_args!("held by {what}"));
            }
            (true, _) => world.record(Event::CopyMade, what),
            (false, true) => world.record(Event::SurplusCopyRemoved, what),
            (false, false) if world.guarantees().collected.contains(&digest) => {
                world.record(Event::GarbageRemoved, what);
            }
            (false, false) => {
                let held = world.guarantees().first_stored.remove(&(node, digest));
                if held.is_some_and(|held| now() < held + GC.grace) {
                    world.fail(format!("an unknown file was deleted within its grace: {what}"));
                }
                world.write(format_args!("unknown file deleted by {what}"));
            }
        }
        check_replicas(world, &digest, &view);
    }
}

/// Checks the node's metadata after it applied a batch.
pub fn check_state(world: &World, node: NodeId, view: &View) {
    if !world.log.agrees(view) {
        world.fail(format!("a state differs: that of n{} at entry {}", node.0, view.applied().unwrap()));
    }
}
