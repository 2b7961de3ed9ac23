//! How a node becomes a member of a cluster: it founds one together with other nodes, or joins one.
//!
//! The node says hello to its peers again and again, and does what [`mod@decide`] says of their answers. It never gives
//! up: a node that cannot found a cluster safely waits, and logs what for. What it promises to others is on disk before
//! they hear of it.

mod commitment;
pub mod decide;
mod newcomer;
mod orphaned_blobs;
mod overseer;
#[cfg(test)]
mod tests;
mod wait_log;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use tokio::task::JoinSet;
use trow_raft_consensus::Metadata;
use trow_raft_types::command::max_level;
use trow_raft_types::{ClusterId, Member, MemberState, NodeId, Planted, Rejection};

use crate::cluster::identity;
use crate::cluster::peers::discovery::{self, HelloFailure};
use crate::cluster::peers::{BootstrapState, HelloAnswer, Peers};
pub use commitment::CommitmentError;
use commitment::{Commitment, Joined};
use decide::{Decision, NodeSet, OwnState, WaitReason, decide};
pub use newcomer::Newcomer;
pub use orphaned_blobs::has_blobs;
pub use overseer::{Denied, Overseer};
use wait_log::WaitLog;

/// The pause between two rounds of hellos.
const ROUND: Duration = Duration::from_millis(200);

/// The further pause after nodes were told that they may not found a cluster.
const DENIED: Duration = Duration::from_secs(2);

/// Settings of a node that is to become a member.
pub struct Bootstrap {
    /// Where promises to other nodes are written down.
    pub data_dir: PathBuf,
    /// How many nodes found the cluster, this one included. `None` means that this node only joins one.
    pub expect: Option<usize>,
    /// Decides that instead, and who may found a cluster at all.
    pub overseer: Option<Arc<dyn Overseer>>,
    /// The replication factor of a new cluster.
    pub rf: u32,
    /// Where it is noted that this node has asked to join.
    pub newcomer: Newcomer,
    /// The data directory has blobs, and the operator has not allowed a new cluster on it.
    pub has_orphaned_blobs: bool,
    /// The cluster to join if the join addresses lead to several.
    pub preferred: Option<ClusterId>,
    /// The wrong rule in force, in a test build.
    pub planted: Planted,
}

/// This node cannot become a member.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// This node was removed: call [`forget`] and start again.
    #[error("{by} reports that this node was removed from the cluster")]
    Removed {
        /// The member that says so.
        by: NodeId,
    },
    /// The cluster is at a feature level that this program does not support.
    #[error(
        "the cluster rejected this node: its feature level is above {supported}, the highest that this version \
         supports; run the same version as the other nodes",
        supported = max_level()
    )]
    TooOld,
    /// This data directory has blobs, and a new cluster would delete them.
    #[error("{}", orphaned_blobs::advice(.0))]
    OrphanedBlobs(PathBuf),
    /// A promise cannot be written down.
    #[error(transparent)]
    Commitment(#[from] CommitmentError),
    /// It cannot be noted that this node is about to join.
    #[error("record the join in the data directory")]
    Note(#[source] io::Error),
}

/// Returns once this node is a member of a cluster and knows its id; the state may still be on its way. Waits without
/// limit. The peer listener must be open, since the other nodes need answers from this one.
///
/// # Errors
/// See [`BootstrapError`].
pub async fn run(
    peers: &Peers,
    metadata: &Metadata,
    settings: Bootstrap,
) -> Result<ClusterId, BootstrapError> {
    let commitment = Commitment::load(&settings.data_dir, peers.id())?;
    let mut candidate = Candidate {
        peers,
        metadata,
        settings,
        commitment,
        proposal: None,
        joins: None,
        log: WaitLog::default(),
    };
    candidate.restore();
    // Gives the cluster its id and its first members, once consensus has started. That takes several log entries, so it
    // goes on when the id is there already, and after a restart in the middle.
    let mut naming = JoinSet::new();
    loop {
        candidate.ask_how_many();
        candidate.present();
        let known = metadata.local().cluster().ok().flatten().filter(|_| !candidate.is_still_asking());
        if let Some(cluster) = known {
            peers.set_cluster(cluster);
            if !candidate.is_founder() {
                return Ok(cluster);
            }
        }
        if metadata.has_log() && candidate.is_founder() && naming.is_empty() {
            let (metadata, rf) = (metadata.clone(), candidate.settings.rf);
            let founders = candidate.commitment.set.clone();
            naming.spawn(async move { metadata.bootstrap(rf, founders).await });
        }
        let next = if known.is_some() { Next::Later } else { candidate.round().await? };
        match next {
            Next::Member(cluster) => return Ok(cluster),
            Next::AtOnce => {}
            Next::Later => tokio::select! {
                Some(Ok(cluster)) = naming.join_next() => {
                    tracing::info!(%cluster, "bootstrapped the cluster");
                    peers.set_cluster(cluster);
                    return Ok(cluster);
                }
                () = tokio::time::sleep(ROUND) => {}
            },
        }
    }
}

/// What follows a round.
enum Next {
    Member(ClusterId),
    AtOnce,
    Later,
}

/// A node that is no member yet.
struct Candidate<'a> {
    peers: &'a Peers,
    metadata: &'a Metadata,
    settings: Bootstrap,
    commitment: Commitment,
    /// The founders that this node would agree to.
    proposal: Option<NodeSet>,
    /// What it waits for, if the overseer says that it only joins.
    joins: Option<String>,
    log: WaitLog,
}

impl Candidate<'_> {
    /// Takes up what an earlier process of this node has promised.
    fn restore(&self) {
        self.peers.expect_members(&self.commitment.set);
        if let Some(joined) = &self.commitment.joined {
            self.peers.expect_members(&joined.members);
            self.peers.set_cluster(joined.cluster);
        }
    }

    /// Asks the overseer, if there is one, with how many nodes this one founds the cluster.
    fn ask_how_many(&mut self) {
        let Some(overseer) = &self.settings.overseer else { return };
        let expect = overseer.expect();
        self.settings.expect = expect.as_ref().ok().copied();
        self.joins = expect.err();
    }

    /// Logs why these nodes may not found the cluster, if the overseer says so.
    async fn is_denied(&mut self, answer: Result<(), Denied>, failures: &[HelloFailure]) -> bool {
        match answer {
            Ok(()) => return false,
            Err(Denied::ForNow(why)) => self.log.waiting(&why, failures),
            Err(Denied::ForGood(why)) => {
                self.log.needs_help(&why, failures);
                tokio::time::sleep(DENIED).await;
            }
        }
        true
    }

    /// Whether this node must not take part in a bootstrap, whatever it agreed to before its log was removed.
    fn only_joins(&self) -> bool {
        self.settings.has_orphaned_blobs && !self.metadata.has_log()
    }

    /// Lets other nodes see how far this one is.
    fn present(&self) {
        if self.only_joins() {
            return self.peers.present(BootstrapState::default());
        }
        self.peers.present(BootstrapState {
            expect: self.settings.expect,
            ever_member: self.metadata.has_log(),
            proposal: self.proposal.clone(),
            committed: self.commitment.founders(),
        });
    }

    /// Whether this node has agreed to found a cluster.
    fn is_founder(&self) -> bool {
        !self.commitment.set.is_empty()
    }

    /// Whether this node has asked to join, and neither a member nor the state has said yes. To have the state proves
    /// nothing: a request that is refused only when it is applied has made the node a learner all the same.
    fn is_still_asking(&self) -> bool {
        let (view, me) = (self.metadata.local(), self.peers.id());
        self.settings.newcomer.waits().is_some()
            && self.commitment.joined.is_none()
            && matches!((view.member(me), view.removed(me)), (Ok(None), Ok(false)))
    }

    /// Asks all peers once, and acts on their answers.
    async fn round(&mut self) -> Result<Next, BootstrapError> {
        let (mut answers, failures) = discovery::hello_all(self.peers).await;
        let is_preferred =
            |answer: &HelloAnswer| answer.cluster.is_some() && answer.cluster == self.settings.preferred;
        if answers.iter().any(is_preferred) {
            answers.retain(is_preferred);
        }
        let own = OwnState {
            id: self.peers.id(),
            // A node that has a cluster waits for its state, also one that once founded a cluster alone.
            expect: self.settings.expect.filter(|_| self.commitment.joined.is_none() && !self.only_joins()),
            ever_member: self.metadata.has_log(),
            committed: self.commitment.founders(),
            planted: self.settings.planted,
        };
        let decision = decide(&own, &answers);
        tracing::debug!(?decision, "bootstrap");
        match decision {
            Decision::Removed { by } => Err(BootstrapError::Removed { by }),
            Decision::Member { cluster, by } => self.admitted(cluster, by, &answers),
            Decision::Join { cluster, through } => {
                // The leader may speak to this node before the answer to its request arrives.
                let members = answers.iter().filter(|answer| answer.cluster == Some(cluster));
                members.for_each(|answer| self.peers.expect_members(&answer.members));
                self.join(cluster, through, &answers, &failures).await
            }
            Decision::Commit(founders) => {
                // If this node is denied, the others must still get so far, to be told the same.
                self.proposal = Some(founders.clone());
                if let Some(overseer) = self.settings.overseer.clone()
                    && self.is_denied(overseer.may_found(&founders).await, &failures).await
                {
                    return Ok(Next::Later);
                }
                self.commitment.set = as_presented(&founders, self.peers.me(), &answers);
                self.commitment.save(&self.settings.data_dir)?;
                self.peers.expect_members(&self.commitment.set);
                tracing::info!(nodes = ?founders, "agreed on the initial cluster members");
                Ok(Next::AtOnce)
            }
            Decision::Initialize(founders) => {
                if self.commitment.set.is_empty() {
                    // Only a planted rule comes here without a commitment.
                    self.commitment.set = as_presented(&founders, self.peers.me(), &answers);
                    self.peers.expect_members(&self.commitment.set);
                }
                if let Some(overseer) = self.settings.overseer.clone()
                    && self.is_denied(overseer.record(&founders).await, &failures).await
                {
                    return Ok(Next::Later);
                }
                // Another founder may have been faster and may have reached this node's log already.
                if let Err(error) = self.metadata.initialize(founders).await
                    && !self.metadata.has_log()
                {
                    self.log.waiting(&error.to_string(), &failures);
                    return Ok(Next::Later);
                }
                Ok(Next::AtOnce)
            }
            Decision::Wait { why: WaitReason::NoCluster, .. } if self.is_stranded(&failures) => {
                self.wait_for_members(&failures)
            }
            Decision::Wait { proposal, why } => {
                let changed = self.proposal != proposal;
                self.proposal = proposal;
                let why = match (&why, self.commitment.set.len()) {
                    (WaitReason::Consensus, 0) if self.is_still_asking() => {
                        "a response to its join request; if this persists, check that --join points to a running node"
                            .to_owned()
                    }
                    // A founder was never a member before.
                    (WaitReason::Consensus, 1) => {
                        "its first election, as the only node of a new cluster".to_owned()
                    }
                    (WaitReason::Consensus, count @ 2..) => {
                        format!("an election among the {count} initial nodes")
                    }
                    _ => match (&why, &self.joins) {
                        (WaitReason::NoCluster, Some(others))
                            if !failures.iter().any(|failure| failure.other_directory) =>
                        {
                            others.clone()
                        }
                        _ => describe(&why, &failures),
                    },
                };
                self.log.waiting(&why, &failures);
                Ok(if changed { Next::AtOnce } else { Next::Later })
            }
        }
    }

    /// Whether this node has no log, and would bootstrap a cluster but for what an earlier one left in its data directory.
    fn is_stranded(&self, failures: &[HelloFailure]) -> bool {
        (self.only_joins() || self.commitment.joined.is_some())
            && !failures.iter().any(|failure| failure.other_directory)
    }

    fn wait_for_members(&mut self, failures: &[HelloFailure]) -> Result<Next, BootstrapError> {
        let dir = &self.settings.data_dir;
        match &self.commitment.joined {
            Some(Joined { cluster, .. }) => {
                let why = format!(
                    "the metadata of its cluster {cluster}, from another member. If there is none and raft/ was moved, move \
                     it back; see docs/operations/lost-quorum.md#a-node-cannot-start"
                );
                self.log.waiting(&why, failures);
            }
            None if self.settings.expect == Some(1) && self.settings.overseer.is_none() => {
                return Err(BootstrapError::OrphanedBlobs(dir.clone()));
            }
            None => self.log.needs_help(&orphaned_blobs::advice(dir), failures),
        }
        Ok(Next::Later)
    }

    async fn join(
        &mut self,
        cluster: ClusterId,
        through: NodeId,
        answers: &[HelloAnswer],
        failures: &[HelloFailure],
    ) -> Result<Next, BootstrapError> {
        // From here on this node may be a member without any of its blobs, even if this process ends now.
        self.settings.newcomer.begin().map_err(BootstrapError::Note)?;
        match discovery::join_through(self.peers, through).await {
            Ok(joined) if joined == cluster => {
                tracing::info!(%cluster, %through, "joined the cluster");
                self.admitted(cluster, through, answers)
            }
            Ok(_) => Ok(Next::Later),
            Err(why) if why.contains(&Rejection::LevelUnsupported.to_string()) => Err(BootstrapError::TooOld),
            Err(why) => {
                let why = match is_name_taken(&why) {
                    true => name_taken(&self.peers.me().name),
                    false => format!("{through} rejected the join request: {why}"),
                };
                self.log.waiting(&why, failures);
                Ok(Next::Later)
            }
        }
    }

    /// The cluster counts this node as a member. A node that joined writes that down until the state says it. A founder
    /// has written down more, and first helps to give the cluster its id and members.
    fn admitted(
        &mut self,
        cluster: ClusterId,
        by: NodeId,
        answers: &[HelloAnswer],
    ) -> Result<Next, BootstrapError> {
        let member = answers.iter().find(|answer| answer.node.id == by);
        let members = member.map(|answer| answer.members.clone()).unwrap_or_default();
        self.peers.expect_members(&members);
        self.peers.set_cluster(cluster);
        if self.is_founder() {
            return Ok(Next::Later);
        }
        self.commitment.joined = Some(Joined { cluster, members });
        self.commitment.save(&self.settings.data_dir)?;
        Ok(Next::Member(cluster))
    }
}

/// The founders as they presented themselves, ordered by id. They are full members from the start.
fn as_presented(founders: &NodeSet, me: &Member, answers: &[HelloAnswer]) -> Vec<Member> {
    let nodes = answers.iter().map(|answer| &answer.node).chain([me]);
    let nodes = nodes.filter(|node| founders.contains(&node.id));
    let mut members: Vec<Member> =
        nodes.map(|node| Member { state: MemberState::Active, ..node.clone() }).collect();
    members.sort_by_key(|node| node.id);
    members
}

/// Tells the administrator what this node waits for. One that reaches only nodes of other clusters has the wrong cluster
/// directory, and is not to be told how to found a cluster.
fn describe(why: &WaitReason, failures: &[HelloFailure]) -> String {
    if *why == WaitReason::NoCluster && failures.iter().any(|failure| failure.other_directory) {
        return "no reachable peer has the same cluster directory as this node; stop this node, copy the cluster's \
            directory to --cluster-dir, and restart it"
            .to_owned();
    }
    why.to_string()
}

/// Whether this is the reason why a member refused to admit a node. Refusals arrive as text.
fn is_name_taken(why: &str) -> bool {
    why.contains(&Rejection::NameTaken { by: NodeId(0) }.to_string())
}

fn name_taken(name: &str) -> String {
    format!(
        "the cluster already has a node named {name}. This node replaces it once it has been unreachable for a few \
         seconds; if that is not intended, use another --name"
    )
}

/// The cluster that has admitted `node`, whether or not its state has come.
///
/// # Errors
/// The node's promises cannot be read.
pub fn joined(data_dir: &Path, node: NodeId) -> Result<Option<ClusterId>, CommitmentError> {
    Ok(Commitment::load(data_dir, node)?.joined.map(|joined| joined.cluster))
}

/// Replaces the promises of `node`: it is a member of `cluster`, and founds no other.
///
/// # Errors
/// That may not be on disk.
pub fn belong_to(data_dir: &Path, node: NodeId, cluster: ClusterId) -> io::Result<()> {
    let joined = Some(Joined { cluster, members: Vec::new() });
    Commitment { node, set: Vec::new(), joined }.save(data_dir).map_err(io::Error::other)
}

/// Deletes this node's identity: its key, its promises, and all of `consensus`, the directory of log and state. The blobs
/// stay, and the next node of this data directory offers them to the cluster. The directory must not be in use.
///
/// # Errors
/// Something cannot be removed durably.
pub fn forget(data_dir: &Path, consensus: &Path) -> io::Result<()> {
    // The key goes last: after a crash before that, this is still the removed node, and all of this is done again.
    match fs::remove_dir_all(consensus) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        other => other?,
    }
    Commitment::remove(data_dir)?;
    newcomer::forget(data_dir)?;
    identity::forget(data_dir).map_err(io::Error::other)
}
