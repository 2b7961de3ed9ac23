//! What the members are asked, and their answers.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use trow_raft_types::{Digest, NodeId, PartitionId};

use crate::cluster::peers::{PeerAudit, PeerStatus};

/// How long the members are waited for.
pub(super) const ASK: Duration = Duration::from_secs(1);
/// What members are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Whether they are alive.
    Alive,
    /// Also which copies their stores lack or should not have, and what they have cached.
    Counts,
}

/// Asks every member, this node included, within the given time.
pub type Survey = Arc<dyn Fn(Question, Duration) -> BoxFuture<'static, Vec<MemberReport>> + Send + Sync>;

/// Tells whether a member has answered a moment ago, without asking it.
pub type IsHeard = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// Tells how many durable blobs a partition has; `None` while they are not counted.
pub type BlobsIn = Arc<dyn Fn(PartitionId) -> Option<u64> + Send + Sync>;

/// Asks every member which of these blobs are on its disk, in order. Members that do not answer soon are left out.
pub type Holds = Arc<dyn Fn(Vec<Digest>) -> BoxFuture<'static, Vec<(NodeId, Vec<bool>)>> + Send + Sync>;

/// The answer of one member, which may be this node.
#[derive(Clone, Debug)]
pub struct MemberReport {
    /// The member.
    pub node: NodeId,
    /// Its status, if it answered in time.
    pub report: Option<PeerStatus>,
    /// Its last status, if it is only late with its answer.
    pub late: Option<PeerStatus>,
    /// How long it has been silent; `None` if it was never heard.
    pub silent_for: Option<Duration>,
    /// How long it has been silent at least: for a member that was never heard, since this node started.
    pub quiet_for: Duration,
}

impl MemberReport {
    /// Its status now or a moment ago; `None` if it is down.
    pub fn known(&self) -> Option<&PeerStatus> {
        self.report.as_ref().or(self.late.as_ref())
    }

    /// How many copies it lacks; `None` if it has not counted them, or is down.
    pub fn missing(&self) -> Option<u64> {
        let known = self.known()?;
        match &known.counts {
            Some(counts) => (counts.uncounted == 0).then_some(counts.missing),
            None => known.audit.as_ref().map(|audit| audit.missing),
        }
    }

    /// How many blobs only its cache knows, and the sample of them, see [`super::distinct`].
    pub fn cached(&self) -> (u64, &[u64]) {
        self.audit().map_or((0, &[]), |audit| (audit.cached, audit.cached_least.as_slice()))
    }

    fn audit(&self) -> Option<&PeerAudit> {
        self.known()?.audit.as_ref()
    }
}
