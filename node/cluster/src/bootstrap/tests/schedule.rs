//! Rule C4 of `docs/development/protocol.md` without a network: nodes ask each other, decide by the answers, are cut off, pause between
//! asking and deciding, and lose their disks.
//!
//! Two nodes must never start consensus with different founders that share a node (two first entries under one log id),
//! or with fewer founders than expected (two clusters).

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use trow_raft_types::{ClusterId, Generation, Member, MemberState, NodeId, Planted};

use crate::bootstrap::decide::{Decision, NodeSet, OwnState, decide};
use crate::peers::{BootstrapState, HelloResponse};

fn member(id: NodeId) -> Member {
    Member {
        id,
        name: id.to_string(),
        zone: String::new(),
        state: MemberState::Joining,
        generation: Generation(0),
        max_level: 1,
        weight: 1,
        client: String::new(),
        peer: String::new(),
    }
}

/// A machine, with the node that is on it now: its disk and its process.
struct Machine {
    own: OwnState,
    proposal: Option<NodeSet>,
    heard: BTreeMap<NodeId, HelloResponse>,
}

struct World {
    machines: Vec<Machine>,
    expect: usize,
    planted: Planted,
    next: u64,
    /// Each node that ever started consensus, and with which founders.
    started: Vec<(NodeId, NodeSet)>,
}

impl World {
    fn new(count: usize, expect: usize, planted: Planted) -> World {
        let mut world = World { machines: Vec::new(), expect, planted, next: 1, started: Vec::new() };
        for _ in 0..count {
            let machine = world.fresh();
            world.machines.push(machine);
        }
        world
    }

    fn fresh(&mut self) -> Machine {
        // Ids are hashes of keys, so spread them: a new node may get the lowest.
        let id = NodeId(self.next.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        self.next += 1;
        let (expect, planted) = (Some(self.expect), self.planted);
        let own = OwnState { id, expect, ever_member: false, committed: None, planted };
        Machine { own, proposal: None, heard: BTreeMap::new() }
    }

    /// `asker` gets the present answer of `asked`, and may act on it much later.
    fn ask(&mut self, asker: usize, asked: usize) {
        if asker == asked {
            return;
        }
        let Machine { own, proposal, .. } = &self.machines[asked];
        let bootstrap = BootstrapState {
            expect: own.expect,
            ever_member: own.ever_member,
            proposal: proposal.clone(),
            committed: own.committed.clone(),
        };
        let answer = HelloResponse {
            node: member(own.id),
            bootstrap,
            cluster: None,
            removed: false,
            members: Vec::new(),
        };
        let id = own.id;
        self.machines[asker].heard.insert(id, answer);
    }

    /// `node` decides by the answers since its last decision.
    fn decide(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let answers: Vec<HelloResponse> = std::mem::take(&mut machine.heard).into_values().collect();
        match decide(&machine.own, &answers) {
            Decision::Commit(founders) => machine.own.committed = Some(founders),
            Decision::Initialize(set) => {
                machine.own.ever_member = true;
                self.started.push((machine.own.id, set));
            }
            Decision::Wait { proposal, .. } => machine.proposal = proposal,
            Decision::Join { .. } | Decision::Member { .. } | Decision::Removed { .. } => {}
        }
    }

    fn lose_disk(&mut self, node: usize) {
        self.machines[node] = self.fresh();
    }

    fn round(&mut self, node: usize) {
        for other in 0..self.machines.len() {
            self.ask(node, other);
        }
        self.decide(node);
    }

    fn verdict(&self) -> Result<(), String> {
        for (who, set) in &self.started {
            if set.len() != self.expect {
                return Err(format!("{who} started a cluster of {} instead of {}", set.len(), self.expect));
            }
            for (other, theirs) in &self.started {
                if set != theirs && !set.is_disjoint(theirs) {
                    return Err(format!("{who} started {set:?} and {other} started {theirs:?}"));
                }
            }
        }
        Ok(())
    }
}

/// Three empty nodes start while they cannot reach each other.
fn three_empty_nodes_cut_off(planted: Planted) -> Result<(), String> {
    let mut world = World::new(3, 3, planted);
    for node in 0..3 {
        world.decide(node);
    }
    world.verdict()
}

/// All three answer, then one pauses before it acts on the answers and another one loses its disk. The others go on with a
/// new node in its place, and the first one wakes up.
fn disk_lost_between_two_answers(planted: Planted) -> Result<(), String> {
    let mut world = World::new(3, 3, planted);
    for _ in 0..2 {
        for node in 0..3 {
            world.ask(node, (node + 1) % 3);
            world.ask(node, (node + 2) % 3);
        }
        if world.machines.iter().all(|machine| machine.proposal.is_some()) {
            break;
        }
        for node in 0..3 {
            world.decide(node);
        }
    }
    // Machine 0 has heard that all propose the same founders, and pauses. Machine 1 does not act on what it heard either,
    // and asks again when there is a new node on machine 2.
    world.machines[1].heard.clear();
    world.lose_disk(2);
    for _ in 0..4 {
        let paused = std::mem::take(&mut world.machines[0].heard);
        // The process that pauses still answers, by what it thinks of the new node.
        let own = world.machines[0].own.clone();
        world.ask(0, 1);
        world.ask(0, 2);
        if let Decision::Wait { proposal, .. } =
            decide(&own, &std::mem::take(&mut world.machines[0].heard).into_values().collect::<Vec<_>>())
        {
            world.machines[0].proposal = proposal;
        }
        world.machines[0].heard = paused;
        world.round(2);
        world.round(1);
    }
    world.decide(0);
    for _ in 0..4 {
        for node in 0..3 {
            world.round(node);
        }
    }
    world.verdict()
}

#[test]
fn c4_empty_nodes_that_cannot_reach_each_other_start_nothing() {
    assert_eq!(three_empty_nodes_cut_off(Planted::NONE), Ok(()));
}

#[cfg(debug_assertions)]
#[test]
fn c4_empty_nodes_that_cannot_reach_each_other_is_caught() {
    let planted = Planted::new(trow_raft_types::Variant::C4BootstrapWithoutAll);
    assert!(three_empty_nodes_cut_off(planted).is_err());
}

#[test]
fn c4_disk_lost_between_two_answers_makes_no_second_set_of_founders() {
    assert_eq!(disk_lost_between_two_answers(Planted::NONE), Ok(()));
}

#[cfg(debug_assertions)]
#[test]
fn c4_disk_lost_between_two_answers_is_caught() {
    let planted = Planted::new(trow_raft_types::Variant::C4UnboundAnswer);
    assert!(disk_lost_between_two_answers(planted).is_err());
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Ask(usize, usize),
    Decide(usize),
    Round(usize),
    LoseDisk(usize),
}

fn steps(machines: usize) -> impl Strategy<Value = Vec<Step>> {
    let node = 0..machines;
    let step = prop_oneof![
        6 => (node.clone(), node.clone()).prop_map(|(a, b)| Step::Ask(a, b)),
        3 => node.clone().prop_map(Step::Decide),
        6 => node.clone().prop_map(Step::Round),
        1 => node.prop_map(Step::LoseDisk),
    ];
    proptest::collection::vec(step, 1..120)
}

fn play(world: &mut World, steps: &[Step]) {
    for step in steps {
        match *step {
            Step::Ask(asker, asked) => world.ask(asker, asked),
            Step::Decide(node) => world.decide(node),
            Step::Round(node) => world.round(node),
            Step::LoseDisk(node) => world.lose_disk(node),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn c4_no_schedule_starts_two_overlapping_sets_of_founders(
        (machines, expect, steps) in (1_usize..6).prop_flat_map(|machines| {
            (Just(machines), 1..=machines, steps(machines))
        })
    ) {
        let mut world = World::new(machines, expect, Planted::NONE);
        play(&mut world, &steps);
        prop_assert_eq!(world.verdict(), Ok(()));
    }

    #[test]
    fn c4_nodes_that_all_answer_found_one_cluster(machines in 1_usize..8, extra in 0_usize..3) {
        let mut world = World::new(machines + extra, machines, Planted::NONE);
        for _ in 0..4 {
            for node in 0..machines + extra {
                world.round(node);
            }
        }
        prop_assert_eq!(world.verdict(), Ok(()));
        let sets: BTreeSet<&NodeSet> = world.started.iter().map(|(_, set)| set).collect();
        prop_assert_eq!(sets.len(), 1);
        prop_assert!(!world.started.is_empty());
    }
}

fn own(id: u64, expect: Option<usize>) -> OwnState {
    OwnState { id: NodeId(id), expect, ever_member: false, committed: None, planted: Planted::NONE }
}

fn of_cluster(id: u64, cluster: u64, removed: bool, members: &[u64]) -> HelloResponse {
    HelloResponse {
        node: member(NodeId(id)),
        bootstrap: BootstrapState { ever_member: true, ..BootstrapState::default() },
        cluster: Some(ClusterId(cluster)),
        removed,
        members: members.iter().map(|id| member(NodeId(*id))).collect(),
    }
}

#[test]
fn a_cluster_that_answers_is_joined_rather_than_another_founded() {
    let joined = Decision::Join { cluster: ClusterId(9), through: NodeId(2) };
    let answers = [of_cluster(2, 9, false, &[2, 3])];
    assert_eq!(decide(&own(1, Some(2)), &answers), joined);
    assert_eq!(decide(&own(1, None), &answers), joined);
    let committed = OwnState { committed: Some([NodeId(1), NodeId(2)].into()), ..own(1, Some(2)) };
    assert!(matches!(decide(&committed, &answers), Decision::Wait { .. }));
    let counted = [of_cluster(2, 9, false, &[1, 2])];
    assert_eq!(decide(&committed, &counted), Decision::Member { cluster: ClusterId(9), by: NodeId(2) });
}

#[test]
fn a_member_is_told_so_and_a_removed_node_too() {
    let member = Decision::Member { cluster: ClusterId(9), by: NodeId(3) };
    let answers = [of_cluster(2, 9, false, &[2, 3]), of_cluster(3, 9, false, &[1, 2, 3])];
    assert_eq!(decide(&own(1, None), &answers), member);
    let answers = [of_cluster(2, 9, true, &[2, 3])];
    assert_eq!(decide(&own(1, None), &answers), Decision::Removed { by: NodeId(2) });
}

#[test]
fn two_clusters_at_the_join_addresses_are_not_chosen_between() {
    let answers = [of_cluster(2, 9, false, &[2]), of_cluster(3, 8, false, &[3])];
    assert!(matches!(decide(&own(1, Some(1)), &answers), Decision::Wait { .. }));
}
