//! Finds nodes at the join addresses, and asks one of them to admit this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use trow_raft_consensus::metadata::DiscoverPeers;
use trow_raft_types::{ClusterId, Member, NodeId};

use super::dial::{self, DialError};
use super::hello::HelloAnswer;
use super::traffic::Kind;
use super::{Peers, control};

/// A hello takes at most this long, connecting included.
const HELLO: Duration = Duration::from_secs(4);

/// Why an address gave no answer.
#[derive(Clone, Debug)]
pub struct HelloFailure {
    /// The reason, with the address.
    pub why: String,
    /// The node there has another cluster directory.
    pub other_directory: bool,
}

impl From<String> for HelloFailure {
    fn from(why: String) -> HelloFailure {
        HelloFailure { why, other_directory: false }
    }
}

/// Says hello at every join address at once. Returns the answers, one for each other node, and why the remaining addresses
/// gave none.
pub async fn hello_all(peers: &Peers) -> (Vec<HelloAnswer>, Vec<HelloFailure>) {
    let addresses = dial::resolve(&peers.0.join).await;
    let results = join_all(addresses.into_iter().map(|address| async move {
        let address = address.to_string();
        let answer = timeout(HELLO, hello_at(peers, &address)).await;
        answer
            .unwrap_or_else(|_| Err(HelloFailure::from("timed out".to_owned())))
            .map_err(|failure| HelloFailure { why: format!("{address}: {}", failure.why), ..failure })
    }))
    .await;
    let (mut answers, mut failures): (Vec<HelloAnswer>, Vec<HelloFailure>) = (Vec::new(), Vec::new());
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

/// The answer of the node at `address`; `None` if that is this node.
async fn hello_at(peers: &Peers, address: &str) -> Result<Option<HelloAnswer>, HelloFailure> {
    let local = &peers.0.local;
    let connection = dial::address_as(local, address, None, Kind::Control).await;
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

/// Finds the other nodes of this cluster that are running: at the join addresses, among the members, the `named` nodes and
/// those that have connected, and transitively among the members that these name.
pub async fn reachable(peers: &Peers, named: &[Member]) -> Vec<HelloAnswer> {
    let table = &peers.0.local.table;
    let mut next: BTreeSet<String> =
        dial::resolve(&peers.0.join).await.iter().map(ToString::to_string).collect();
    next.extend(table.known().into_iter().flat_map(|node| table.addresses(node)));
    next.extend(named.iter().map(|member| table.address_of(member)));
    let (mut tried, mut found) = (BTreeSet::new(), BTreeMap::new());
    while !next.is_empty() {
        let results = join_all(next.iter().map(|address| timeout(HELLO, hello_at(peers, address)))).await;
        tried.append(&mut next);
        // A node of another cluster fails the handshake. One without a cluster may be a member that has no state yet.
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

/// Looks for the members before the metadata is open: where the state on disk had them, and at the join addresses.
pub fn find(peers: &Peers) -> DiscoverPeers {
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
