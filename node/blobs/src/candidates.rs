//! Orders the nodes to read a blob from and to write a new replica to.
//!
//! Reads, repair and commits all use these orders. They depend only on the metadata and on peer health, and
//! need no requests. Invariant: the read order includes every other member, so any existing replica is found.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use trow_raft_state::{StateError, View};
use trow_raft_types::member::write_quorum_members;
use trow_raft_types::{Digest, Member, MemberState, NodeId, Partition};

/// A peer is healthy if it was in contact within this time. Status is polled every 500 ms.
pub const HEALTHY_WITHIN: Duration = Duration::from_millis(1600);

/// The members, and the subset that stores new blobs, which excludes joining and leaving members.
#[derive(Clone, Debug)]
pub struct Members {
    /// All members in the metadata.
    pub all: Vec<Member>,
    /// The members whose evidence counts towards the write quorum.
    pub counted: BTreeSet<NodeId>,
}

impl Members {
    /// Reads the members from `view`.
    pub fn from_view(view: &View) -> Result<Members, StateError> {
        Ok(Members::at_level(view.members()?, view.level()?))
    }

    /// Builds the members of a cluster at feature `level`.
    pub fn at_level(all: Vec<Member>, level: u32) -> Members {
        Members { counted: write_quorum_members(&all, level), all }
    }
}

/// A peer's load. The lowest value is the best source of a blob.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerLoad {
    /// Whether its disk is slower than the others. This outweighs uploads, which avoid such a node.
    pub is_slow: bool,
    /// The number of uploads that it coordinates. They need its outgoing link for their replicas.
    pub uploads: u64,
}

/// Returns the time since the last contact with a peer, or `None` if there was none.
pub type SinceContactRef<'a> = &'a dyn Fn(NodeId) -> Option<Duration>;

/// Returns whether a node's disk is slow and should be avoided.
pub type IsSlow<'a> = &'a dyn Fn(NodeId) -> bool;

/// Returns whether the peer was in contact recently.
pub fn is_healthy(silence: SinceContactRef<'_>, node: NodeId) -> bool {
    silence(node).is_some_and(|quiet| quiet < HEALTHY_WITHIN)
}

/// Returns the order in which to try the other members when reading a blob.
///
/// Ready owners come first, then other owners, former owners (`sources`), nodes with an `away` replica, and
/// the rest. However, every healthy node precedes every unreachable one: a dead owner costs a timeout, while a
/// healthy node without the blob costs only a round trip.
pub fn read_order(
    me: NodeId,
    partition: &Partition,
    away: &[NodeId],
    members: &[Member],
    silence: SinceContactRef<'_>,
) -> Vec<NodeId> {
    let ready = partition.owners.iter().filter(|owner| owner.ready).map(|owner| owner.node);
    let unready = partition.owners.iter().filter(|owner| !owner.ready).map(|owner| owner.node);
    let everyone = ready
        .chain(unready)
        .chain(partition.sources.iter().copied())
        .chain(away.iter().copied())
        .chain(members.iter().map(|member| member.id));
    let mut seen = BTreeSet::from([me]);
    let order: Vec<NodeId> = everyone.filter(|node| seen.insert(*node)).collect();
    let (mut healthy, silent): (Vec<_>, Vec<_>) =
        order.into_iter().partition(|node| is_healthy(silence, *node));
    healthy.extend(silent);
    healthy
}

/// Reorders the healthy, ready owners at the start of a [`read_order`], and returns their number. Those in the zone
/// of `me` come first. Otherwise the order differs between readers and blobs, which spreads the load.
pub fn spread_owners(
    order: &mut [NodeId],
    me: NodeId,
    digest: &Digest,
    (partition, members): (&Partition, &[Member]),
    silence: SinceContactRef<'_>,
) -> usize {
    let is_ready = |node: &NodeId| partition.owners.iter().any(|owner| owner.node == *node && owner.ready);
    let count = order.iter().take_while(|node| is_ready(node) && is_healthy(silence, **node)).count();
    let zone_of = |node: NodeId| members.iter().find(|member| member.id == node).map(|member| &member.zone);
    order[..count].sort_by_key(|node| (zone_of(*node) != zone_of(me), rendezvous_rank(digest, *node, me.0)));
    count
}

/// Sorts the healthy nodes at the start of a [`read_order`] that may store the blob by their load.
pub fn sort_by_load(
    order: &mut [NodeId],
    (partition, away): (&Partition, &[NodeId]),
    silence: SinceContactRef<'_>,
    load: &dyn Fn(NodeId) -> PeerLoad,
) {
    let may_store =
        |node: NodeId| partition.owned_by(node) || partition.sources.contains(&node) || away.contains(&node);
    let count = order.iter().take_while(|node| may_store(**node) && is_healthy(silence, **node)).count();
    order[..count].sort_by_cached_key(|node| load(*node));
}

/// Returns a node's rank for a blob. Each `salt` gives an independent order, on which all nodes agree.
pub fn rendezvous_rank(digest: &Digest, node: NodeId, salt: u64) -> u64 {
    let suffix = digest.as_bytes().last_chunk().copied().map_or(0, u64::from_le_bytes);
    mix(mix(suffix ^ salt) ^ node.0)
}

/// Moves the nodes with slow disks behind the other healthy ones.
pub fn move_slow_last(order: &mut [NodeId], silence: SinceContactRef<'_>, is_slow: IsSlow<'_>) {
    order.sort_by_cached_key(|node| (!is_healthy(silence, *node), is_slow(*node)));
}

/// Sorts the healthy nodes by their `capacity` for uploads, the largest first. If `own` is given, only the healthy
/// nodes with more than that are kept.
pub fn prefer_free_space(
    order: &mut Vec<NodeId>,
    own: Option<u64>,
    silence: SinceContactRef<'_>,
    capacity: &dyn Fn(NodeId) -> u64,
) {
    order.retain(|node| own.is_none_or(|own| is_healthy(silence, *node) && capacity(*node) > own));
    order.sort_by_cached_key(|node| (!is_healthy(silence, *node), Reverse(capacity(*node))));
}

/// Returns the order in which to ask members, other than `taken`, to store a replica of a new blob.
///
/// Only members that count towards the write quorum are included. Healthy members in a zone not yet in `taken`
/// come first, so that a write quorum spans two zones when two are up. Other healthy members follow, then
/// unreachable ones. Within each group, slow disks come last, because a second zone matters more than speed.
/// Remaining ties go to `preferred` (the blob's owners, once the digest is known), and are then broken by
/// `random` to spread the load.
pub fn write_order(
    taken: &[NodeId],
    preferred: &[NodeId],
    members: &Members,
    silence: SinceContactRef<'_>,
    is_slow: IsSlow<'_>,
    random: u64,
) -> Vec<NodeId> {
    let zone_of =
        |node: &NodeId| members.all.iter().find(|member| member.id == *node).map(|m| m.zone.as_str());
    let zones: BTreeSet<&str> = taken.iter().filter_map(zone_of).collect();
    let mut order: Vec<&Member> =
        members.all.iter().filter(|m| members.counted.contains(&m.id) && !taken.contains(&m.id)).collect();
    order.sort_by_cached_key(|member| {
        let same_zone = !member.zone.is_empty() && zones.contains(member.zone.as_str());
        (
            !is_healthy(silence, member.id),
            same_zone,
            is_slow(member.id),
            member.state != MemberState::Active,
            !preferred.contains(&member.id),
            mix(member.id.0 ^ random),
        )
    });
    order.into_iter().map(|member| member.id).collect()
}

/// Scatters its input over all 64 bits (the finalizer of SplitMix64).
fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use trow_raft_types::command::LEVEL;
    use trow_raft_types::{Generation, Owner};

    use super::*;

    fn member(id: u64, zone: &str, state: MemberState) -> Member {
        Member {
            id: NodeId(id),
            name: format!("n{id}"),
            zone: zone.to_owned(),
            state,
            generation: Generation(1),
            max_level: 1,
            weight: 1,
            client: String::new(),
            peer: String::new(),
        }
    }

    fn ids(nodes: &[NodeId]) -> Vec<u64> {
        nodes.iter().map(|node| node.0).collect()
    }

    fn silent(dead: &'static [u64]) -> impl Fn(NodeId) -> Option<Duration> {
        move |node| (!dead.contains(&node.0)).then_some(Duration::from_millis(100))
    }

    #[test]
    fn reads_ask_owners_then_sources_then_away_then_everyone() {
        let owner = |id, ready| Owner { node: NodeId(id), added_at: 1, ready };
        let partition = Partition {
            owners: vec![owner(5, false), owner(1, true), owner(2, true)],
            sources: vec![NodeId(4)],
        };
        let members: Vec<_> = (1..=7).map(|id| member(id, "", MemberState::Active)).collect();
        let away = [NodeId(6)];
        let order = |dead| ids(&read_order(NodeId(1), &partition, &away, &members, &silent(dead)));
        assert_eq!(order(&[]), [2, 5, 4, 6, 3, 7]);
        assert_eq!(order(&[2, 6]), [5, 4, 3, 7, 2, 6]);
    }

    #[test]
    fn readers_prefer_an_owner_in_their_zone_and_otherwise_use_all_owners() {
        let owners = (1..=3).map(|id| Owner { node: NodeId(id), added_at: 1, ready: true }).collect();
        let partition = Partition { owners, sources: Vec::new() };
        let zones = (1u64..).zip(["a", "b", "c", "b", "d"]);
        let members: Vec<_> = zones.map(|(id, zone)| member(id, zone, MemberState::Active)).collect();
        let firsts = |me| -> BTreeSet<u64> {
            let first = |blob| {
                let mut order = read_order(NodeId(me), &partition, &[], &members, &silent(&[]));
                let digest = Digest::sha256(&[blob]);
                assert_eq!(
                    spread_owners(&mut order, NodeId(me), &digest, (&partition, &members), &silent(&[])),
                    3
                );
                order[0].0
            };
            (0..50).map(first).collect()
        };
        assert_eq!((firsts(4), firsts(5)), ([2].into(), [1, 2, 3].into()));
    }

    #[test]
    fn holders_span_two_zones_when_two_are_up() {
        let zones = ["a", "a", "b", "b"];
        let members = (1u64..).zip(zones).map(|(id, zone)| member(id, zone, MemberState::Active));
        let members = Members::at_level(members.collect(), LEVEL);
        for lot in 0..50 {
            let order = |dead| ids(&write_order(&[NodeId(1)], &[], &members, &silent(dead), &|_| false, lot));
            assert!(order(&[])[0] >= 3, "the first mirror is in the other zone");
            assert_eq!(order(&[3, 4])[0], 2, "when that zone is down, any healthy member");
            assert_eq!(order(&[]).len(), 3, "all others remain candidates");
        }
    }

    #[test]
    fn a_slow_disk_comes_last_unless_it_is_the_only_one_in_another_zone_or_alive() {
        let order = |zones: [&str; 3], dead| {
            let members = (1u64..).zip(zones).map(|(id, zone)| member(id, zone, MemberState::Active));
            let (members, slow) = (Members::at_level(members.collect(), LEVEL), NodeId(3));
            ids(&write_order(&[NodeId(1)], &[slow], &members, &silent(dead), &|node| node == slow, 0))
        };
        assert_eq!(order(["", "", ""], &[]), [2, 3]);
        assert_eq!(order(["a", "b", "c"], &[]), [2, 3]);
        assert_eq!(order(["a", "a", "b"], &[]), [3, 2]);
        assert_eq!(order(["", "", ""], &[2]), [3, 2]);
        let mut readers = [1, 2, 3, 4].map(NodeId);
        move_slow_last(&mut readers, &silent(&[4]), &|node| node.0 == 1);
        assert_eq!(ids(&readers), [2, 3, 1, 4]);
    }

    #[test]
    fn an_upload_is_passed_only_to_a_node_with_more_free_space() {
        let order = |own| {
            let mut order = [1, 4, 2, 3].map(NodeId).to_vec();
            prefer_free_space(&mut order, own, &silent(&[4]), &|node| node.0 * 10);
            ids(&order)
        };
        assert_eq!(order(None), [3, 2, 1, 4]);
        assert_eq!(order(Some(10)), [3, 2]);
        assert!(order(Some(30)).is_empty());
    }

    #[test]
    fn only_members_whose_word_counts_are_asked_to_hold() {
        let members = [
            member(1, "", MemberState::Active),
            member(2, "", MemberState::Joining),
            member(3, "", MemberState::Draining),
            member(4, "", MemberState::Active),
            member(5, "", MemberState::Retired),
        ];
        let leaving_counted = Members::at_level(members.to_vec(), 3);
        let members = Members::at_level(members.to_vec(), LEVEL);
        for lot in 0..20 {
            let order =
                |members| ids(&write_order(&[NodeId(1)], &[], members, &silent(&[5]), &|_| false, lot));
            assert_eq!(order(&members), [4, 5]);
            assert_eq!(order(&leaving_counted), [4, 3, 5], "below the level that changed it");
        }
    }

    #[test]
    fn the_load_of_holding_spreads_and_owners_are_preferred() {
        let members = (1..=5).map(|id| member(id, "", MemberState::Active)).collect();
        let members = Members::at_level(members, LEVEL);
        let first = |preferred: &[NodeId], lot| {
            write_order(&[NodeId(1)], preferred, &members, &silent(&[]), &|_| false, lot)[0].0
        };
        let firsts: BTreeSet<u64> = (0..100).map(|lot| first(&[], lot * 7919)).collect();
        assert_eq!(firsts, BTreeSet::from([2, 3, 4, 5]));
        for lot in 0..50 {
            assert_eq!(first(&[NodeId(3)], lot), 3);
        }
    }
}
