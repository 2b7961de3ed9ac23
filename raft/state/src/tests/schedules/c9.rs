//! C9: machines are replaced one after the other, the next as soon as the one before is ready.

use trow_raft_types::{Command, Digest, Generation, MemberState, NodeId, Outcome, PartitionId, Planted};

use super::super::bench::{Bench, commit, held_by, member, node};
use super::Disks;
use crate::placement::plan;
use crate::placement::readiness::NewMember;
#[cfg(debug_assertions)]
use trow_raft_types::Variant;

struct World {
    bench: Bench,
    disks: Disks,
    blobs: Vec<Digest>,
    planted: Planted,
    seq: u64,
}

impl World {
    /// `nodes` members with the copies that they should have.
    fn new(planted: Planted, nodes: u64) -> World {
        let bench = Bench::born(planted, nodes, 3).raised();
        let blobs = (0..12).map(|n: u32| Digest::sha256(&n.to_be_bytes())).collect();
        let mut world = World { bench, disks: Disks::default(), blobs, planted, seq: 0 };
        world.place();
        for digest in world.blobs.clone() {
            let owners = world.bench.view().partition(digest.partition()).unwrap().owners;
            let owners: Vec<u64> = owners.iter().map(|owner| owner.node.0).collect();
            world.disks.store(&owners, digest);
            world.done(commit("r", digest, held_by(&owners)));
        }
        for number in 1..=nodes {
            while world.copies(number) {}
        }
        world
    }

    /// Proposed by nobody whose machine is replaced.
    fn done(&mut self, command: Command) {
        self.seq += 1;
        let applied = self.bench.run_as(node(999), 1, self.seq, command.clone());
        assert_eq!(applied.outcome, Outcome::Done, "{command:?}");
    }

    /// As the leader does; whether anything moves.
    fn place(&mut self) -> bool {
        let view = self.bench.view();
        let (members, partitions) = (view.members().unwrap(), view.partitions().unwrap());
        let live = members.iter().map(|member| member.id).collect();
        let owners = plan(&members, &partitions, 3, &live);
        let moves = !owners.is_empty();
        if moves {
            let base = view.partitions_base().unwrap();
            self.done(Command::SetPartitions { owners, base });
        }
        moves
    }

    /// One node gets the blobs of one of its partitions, if anybody has them, and says so of all that are
    /// complete then; whether there was anything to do.
    fn copies(&mut self, number: u64) -> bool {
        let view = self.bench.view();
        let (mut ready, mut fetched) = (Vec::new(), false);
        for (id, row) in PartitionId::all().zip(view.partitions().unwrap()) {
            let mine = row.owners.iter().find(|owner| owner.node == node(number) && !owner.ready);
            let Some(mine) = mine else { continue };
            let is_lacking =
                |digest: &&Digest| digest.partition() == id && !self.disks.has(node(number), digest);
            let lacking: Vec<Digest> = self.blobs.iter().filter(is_lacking).copied().collect();
            if !lacking.is_empty() && std::mem::replace(&mut fetched, true) {
                continue;
            }
            for digest in lacking {
                if self.disks.copies(&digest) > 0 {
                    self.disks.store(&[number], digest);
                }
            }
            ready.push((id, mine.added_at));
        }
        let any = !ready.is_empty();
        let (node, generation) = (node(number), Generation(1));
        self.done(Command::PartitionReady { node, generation, partitions: ready });
        any
    }

    fn is_ready(&self, id: NodeId) -> bool {
        let view = self.bench.view();
        let (members, partitions) = (view.members().unwrap(), view.partitions().unwrap());
        let newcomer =
            NewMember { id, members: &members, partitions: &partitions, rf: 3, planted: self.planted };
        newcomer.waiting_for(|_, _| false).is_none()
    }

    /// The disk of `old` is lost, and `new` joins in its place. The newcomer copies first; the others get
    /// their turn only while it waits for them.
    fn replace(&mut self, old: u64, new: u64) -> Result<(), String> {
        self.disks.lose(old);
        self.done(Command::RemoveMember { node: node(old) });
        self.place();
        self.done(Command::ChangeMember { member: member(new) });
        if self.is_ready(node(new)) {
            return Err("a learner is ready".into());
        }
        self.done(Command::SetMemberState { node: node(new), state: MemberState::Active });
        self.place();
        while !self.is_ready(node(new)) {
            let others = self.bench.view().members().unwrap().into_iter().map(|member| member.id.0);
            let mut turns = std::iter::once(new).chain(others);
            if !turns.any(|number| self.copies(number)) && !self.place() {
                return Err(format!("{new} never becomes ready"));
            }
        }
        match self.blobs.iter().filter(|digest| self.disks.copies(digest) == 0).count() {
            0 => Ok(()),
            lost => Err(format!("{lost} blobs are gone after {new} took the place of {old}")),
        }
    }
}

/// A blob is acknowledged by two members that do not own it, and its owners have yet to fetch it. The
/// machines of both are replaced, the second as soon as the first one's is ready.
fn holders_that_own_nothing_of_it(planted: Planted) -> Result<(), String> {
    let mut world = World::new(planted, 5);
    let x = Digest::sha256(b"on its way");
    let owners = world.bench.view().partition(x.partition()).unwrap().owners;
    let is_owner = |number: &u64| owners.iter().any(|owner| owner.node == node(*number));
    let holders: Vec<u64> = (1..=5).filter(|number| !is_owner(number)).collect();
    world.disks.store(&holders, x);
    world.done(commit("r", x, held_by(&holders)));
    world.blobs.push(x);
    for old in holders {
        world.replace(old, old + 5)?;
    }
    Ok(())
}

fn schedule(planted: Planted) -> Result<(), String> {
    holders_that_own_nothing_of_it(planted)?;
    every_machine_twice(planted)
}

fn every_machine_twice(planted: Planted) -> Result<(), String> {
    for nodes in [3, 5] {
        let mut world = World::new(planted, nodes);
        for old in 1..=2 * nodes {
            world.replace(old, old + nodes)?;
        }
    }
    Ok(())
}

#[test]
fn c9_replacing_every_machine_loses_nothing() {
    assert_eq!(schedule(Planted::NONE), Ok(()));
}

#[cfg(debug_assertions)]
#[test]
fn c9_ready_when_admitted_is_caught() {
    super::is_caught(schedule, Variant::C9ReadyWhenAdmitted);
}

#[cfg(debug_assertions)]
#[test]
fn c9_forgetting_what_a_removed_member_held_away_is_caught() {
    super::is_caught(schedule, Variant::C9AwayForgotten);
}
