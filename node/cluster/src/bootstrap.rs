//! Makes this node a cluster member, by bootstrapping a new cluster with other nodes or joining one.
//!
//! The node sends hello requests to its peers in rounds and passes the responses to [`mod@decide`]. It never
//! gives up: a node that cannot bootstrap safely waits and logs the reason. Every commitment is durable before
//! other nodes learn of it.

mod commitment;
pub mod decide;
mod guard;
mod join_marker;
mod orphaned_blobs;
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
use trow_raft_types::{ClusterId, Command, Member, MemberState, NodeId, Planted, Rejection};

use crate::identity;
use crate::peers::discovery::{self, HelloFailure};
use crate::peers::{BootstrapState, HelloResponse, Peers};
pub use commitment::CommitmentError;
use commitment::{Commitment, JoinedCluster};
use decide::{Decision, NodeSet, OwnState, WaitReason, decide};
pub use guard::{BootstrapGuard, Denied};
pub use join_marker::JoinMarker;
pub use orphaned_blobs::has_blobs;
use wait_log::WaitLog;

/// The delay between two rounds of hello requests.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// The additional delay after the [`BootstrapGuard`] has denied the bootstrap.
const DENIED_BACKOFF: Duration = Duration::from_secs(2);

/// Settings for bootstrapping or joining a cluster.
pub struct BootstrapSettings {
    /// The directory in which commitments are persisted.
    pub data_dir: PathBuf,
    /// The number of initial members, including this node. `None` if this node may only join a cluster.
    pub expect: Option<usize>,
    /// Overrides `expect`, and decides which nodes may bootstrap a cluster.
    pub guard: Option<Arc<dyn BootstrapGuard>>,
    /// Returns the first commands of a new cluster. See [`Metadata::bootstrap_with`].
    pub initial_commands: Arc<dyn Fn() -> Option<Vec<Command>> + Send + Sync>,
    /// The replication factor of a new cluster.
    pub rf: u32,
    /// The marker that records that this node has requested to join.
    pub join_marker: JoinMarker,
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
    UnsupportedLevel,
    /// This data directory has blobs, and a new cluster would delete them.
    #[error("{}", orphaned_blobs::advice(.0))]
    OrphanedBlobs(PathBuf),
    /// The commitment cannot be read or persisted.
    #[error(transparent)]
    Commitment(#[from] CommitmentError),
    /// The join marker cannot be written.
    #[error("record the join in the data directory")]
    JoinMarker(#[source] io::Error),
}

/// Waits, without a timeout, until this node is a cluster member, and returns the cluster ID. The metadata may
/// not have arrived yet. The peer listener must be running, because the other nodes query this one.
///
/// # Errors
/// See [`BootstrapError`].
pub async fn run(
    peers: &Peers,
    metadata: &Metadata,
    settings: BootstrapSettings,
) -> Result<ClusterId, BootstrapError> {
    let commitment = Commitment::load(&settings.data_dir, peers.id())?;
    let mut candidate = Candidate {
        peers,
        metadata,
        settings,
        commitment,
        proposal: None,
        join_only_reason: None,
        log: WaitLog::default(),
    };
    candidate.restore();
    // Commits the cluster ID and the initial members once Raft has started. This takes several log entries, so
    // it continues after the ID is known, and resumes after a restart.
    let mut naming = JoinSet::new();
    loop {
        candidate.refresh_expect();
        candidate.publish_state();
        let known = metadata.local().cluster().ok().flatten().filter(|_| !candidate.is_join_pending());
        if let Some(cluster) = known {
            peers.set_cluster(cluster);
            if !candidate.is_initial_member() {
                return Ok(cluster);
            }
        }
        if metadata.has_log() && candidate.is_initial_member() && naming.is_empty() {
            let (metadata, rf) = (metadata.clone(), candidate.settings.rf);
            let founders = candidate.commitment.set.clone();
            let initial = candidate.settings.initial_commands.clone();
            naming.spawn(async move { metadata.bootstrap_with(rf, founders, move || initial()).await });
        }
        let next = if known.is_some() { RoundOutcome::RetryLater } else { candidate.round().await? };
        match next {
            RoundOutcome::Member(cluster) => return Ok(cluster),
            RoundOutcome::RetryNow => {}
            RoundOutcome::RetryLater => tokio::select! {
                Some(Ok(cluster)) = naming.join_next() => {
                    tracing::info!(%cluster, "bootstrapped the cluster");
                    peers.set_cluster(cluster);
                    return Ok(cluster);
                }
                () = tokio::time::sleep(ROUND_INTERVAL) => {}
            },
        }
    }
}

/// The next step after a round.
enum RoundOutcome {
    Member(ClusterId),
    RetryNow,
    RetryLater,
}

/// A node that is not a member yet.
struct Candidate<'a> {
    peers: &'a Peers,
    metadata: &'a Metadata,
    settings: BootstrapSettings,
    commitment: Commitment,
    /// The initial members that this node proposes.
    proposal: Option<NodeSet>,
    /// The reason for waiting, if the guard only allows this node to join.
    join_only_reason: Option<String>,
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
    fn refresh_expect(&mut self) {
        let Some(overseer) = &self.settings.guard else { return };
        let expect = overseer.expect();
        self.settings.expect = expect.as_ref().ok().copied();
        self.join_only_reason = expect.err();
    }

    /// Returns whether the guard denied the bootstrap, and logs the reason if so.
    async fn is_denied(&mut self, answer: Result<(), Denied>, failures: &[HelloFailure]) -> bool {
        match answer {
            Ok(()) => return false,
            Err(Denied::Pending(why)) => self.log.waiting(&why, failures),
            Err(Denied::NeedsOperator(why)) => {
                self.log.needs_operator(&why, failures);
                tokio::time::sleep(DENIED_BACKOFF).await;
            }
        }
        true
    }

    /// Whether this node must not take part in a bootstrap, whatever it agreed to before its log was removed.
    fn only_joins(&self) -> bool {
        self.settings.has_orphaned_blobs && !self.metadata.has_log()
    }

    /// Publishes this node's bootstrap state to its peers.
    fn publish_state(&self) {
        if self.only_joins() {
            return self.peers.set_bootstrap_state(BootstrapState::default());
        }
        self.peers.set_bootstrap_state(BootstrapState {
            expect: self.settings.expect,
            ever_member: self.metadata.has_log(),
            proposal: self.proposal.clone(),
            committed: self.commitment.initial_members(),
        });
    }

    /// Returns whether this node has committed to bootstrapping a cluster.
    fn is_initial_member(&self) -> bool {
        !self.commitment.set.is_empty()
    }

    /// Returns whether this node has requested to join, and neither a member nor the metadata has confirmed it.
    /// Having the metadata is no proof: a request that is rejected when applied has still made the node a learner.
    fn is_join_pending(&self) -> bool {
        let (view, me) = (self.metadata.local(), self.peers.id());
        self.settings.join_marker.wait_reason().is_some()
            && self.commitment.joined.is_none()
            && matches!((view.member(me), view.removed(me)), (Ok(None), Ok(false)))
    }

    /// Queries all peers once and acts on their responses.
    async fn round(&mut self) -> Result<RoundOutcome, BootstrapError> {
        let (mut answers, failures) = discovery::hello_all(self.peers).await;
        let is_preferred =
            |answer: &HelloResponse| answer.cluster.is_some() && answer.cluster == self.settings.preferred;
        if answers.iter().any(is_preferred) {
            answers.retain(is_preferred);
        }
        let own = OwnState {
            id: self.peers.id(),
            // A node that belongs to a cluster waits for its metadata, even if it once bootstrapped a cluster alone.
            expect: self.settings.expect.filter(|_| self.commitment.joined.is_none() && !self.only_joins()),
            ever_member: self.metadata.has_log(),
            committed: self.commitment.initial_members(),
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
                if let Some(overseer) = self.settings.guard.clone()
                    && self.is_denied(overseer.may_bootstrap(&founders).await, &failures).await
                {
                    return Ok(RoundOutcome::RetryLater);
                }
                self.commitment.set = initial_members(&founders, self.peers.me(), &answers);
                self.commitment.save(&self.settings.data_dir)?;
                self.peers.expect_members(&self.commitment.set);
                tracing::info!(nodes = ?founders, "agreed on the initial cluster members");
                Ok(RoundOutcome::RetryNow)
            }
            Decision::Initialize(founders) => {
                if self.commitment.set.is_empty() {
                    // Only a planted protocol violation gets here without a commitment.
                    self.commitment.set = initial_members(&founders, self.peers.me(), &answers);
                    self.peers.expect_members(&self.commitment.set);
                }
                if let Some(overseer) = self.settings.guard.clone()
                    && self.is_denied(overseer.record(&founders).await, &failures).await
                {
                    return Ok(RoundOutcome::RetryLater);
                }
                // Another initial member may have initialized first and already replicated to this node's log.
                if let Err(error) = self.metadata.initialize(founders).await
                    && !self.metadata.has_log()
                {
                    self.log.waiting(&error.to_string(), &failures);
                    return Ok(RoundOutcome::RetryLater);
                }
                Ok(RoundOutcome::RetryNow)
            }
            Decision::Wait { why: WaitReason::NoCluster, .. } if self.is_blocked_by_old_data(&failures) => {
                self.wait_for_members(&failures)
            }
            Decision::Wait { proposal, why } => {
                let changed = self.proposal != proposal;
                self.proposal = proposal;
                let why = match (&why, self.commitment.set.len()) {
                    (WaitReason::Consensus, 0) if self.is_join_pending() => {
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
                    _ => match (&why, &self.join_only_reason) {
                        (WaitReason::NoCluster, Some(others))
                            if !failures.iter().any(|failure| failure.other_directory) =>
                        {
                            others.clone()
                        }
                        _ => describe(&why, &failures),
                    },
                };
                self.log.waiting(&why, &failures);
                Ok(if changed { RoundOutcome::RetryNow } else { RoundOutcome::RetryLater })
            }
        }
    }

    /// Returns whether this node has no log, and only data left by an earlier cluster prevents a bootstrap.
    fn is_blocked_by_old_data(&self, failures: &[HelloFailure]) -> bool {
        (self.only_joins() || self.commitment.joined.is_some())
            && !failures.iter().any(|failure| failure.other_directory)
    }

    fn wait_for_members(&mut self, failures: &[HelloFailure]) -> Result<RoundOutcome, BootstrapError> {
        let dir = &self.settings.data_dir;
        match &self.commitment.joined {
            Some(JoinedCluster { cluster, .. }) => {
                let why = format!(
                    "the metadata of its cluster {cluster}, from another member. If there is none and raft/ was moved, move \
                     it back; see docs/operations/lost-quorum.md#a-node-cannot-start"
                );
                self.log.waiting(&why, failures);
            }
            None if self.settings.expect == Some(1) && self.settings.guard.is_none() => {
                return Err(BootstrapError::OrphanedBlobs(dir.clone()));
            }
            None => self.log.needs_operator(&orphaned_blobs::advice(dir), failures),
        }
        Ok(RoundOutcome::RetryLater)
    }

    async fn join(
        &mut self,
        cluster: ClusterId,
        through: NodeId,
        answers: &[HelloResponse],
        failures: &[HelloFailure],
    ) -> Result<RoundOutcome, BootstrapError> {
        // From here on this node may be a member without any of its blobs, even if this process ends now.
        self.settings.join_marker.set().map_err(BootstrapError::JoinMarker)?;
        match discovery::join_through(self.peers, through).await {
            Ok(joined) if joined == cluster => {
                tracing::info!(%cluster, %through, "joined the cluster");
                self.admitted(cluster, through, answers)
            }
            Ok(_) => Ok(RoundOutcome::RetryLater),
            Err(why) if why.contains(&Rejection::LevelUnsupported.to_string()) => {
                Err(BootstrapError::UnsupportedLevel)
            }
            Err(why) => {
                let why = match is_name_taken(&why) {
                    true => name_taken(&self.peers.me().name),
                    false => format!("{through} rejected the join request: {why}"),
                };
                self.log.waiting(&why, failures);
                Ok(RoundOutcome::RetryLater)
            }
        }
    }

    /// Handles the confirmation that this node is a member. A node that joined persists this until the metadata
    /// records it. An initial member has its commitment already, and first helps to commit the ID and the members.
    fn admitted(
        &mut self,
        cluster: ClusterId,
        by: NodeId,
        answers: &[HelloResponse],
    ) -> Result<RoundOutcome, BootstrapError> {
        let member = answers.iter().find(|answer| answer.node.id == by);
        let members = member.map(|answer| answer.members.clone()).unwrap_or_default();
        self.peers.expect_members(&members);
        self.peers.set_cluster(cluster);
        if self.is_initial_member() {
            return Ok(RoundOutcome::RetryLater);
        }
        self.commitment.joined = Some(JoinedCluster { cluster, members });
        self.commitment.save(&self.settings.data_dir)?;
        Ok(RoundOutcome::Member(cluster))
    }
}

/// Returns the initial members as they advertised themselves, ordered by ID. They are active from the start.
fn initial_members(founders: &NodeSet, me: &Member, answers: &[HelloResponse]) -> Vec<Member> {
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
pub fn joined_cluster(data_dir: &Path, node: NodeId) -> Result<Option<ClusterId>, CommitmentError> {
    Ok(Commitment::load(data_dir, node)?.joined.map(|joined| joined.cluster))
}

/// Replaces the commitment of `node`: it is a member of `cluster` and will bootstrap no other.
///
/// # Errors
/// The commitment may not be durable.
pub fn record_membership(data_dir: &Path, node: NodeId, cluster: ClusterId) -> io::Result<()> {
    let joined = Some(JoinedCluster { cluster, members: Vec::new() });
    Commitment { node, set: Vec::new(), joined }.save(data_dir).map_err(io::Error::other)
}

/// Deletes this node's key, its commitment and `consensus`, the directory of the log and the metadata store.
/// Blobs are kept, and the next node on this data directory offers them to the cluster. The directory must not
/// be in use.
///
/// # Errors
/// A file cannot be removed durably.
pub fn reset_node(data_dir: &Path, consensus: &Path) -> io::Result<()> {
    // Delete the key last. After an earlier crash this is still the removed node, so the reset is repeated.
    match fs::remove_dir_all(consensus) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        other => other?,
    }
    Commitment::remove(data_dir)?;
    join_marker::remove(data_dir)?;
    identity::remove(data_dir).map_err(io::Error::other)
}
