//! Status queries to cluster members, and their responses.

use std::time::Duration;

use futures::future::BoxFuture;
use trow_cluster::peers::{PeerAudit, PeerStatus};
use trow_raft_types::{Digest, NodeId, PartitionId};

/// The timeout for member responses.
pub(super) const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);
/// The data that a survey requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SurveyKind {
    /// Liveness only.
    Alive,
    /// Liveness, missing and misplaced replicas, and cached blobs.
    Counts,
}

/// What the admin API needs to know about the cluster's members.
pub trait Members: Send + Sync {
    /// Queries every member, including this node, with the given timeout.
    fn survey(&self, kind: SurveyKind, timeout: Duration) -> BoxFuture<'_, Vec<MemberReport>>;

    /// Returns whether a member responded recently, without contacting it.
    fn is_reachable(&self, node: NodeId) -> bool;

    /// Returns the number of durable blobs in a partition, or `None` until they are counted.
    fn count_blobs(&self, partition: PartitionId) -> Option<u64>;

    /// Queries which of these blobs each of `nodes` stores, in order. Omits nodes that time out.
    fn locate_blobs<'a>(
        &'a self,
        nodes: &'a [NodeId],
        digests: &'a [Digest],
    ) -> BoxFuture<'a, Vec<(NodeId, Vec<bool>)>>;
}

/// The response of one member, which may be this node.
#[derive(Clone, Debug)]
pub struct MemberReport {
    /// The member.
    pub node: NodeId,
    /// The member's status, if it responded in time.
    pub report: Option<PeerStatus>,
    /// The member's previous status, if its response is merely late.
    pub late: Option<PeerStatus>,
    /// The time since the last contact. `None` if the member was never seen.
    pub since_last_contact: Option<Duration>,
    /// A lower bound on the time without contact. For a member never seen, the time since this node started.
    pub unreachable_for: Duration,
}

impl MemberReport {
    /// Returns the current or a recent status, or `None` if the member is down.
    pub fn latest_status(&self) -> Option<&PeerStatus> {
        self.report.as_ref().or(self.late.as_ref())
    }

    /// Returns the number of missing replicas, or `None` if the member is down or still counting.
    pub fn missing(&self) -> Option<u64> {
        let known = self.latest_status()?;
        match &known.counts {
            Some(counts) => (counts.uncounted == 0).then_some(counts.missing),
            None => known.audit.as_ref().map(|audit| audit.missing),
        }
    }

    /// Returns the number of cache-only blobs and their sketch. See [`super::distinct`].
    pub fn cached(&self) -> (u64, &[u64]) {
        self.audit().map_or((0, &[]), |audit| (audit.cached, audit.cached_least.as_slice()))
    }

    fn audit(&self) -> Option<&PeerAudit> {
        self.latest_status()?.audit.as_ref()
    }
}
