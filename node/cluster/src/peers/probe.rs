//! Probes for other clusters of the same origin, at the join addresses and at the addresses of former and
//! unreachable members.
//!
//! Both ends of a probe learn how their clusters are related, so only one needs to know the other's address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use trow_raft_types::{Member, NodeId};

use super::hello::HelloResponse;
use super::local::LocalNode;
use super::{Peers, control, dial};
use crate::origin::{Origin, Relation, Replacement, Role};

/// The interval between rounds while a member is unreachable or another cluster was seen, and otherwise.
const FAST_INTERVAL: Duration = Duration::from_secs(2);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// A member that responded within this time is known to be in this cluster.
const RECENT_CONTACT: Duration = Duration::from_secs(2);

/// Probes until the future is dropped. `former` are the members of the clusters that this node belonged to before.
pub async fn run(peers: Peers, former: Vec<Member>) {
    let local = &peers.0.local;
    let is_heard = |node| {
        node == peers.id() || local.table.since_contact(node).is_some_and(|silence| silence < RECENT_CONTACT)
    };
    let is_here = |node| node == peers.id() || (local.table.is_member(node) && is_heard(node));
    let mut occupants: BTreeMap<String, NodeId> = BTreeMap::new();
    let mut rivals: Vec<Member> = Vec::new();
    loop {
        while peers.cluster().is_none() {
            sleep(FAST_INTERVAL).await;
        }
        let silent = || local.table.members().into_iter().filter(|member| !is_heard(member.id));
        let mut addresses: BTreeSet<String> =
            dial::resolve(&peers.0.join).await.iter().map(ToString::to_string).collect();
        addresses.extend(silent().flat_map(|member| local.table.addresses(member.id)));
        let seen = local.sightings.all();
        let others = former.iter().chain(&rivals).chain(seen.iter().map(|seen| &seen.node));
        addresses.extend(others.filter(|node| !is_here(node.id)).map(|node| local.table.address_of(node)));
        occupants.retain(|address, node| addresses.contains(address) && is_here(*node));
        addresses.retain(|address| !occupants.contains_key(address));

        let probes =
            join_all(addresses.iter().map(|address| timeout(PROBE_TIMEOUT, probe(&peers, address)))).await;
        rivals.clear();
        for (address, found) in addresses.into_iter().zip(probes) {
            let Ok(Some((node, members))) = found else { continue };
            occupants.insert(address, node);
            rivals.extend(members);
        }

        let ended = Instant::now();
        sleep(FAST_INTERVAL).await;
        while ended.elapsed() < IDLE_INTERVAL && silent().next().is_none() && local.sightings.all().is_empty()
        {
            sleep(FAST_INTERVAL).await;
        }
    }
}

/// Exchanges origins with the node at `address`. Returns its ID and, for a rival cluster, its members.
async fn probe(peers: &Peers, address: &str) -> Option<(NodeId, Vec<Member>)> {
    let (local, hooks) = (&peers.0.local, peers.0.hooks.load_full()?);
    let connection = dial::connect_any_cluster(local, address).await.ok()?;
    let id = connection.node;
    if id == peers.id() {
        return Some((id, Vec::new()));
    }
    let (ours, channel) = (local.origin_for(&hooks, id)?, dial::channel_over(connection).await.ok()?);
    let (answer, theirs) = control::exchange_origins(&local.me, channel, id, Some(&ours)).await.ok()?;
    let HelloResponse { node, cluster, members, .. } = answer;
    match (theirs, cluster) {
        (Some(theirs), _) => {
            handle_relation(local, &node, &ours, &theirs);
            return Some((
                id,
                if matches!(ours.relation(&theirs), Relation::Rival { .. }) { members } else { Vec::new() },
            ));
        }
        // An earlier version switches clusters only when it dials this cluster itself.
        (None, Some(cluster)) if ours.replaced.contains(&cluster) && ours.role.is_none() => {
            local.sightings.add(&node, cluster, Relation::Predecessor);
        }
        (None, _) => local.sightings.resolve(&node),
    }
    Some((id, Vec::new()))
}

/// Acts on the relation between this node's cluster and that of `node`.
pub(super) fn handle_relation(local: &LocalNode, node: &Member, ours: &Origin, theirs: &Origin) {
    let relation = ours.relation(theirs);
    match (relation, theirs.role) {
        (Relation::Same | Relation::Unrelated, _) => local.sightings.resolve(node),
        (Relation::Predecessor, _) if ours.role.is_some() => local.sightings.resolve(node),
        (Relation::Successor, _) if theirs.read_only => {}
        (Relation::Successor, Some(role @ (Role::Member | Role::Lost))) => {
            local.set_replaced(Replacement { cluster: theirs.cluster, role });
        }
        (Relation::Successor | Relation::Predecessor | Relation::Rival { .. }, _) => {
            local.sightings.add(node, theirs.cluster, relation);
        }
    }
}
