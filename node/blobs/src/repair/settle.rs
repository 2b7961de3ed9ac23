//! Settles blobs by reporting to the cluster that enough of their owners store them.

use std::collections::{BTreeMap, HashMap};

use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Digest, Evidence, NodeId, Outcome};

use crate::ClusterState;
use crate::peer_ops::PeerOps;
use crate::store::Store;

/// An unsettled blob: its owners, and how many of them must store it.
struct Pending {
    owners: Vec<NodeId>,
    needed: usize,
}

/// Returns the `digests` that are not settled yet.
fn pending(view: &View, digests: &[Digest]) -> Result<BTreeMap<Digest, Pending>, StateError> {
    let quorum = view.write_quorum()?;
    let mut found = BTreeMap::new();
    for digest in digests {
        let Some(row) = view.blob(digest)? else { continue };
        if row.lost || !row.away.is_empty() {
            let owners = view.partition(digest.partition())?.owners;
            let owners = owners.into_iter().map(|owner| owner.node).collect();
            // One replica is enough to restore a lost blob. The other owners fetch it from there.
            let needed = if row.lost { 1 } else { quorum };
            found.insert(*digest, Pending { owners, needed });
        }
    }
    Ok(found)
}

/// Requests evidence from the owners of `digests`, and proposes to settle the blobs that a write quorum of them
/// stores. Returns the blobs that remain unsettled.
pub(super) async fn settle(
    store: &Store,
    cluster_state: &ClusterState,
    others: &PeerOps,
    digests: Vec<Digest>,
) -> Vec<Digest> {
    let pending = match cluster_state.view().and_then(|view| pending(&view, &digests)) {
        Ok(pending) => pending,
        Err(err) => {
            tracing::error!(cause = %err, "repair failed to read the metadata store, will retry");
            return digests;
        }
    };
    let mut questions: HashMap<NodeId, Vec<Digest>> = HashMap::new();
    for (digest, blob) in &pending {
        for owner in blob.owners.iter().filter(|owner| **owner != cluster_state.me) {
            questions.entry(*owner).or_default().push(*digest);
        }
    }
    let mut evidence: BTreeMap<Digest, Vec<Evidence>> = BTreeMap::new();
    for digest in pending.keys() {
        if let Ok(Some(held)) = store.confirm(digest).await {
            evidence.entry(*digest).or_default().push(held.evidence(cluster_state.me));
        }
    }
    for (_, said) in others.confirm_all(questions).await {
        for (digest, said) in said {
            evidence.entry(digest).or_default().extend(said);
        }
    }
    evidence.retain(|digest, held| pending.get(digest).is_some_and(|blob| held.len() >= blob.needed));
    let blobs: Vec<(Digest, Vec<Evidence>)> = evidence.into_iter().collect();
    let mut left = pending;
    if !blobs.is_empty() {
        let settled: Vec<Digest> = blobs.iter().map(|(digest, _)| *digest).collect();
        // The proposal is rejected if a fence has invalidated the evidence. The next attempt collects it again.
        if let Ok(applied) = cluster_state.propose(SYSTEM, Command::SettleBlobs { blobs }).await
            && applied.outcome == Outcome::Done
        {
            left.retain(|digest, _| !settled.contains(digest));
        }
    }
    left.into_keys().collect()
}
