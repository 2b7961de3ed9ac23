//! Makes this node a cluster member, by bootstrapping a new cluster with other nodes or joining one.
//!
//! The node sends hello requests to its peers in rounds and passes the responses to [`mod@decide`]. It never
//! gives up: a node that cannot bootstrap safely waits and logs the reason. Every commitment is durable before
//! other nodes learn of it.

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

use crate::identity;
use crate::peers::discovery::{self, HelloFailure};
use crate::peers::{BootstrapState, HelloAnswer, Peers};
pub use commitment::CommitmentError;
use commitment::{Commitment, Joined};
use decide::{Decision, NodeSet, OwnState, WaitReason, decide};
pub use newcomer::Newcomer;
pub use orphaned_blobs::has_blobs;
pub use overseer::{Denied, Overseer};
use wait_log::WaitLog;

/// The delay between two rounds of hello requests.
const ROUND: Duration = Duration::from_millis(200);

/// The additional delay after the [`BootstrapGuard`] has denied the bootstrap.
const DENIED: Duration = Duration::from_secs(2);

/// Settings for bootstrapping or joining a cluster.
pub struct Bootstrap {
    /// The directory in which commitments are persisted.
    pub data_dir: PathBuf,
    /// The number of initial members, including this node. `None` if this node may only join a cluster.
    pub expect: Option<usize>,
    /// Overrides `expect`, and decides which nodes may bootstrap a cluster.
    pub overseer: Option<Arc<dyn Overseer>>,
    /// The replication factor of a new cluster.
    pub rf: u32,
    /// The marker that records that this node has requested to join.
    pub newcomer: Newcomer,
    /// The data directory has blobs, and the operator has not allowed a new cluster on it.
    pub has_orphaned_blobs: bool,
    /// The cluster to join if the join addresses lead to several.
    pub preferred: Option<ClusterId>,
    /// The deliberate protocol violation that is enabled in a test build.
    pub planted: Planted,
}

/// An error that prevents this node from becoming a member.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// This node was removed. Call [`reset_node`] and restart.
    #[error("{by} reports that this node was removed from the cluster")]
    Removed {
        /// The member that reported the removal.
        by: NodeId,
    },
    /// The cluster is at a feature level that this version does not support.
    #[error(
        "the cluster rejected this node: its feature level is above {supported}, the highest that this version \
         supports; run the same version as the other nodes",
        supported = max_level()
    )]
    TooOld,
    /// This data directory has blobs, and a new cluster would delete them.
    #[error("{}", orphaned_blobs::advice(.0))]
    OrphanedBlobs(PathBuf),
    /// The commitment cannot be read or persisted.
    #[error(transparent)]
    Commitment(#[from] CommitmentError),
    /// The join marker cannot be written.
    #[error("record the join in the data directory")]
    Note(#[source] io::Error),
}

/// Waits, without a timeout, until this node is a cluster member, and returns the cluster ID. The metadata may
/// not have arrived yet. The peer listener must be running, because the other nodes query this one.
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
    // Commits the cluster ID and the initial members once Raft has started. This takes several log entries, so
    // it continues after the ID is known, and resumes after a restart.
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

/// The next step after a round.
enum Next {
    Member(ClusterId),
    AtOnce,
    Later,
}

/// A node that is not a member yet.
struct Candidate<'a> {
    peers: &'a Peers,
    metadata: &'a Metadata,
    settings: Bootstrap,
    commitment: Commitment,
    /// The initial members that this node proposes.
    proposal: Option<NodeSet>,
    /// The reason for waiting, if the guard only allows this node to join.
    joins: Option<String>,
    log: WaitLog,
}

impl Candidate<'_> {
    /// Restores the commitment persisted by an earlier process.
    fn restore(&self) {
        self.peers.expect_members(&self.commitment.set);
        if let Some(joined) = &self.commitment.joined {
            self.peers.expect_members(&joined.members);
            self.peers.set_cluster(joined.cluster);
        }
    }

    /// Updates the expected number of initial members from the guard, if there is one.
    fn ask_how_many(&mut self) {
        let Some(overseer) = &self.settings.overseer else { return };
        let expect = overseer.expect();
        self.settings.expect = expect.as_ref().ok().copied();
        self.joins = expect.err();
    }

    /// Returns whether the guard denied the bootstrap, and logs the reason if so.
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

    /// Publishes this node's bootstrap state to its peers.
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

    /// Returns whether this node has committed to bootstrapping a cluster.
    fn is_founder(&self) -> bool {
        !self.commitment.set.is_empty()
    }

    /// Returns whether this node has requested to join, and neither a member nor the metadata has confirmed it.
    /// Having the metadata is no proof: a request that is rejected when applied has still made the node a learner.
    fn is_still_asking(&self) -> bool {
        let (view, me) = (self.metadata.local(), self.peers.id());
        self.settings.newcomer.waits().is_some()
            && self.commitment.joined.is_none()
            && matches!((view.member(me), view.removed(me)), (Ok(None), Ok(false)))
    }

    /// Queries all peers once and acts on their responses.
    async fn round(&mut self) -> Result<Next, BootstrapError> {
        let (mut answers, failures) = discovery::hello_all(self.peers).await;
        let is_preferred =
            |answer: &HelloAnswer| answer.cluster.is_some() && answer.cluster == self.settings.preferred;
        if answers.iter().any(is_preferred) {
            answers.retain(is_preferred);
        }
        let own = OwnState {
            id: self.peers.id(),
            // A node that belongs to a cluster waits for its metadata, even if it once bootstrapped a cluster alone.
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
                // The leader may contact this node before the join response arrives.
                let members = answers.iter().filter(|answer| answer.cluster == Some(cluster));
                members.for_each(|answer| self.peers.expect_members(&answer.members));
                self.join(cluster, through, &answers, &failures).await
            }
            Decision::Commit(founders) => {
                // Propose even if this node is denied, so that the others reach this step and learn of the denial too.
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
                    // Only a planted protocol violation gets here without a commitment.
                    self.commitment.set = as_presented(&founders, self.peers.me(), &answers);
                    self.peers.expect_members(&self.commitment.set);
                }
                if let Some(overseer) = self.settings.overseer.clone()
                    && self.is_denied(overseer.record(&founders).await, &failures).await
                {
                    return Ok(Next::Later);
                }
                // Another initial member may have initialized first and already replicated to this node's log.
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
                    // An initial member was never a member before.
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

    /// Returns whether this node has no log, and only data left by an earlier cluster prevents a bootstrap.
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

    /// Handles the confirmation that this node is a member. A node that joined persists this until the metadata
    /// records it. An initial member has its commitment already, and first helps to commit the ID and the members.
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

/// Returns the initial members as they advertised themselves, ordered by ID. They are active from the start.
fn as_presented(founders: &NodeSet, me: &Member, answers: &[HelloAnswer]) -> Vec<Member> {
    let nodes = answers.iter().map(|answer| &answer.node).chain([me]);
    let nodes = nodes.filter(|node| founders.contains(&node.id));
    let mut members: Vec<Member> =
        nodes.map(|node| Member { state: MemberState::Active, ..node.clone() }).collect();
    members.sort_by_key(|node| node.id);
    members
}

/// Describes the wait reason for the operator. A node that reaches only nodes of other clusters has the wrong
/// cluster directory, so it must not be advised to bootstrap a cluster.
fn describe(why: &WaitReason, failures: &[HelloFailure]) -> String {
    if *why == WaitReason::NoCluster && failures.iter().any(|failure| failure.other_directory) {
        return "no reachable peer has the same cluster directory as this node; stop this node, copy the cluster's \
            directory to --cluster-dir, and restart it"
            .to_owned();
    }
    why.to_string()
}

/// Returns whether a join was rejected because the name is taken. Rejections arrive as text.
fn is_name_taken(why: &str) -> bool {
    why.contains(&Rejection::NameTaken { by: NodeId(0) }.to_string())
}

fn name_taken(name: &str) -> String {
    format!(
        "the cluster already has a node named {name}. This node replaces it once it has been unreachable for a few \
         seconds; if that is not intended, use another --name"
    )
}

/// Returns the cluster that has admitted `node`, whether or not its metadata has arrived.
///
/// # Errors
/// The commitment cannot be read.
pub fn joined(data_dir: &Path, node: NodeId) -> Result<Option<ClusterId>, CommitmentError> {
    Ok(Commitment::load(data_dir, node)?.joined.map(|joined| joined.cluster))
}

/// Replaces the commitment of `node`: it is a member of `cluster` and will bootstrap no other.
///
/// # Errors
/// The commitment may not be durable.
pub fn belong_to(data_dir: &Path, node: NodeId, cluster: ClusterId) -> io::Result<()> {
    let joined = Some(Joined { cluster, members: Vec::new() });
    Commitment { node, set: Vec::new(), joined }.save(data_dir).map_err(io::Error::other)
}

/// Deletes this node's key, its commitment and `consensus`, the directory of the log and the metadata store.
/// Blobs are kept, and the next node on this data directory offers them to the cluster. The directory must not
/// be in use.
///
/// # Errors
/// A file cannot be removed durably.
pub fn forget(data_dir: &Path, consensus: &Path) -> io::Result<()> {
    // Delete the key last. After an earlier crash this is still the removed node, so the reset is repeated.
    match fs::remove_dir_all(consensus) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        other => other?,
    }
    Commitment::remove(data_dir)?;
    newcomer::forget(data_dir)?;
    identity::forget(data_dir).map_err(io::Error::other)
}
