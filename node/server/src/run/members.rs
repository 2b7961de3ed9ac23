//! Queries the cluster's members for the admin API.

use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};
use trow_admin::survey::{MemberReport, Members, SurveyKind};
use trow_blobs::peers::PeerBlobs;
use trow_blobs::replica_counts::ReplicaCounter;
use trow_blobs::store::Store;
use trow_cluster::peers::{Peers, StatusFn, poll};
use trow_raft_types::{Digest, NodeId, PartitionId};

use super::cluster::Cluster;
use super::content::Content;

/// The maximum age of a member's last status for it to count as slow rather than unreachable.
const STATUS_AGE_MAX: Duration = Duration::from_secs(2);

pub(super) struct ClusterMembers {
    peers: Peers,
    peer_blobs: PeerBlobs,
    own_status: StatusFn,
    store: Store,
    counts: ReplicaCounter,
    started: Instant,
}

impl ClusterMembers {
    pub(super) fn new(cluster: &Cluster, content: &Content) -> ClusterMembers {
        ClusterMembers {
            peers: cluster.peers.clone(),
            peer_blobs: PeerBlobs::from_peers(&cluster.peers),
            own_status: content.status.clone(),
            store: content.store.clone(),
            counts: content.counts.clone(),
            started: Instant::now(),
        }
    }
}

impl Members for ClusterMembers {
    fn survey(&self, kind: SurveyKind, timeout: Duration) -> BoxFuture<'_, Vec<MemberReport>> {
        Box::pin(async move {
            let (peers, with_counts) = (&self.peers, kind == SurveyKind::Counts);
            let (own, others) =
                tokio::join!((self.own_status)(with_counts), poll::status_all(peers, with_counts, timeout));
            let own = MemberReport {
                node: peers.id(),
                report: Some(own),
                late: None,
                since_last_contact: Some(Duration::ZERO),
                unreachable_for: Duration::ZERO,
            };
            let others = others.into_iter().map(|(node, report)| {
                let late = if report.is_none() { peers.last_status(node, STATUS_AGE_MAX) } else { None };
                let since_last_contact = peers.since_contact(node);
                let unreachable_for = since_last_contact.unwrap_or_else(|| self.started.elapsed());
                MemberReport { node, report, late, since_last_contact, unreachable_for }
            });
            std::iter::once(own).chain(others).collect()
        })
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        node == self.peers.id() || self.peers.last_status(node, STATUS_AGE_MAX).is_some()
    }

    fn count_blobs(&self, partition: PartitionId) -> Option<u64> {
        self.counts.blobs_in(partition)
    }

    fn locate_blobs<'a>(
        &'a self,
        nodes: &'a [NodeId],
        digests: &'a [Digest],
    ) -> BoxFuture<'a, Vec<(NodeId, Vec<bool>)>> {
        let query = move |node: NodeId| async move {
            let has = match node == self.peers.id() {
                true => digests.iter().map(|digest| self.store.size_of(digest).is_some()).collect(),
                false => self.peer_blobs.has(node, digests, None, false).await.ok()?,
            };
            Some((node, has))
        };
        Box::pin(
            async move { join_all(nodes.iter().copied().map(query)).await.into_iter().flatten().collect() },
        )
    }
}
