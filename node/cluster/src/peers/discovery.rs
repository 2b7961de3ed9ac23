//! Finds nodes at the join addresses, and asks one of them to admit this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use trow_raft_consensus::metadata::DiscoverPeers;
use trow_raft_types::{ClusterId, Member, NodeId};

use super::dial::{self, DialError};
use super::hello::HelloResponse;
use super::traffic::Kind;
use super::{Peers, control};

/// The timeout of a hello request, including the connection attempt.
const HELLO_TIMEOUT: Duration = Duration::from_secs(4);

/// The reason why a hello request to an address failed.
#[derive(Clone, Debug)]
pub struct HelloFailure {
    /// The reason, with the address.
    pub why: String,
    /// Whether the node at the address has a different cluster directory.
    pub other_directory: bool,
}

impl From<String> for HelloFailure {
    fn from(why: String) -> HelloFailure {
        HelloFailure { why, other_directory: false }
    }
}

/// Sends a hello request to all join addresses concurrently. Returns one response per peer, and the failures
/// of the remaining addresses.
pub async fn hello_all(peers: &Peers) -> (Vec<HelloResponse>, Vec<HelloFailure>) {
    let addresses = dial::resolve(&peers.0.join).await;
    let results = join_all(addresses.into_iter().map(|address| async move {
        let address = address.to_string();
        let answer = timeout(HELLO_TIMEOUT, hello_at(peers, &address)).await;
        answer
            .unwrap_or_else(|_| Err(HelloFailure::from("timed out".to_owned())))
            .map_err(|failure| HelloFailure { why: format!("{address}: {}", failure.why), ..failure })
    }))
    .await;
    let (mut answers, mut failures): (Vec<HelloResponse>, Vec<HelloFailure>) = (Vec::new(), Vec::new());
    for result in results {
        match result {
            Ok(Some(answer)) if answers.iter().all(|other| other.node.id != answer.node.id) => {
                answers.push(answer);
            }
            Ok(_) => {}
            Err(failure) => failures.push(failure),
        }
    }
    (answers, failures)
}

/// Sends a hello request to `address`. Returns `None` if the address is this node's.
async fn hello_at(peers: &Peers, address: &str) -> Result<Option<HelloResponse>, HelloFailure> {
    let local = &peers.0.local;
    let connection = dial::connect_address(local, address, None, Kind::Control).await;
    let connection = connection.map_err(|error| HelloFailure {
        why: error.to_string(),
        other_directory: matches!(error, DialError::OtherDirectory { .. }),
    })?;
    let node = connection.node;
    if node == local.me.id {
        return Ok(None);
    }
    let channel = dial::channel_over(connection).await.map_err(|error| error.to_string())?;
    let answer = control::hello(&local.me, channel, node).await?;
    local.table.set_address(&answer.node, address);
    Ok(Some(answer))
}

/// Finds the other running nodes of this cluster. Tries the join addresses, the members, the `named` nodes and
/// the nodes that have connected, and then, transitively, the members that they report.
pub async fn reachable(peers: &Peers, named: &[Member]) -> Vec<HelloResponse> {
    let table = &peers.0.local.table;
    let mut next: BTreeSet<String> =
        dial::resolve(&peers.0.join).await.iter().map(ToString::to_string).collect();
    next.extend(table.known().into_iter().flat_map(|node| table.addresses(node)));
    next.extend(named.iter().map(|member| table.address_of(member)));
    let (mut tried, mut found) = (BTreeSet::new(), BTreeMap::new());
    while !next.is_empty() {
        let results =
            join_all(next.iter().map(|address| timeout(HELLO_TIMEOUT, hello_at(peers, address)))).await;
        tried.append(&mut next);
        // A node of another cluster fails the handshake. A node without a cluster may be a member without metadata.
        let answers = results.into_iter().filter_map(|result| result.ok()?.ok()?);
        found.extend(answers.map(|answer| (answer.node.id, answer)));
        let members = found.values().flat_map(|answer| &answer.members);
        let members = members.filter(|member| member.id != peers.id() && !found.contains_key(&member.id));
        next = members
            .map(|member| table.address_of(member))
            .filter(|address| !tried.contains(address))
            .collect();
    }
    found.into_values().collect()
}

/// Returns a callback that discovers members before the metadata store is open, at their persisted addresses
/// and at the join addresses.
pub fn discover_fn(peers: &Peers) -> DiscoverPeers {
    let peers = peers.clone();
    Arc::new(move |known| {
        let peers = peers.clone();
        Box::pin(async move {
            peers.expect_members(&known);
            let (answers, _) = hello_all(&peers).await;
            let members = answers.into_iter().filter(|answer| answer.cluster.is_some());
            let members = members.map(|answer| answer.node.id);
            members.chain(known.iter().map(|member| member.id)).collect()
        })
    })
}

/// Asks `node` to make this node a member of its cluster.
pub async fn join_through(peers: &Peers, node: NodeId) -> Result<ClusterId, String> {
    let channel = peers.channel(node, Kind::Control).map_err(|error| error.to_string())?;
    control::join(peers.me(), channel).await
}
