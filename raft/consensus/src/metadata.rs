//! [`Metadata`], the handle for proposing, reading and watching changes to the replicated metadata.
//!
//! `open` assembles it from separate components:
//!
//! - Proposals pass through `propose`, `leader_client` and `leader_role` into the log.
//! - `reads` confirms linearizable reads with the leader.
//! - `join` submits a new node to the leader, where `join_handler` admits it.
//! - `service` handles requests from other members.
//!
//! A storage error terminates the process.

mod abstention;
mod applied;
mod boot;
mod bootstrap;
mod caught_up;
mod compaction;
mod controller;
mod error;
mod join;
mod join_handler;
mod leader_client;
mod leader_role;
mod leader_task;
mod leadership_transfer;
mod level;
mod liveness;
mod log_limiter;
mod maintenance;
mod metrics;
mod open;
mod own_member;
mod propose;
mod purge;
mod quorum;
mod raft_status;
mod reads;
mod repair_log;
mod scrub;
mod sequence;
mod service;
mod settings;
mod snapshot;
mod successor;
mod tasks;
mod validator;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

pub use crate::fork::Fork;
pub use crate::network::{Connect, ConnectError, Direct, DirectConnection};
pub use crate::recovery::SuccessorError;
pub use crate::saved::SavedMetadata;
pub use abstention::LogProblem;
pub use error::{InitializeError, JoinError, OpenError, ProposeError, Unconfirmed};
pub use leader_task::Job;
pub(crate) use liveness::Liveness;
pub use metrics::Metrics;
pub use quorum::Leadership;
pub use service::Service;
pub use settings::{Annotate, DiscoverPeers, PeerId, Settings, SinceContact};
pub use successor::RecoveryDraft;
pub use trow_raft_state::View;
pub use trow_raft_state::successor::Losses;

use trow_raft_disk::write_times::WriteTimes;
use trow_raft_types::{Applied, ClusterId, Command, Member, NodeId, TagPatterns};

use crate::Raft;
use crate::changes::Changes;
use crate::log_store::LogStore;
use crate::proto::raft::raft_server::RaftServer;
use crate::state_machine::Machine;

/// A handle to the replicated metadata. Cheap to clone.
#[derive(Clone)]
pub struct Metadata(Arc<Components>);

struct Components {
    settings: Settings,
    abstention: Arc<abstention::Abstention>,
    raft: Raft,
    log: LogStore,
    machine: Machine,
    tasks: tasks::Tasks,
    status: raft_status::RaftStatus,
    quorum: Arc<quorum::QuorumWatch>,
    members: liveness::MemberWatch,
    leader: Arc<leader_role::LeaderRole>,
    proposer: propose::Proposer,
    reads: Arc<reads::Reads>,
    caught_up: Arc<caught_up::CaughtUp>,
    handover: leadership_transfer::LeadershipTransfer,
    service: Service,
    meter: metrics::Meter,
}

/// Lifecycle and membership.
impl Metadata {
    /// Opens the log and the metadata store in `settings.dir` and starts Raft.
    ///
    /// # Errors
    /// Fails if the files are unusable or the timeouts are inconsistent.
    pub fn open(settings: Settings) -> BoxFuture<'static, Result<Metadata, OpenError>> {
        // Boxed, so that consensus is compiled with this crate and not with the program, which comes last and alone.
        Box::pin(open::open(settings))
    }

    /// Records the initial voters. Every node in `set` calls this with the same set, but only if it has never
    /// been a member and all nodes have agreed on the set. Also succeeds if a vote request or entries from
    /// another node in the set arrived first.
    ///
    /// # Errors
    /// Fails if the node is already a member of a different set, or if Raft has stopped.
    pub async fn initialize(&self, set: BTreeSet<NodeId>) -> Result<(), InitializeError> {
        let ids: BTreeSet<u64> = set.iter().map(|id| id.0).collect();
        let Err(error) = self.0.raft.initialize(ids).await else { return Ok(()) };
        let voters = self.voters();
        let other_was_faster = error.fatal().is_none() && (voters.is_empty() || voters == set);
        if other_was_faster { Ok(()) } else { Err(InitializeError(error.to_string())) }
    }

    /// Assigns a new cluster its ID and initial members, and waits indefinitely until they are applied.
    ///
    /// The current leader proposes them. Every initial node calls this whenever `local()` has no cluster ID,
    /// including after a restart. It takes effect only once.
    pub async fn bootstrap(&self, rf: u32, members: Vec<Member>) -> ClusterId {
        self.bootstrap_with(rf, members, || Some(Vec::new())).await
    }

    /// Like [`Metadata::bootstrap`], but commits the commands of `initial` before the cluster has any member. They may
    /// be proposed more than once. The bootstrap waits while `initial` returns `None`.
    pub async fn bootstrap_with(
        &self,
        rf: u32,
        members: Vec<Member>,
        initial: impl Fn() -> Option<Vec<Command>>,
    ) -> ClusterId {
        bootstrap::bootstrap(self, rf, members, initial).await
    }

    /// Adds `member` as a joining learner, or updates its record if it is already a member. Can be called on
    /// any member.
    ///
    /// # Errors
    /// Fails if there is no quorum or the node is rejected.
    pub async fn join(&self, member: Member) -> Result<ClusterId, JoinError> {
        join::join(self, member).await
    }

    /// Updates this member's weight if it differs by more than 10%. Waits indefinitely for a quorum.
    pub async fn set_weight(&self, weight: u32) {
        own_member::set_weight(self, weight).await;
    }

    /// Returns this node's ID.
    pub fn id(&self) -> NodeId {
        self.0.settings.id
    }

    /// Returns whether this node has ever been a member, meaning that it has a vote or an entry on disk.
    pub fn has_log(&self) -> bool {
        self.0.log.is_used()
    }

    /// Returns the voters in the latest locally known membership. During a membership change, this includes
    /// both configurations.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.0.status.voters()
    }

    /// Returns how long a member may be unreachable before its partitions are reassigned.
    pub fn repair_grace(&self) -> Duration {
        self.0.settings.repair_grace
    }

    /// Returns the tonic service for the peer listener, which must insert [`PeerId`] into requests.
    pub fn service(&self) -> RaftServer<Service> {
        self.0.service.clone().server()
    }

    /// Returns the service for direct connections. See [`Service::handle_direct`].
    pub fn direct_service(&self) -> Service {
        self.0.service.clone()
    }

    /// Stops Raft, checkpoints the metadata store and closes the log. Afterwards, the handle serves only
    /// local reads.
    pub async fn shutdown(&self) {
        self.0.tasks.stop();
        if let Err(error) = self.0.raft.try_shutdown().await {
            tracing::error!(cause = %error, "Raft did not shut down cleanly");
        }
        // Flush first, because the checkpoint must never be ahead of the durable log.
        if self.0.log.flush().await.is_ok() {
            self.0.machine.checkpoint().await;
        }
        let log = self.0.log.clone();
        let _ = tokio::task::spawn_blocking(move || log.close()).await;
    }
}

/// Proposals and reads.
impl Metadata {
    /// Proposes `command` on behalf of `actor`. Waits up to 5 s for a leader, and up to 1 s for the command
    /// to be applied locally. Internal retries never apply the command twice.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose(&self, actor: &str, command: Command) -> Result<Applied, ProposeError> {
        self.propose_with_immutable_tags(actor, command, TagPatterns::default()).await
    }

    /// Like [`Metadata::propose`], but rejects the command if it would move or delete one of the `fixed` tags.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose_with_immutable_tags(
        &self,
        actor: &str,
        command: Command,
        fixed: TagPatterns,
    ) -> Result<Applied, ProposeError> {
        self.0.proposer.propose(actor, command, fixed, leader_client::Purpose::Change).await
    }

    /// Checks that the cluster has reached feature level `level`, as [`Metadata::propose`] does for commands.
    /// Once the check succeeds, it always will.
    ///
    /// # Errors
    /// Returns [`ProposeError::Level`] if the cluster is still below that level.
    pub fn check_level(&self, level: u32) -> Result<(), ProposeError> {
        level::check(&self.0.machine, self.0.settings.planted, level)
    }

    /// Returns a view of the locally applied metadata, which may be stale.
    pub fn local(&self) -> View {
        self.0.machine.view()
    }

    /// Returns the index and the document of each image policy that is in this node's log but not applied, oldest
    /// first. Without a quorum, it is unknown whether they have taken effect.
    ///
    /// # Errors
    /// Fails if the log cannot be read, or has too many entries that are not applied.
    pub async fn unapplied_policies(&self) -> std::io::Result<Vec<(u64, bytes::Bytes)>> {
        let applied = *self.applied().borrow();
        crate::log_tail::policies(&self.0.log, applied).await
    }

    /// Performs a linearizable read. The view includes every write acknowledged by any node before this call.
    ///
    /// # Errors
    /// Fails if the read is not confirmed within `wait`.
    pub async fn read(&self, wait: Duration) -> Result<View, Unconfirmed> {
        self.confirm(wait).await?;
        Ok(self.local())
    }

    /// Waits until this node has applied every write acknowledged by any node before this call.
    ///
    /// # Errors
    /// Fails if the read is not confirmed within `wait`.
    pub async fn confirm(&self, wait: Duration) -> Result<(), Unconfirmed> {
        self.0.reads.confirm(wait).await
    }

    /// Like [`Metadata::confirm`], for callers that have a fallback without a quorum. Once the quorum has been
    /// lost for `patience`, it waits only as long as a restored quorum needs to respond.
    ///
    /// # Errors
    /// Fails if the read is not confirmed within `wait`, or if there is no quorum.
    pub async fn confirm_if_quorum(&self, wait: Duration, patience: Duration) -> Result<(), Unconfirmed> {
        self.0.reads.confirm_if_quorum(wait, patience).await
    }

    /// Returns whether requests by digest may be served from the local metadata. They may once this node has
    /// caught up with the cluster or has determined that there is no quorum.
    pub fn is_caught_up(&self) -> bool {
        self.0.caught_up.is_caught_up()
    }

    /// Waits until requests by digest may be served. See [`Metadata::is_caught_up`].
    ///
    /// # Errors
    /// Fails if the node is still behind after `wait`.
    pub async fn wait_caught_up(&self, wait: Duration) -> Result<(), Unconfirmed> {
        self.0.caught_up.wait(wait).await
    }

    /// Returns a view of the local metadata for serving requests by digest.
    ///
    /// # Errors
    /// See [`Metadata::wait_caught_up`].
    pub async fn digest_view(&self, wait: Duration) -> Result<View, Unconfirmed> {
        self.wait_caught_up(wait).await?;
        Ok(self.local())
    }
}

/// Watches and status.
impl Metadata {
    /// Subscribes to the locally applied log index, which changes with each batch.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.0.machine.applied()
    }

    /// Returns the point where this node's log diverges from the leader's, if any. A diverged node applies no
    /// entries and confirms no reads.
    pub fn fork(&self) -> Option<Fork> {
        self.0.machine.terms().fork()
    }

    /// Waits up to `limit` for every reachable member to apply `index`. Returns the members that did not
    /// confirm it.
    pub async fn wait_applied_everywhere(&self, index: u64, limit: Duration) -> Vec<NodeId> {
        let Components { status, machine, settings, .. } = &*self.0;
        applied::wait_for_all(settings.id, status, machine, &settings.connect, index, limit).await
    }

    /// Returns the tracker of the blobs and partitions affected by applied entries.
    pub fn changes(&self) -> Arc<Changes> {
        self.0.machine.changes().clone()
    }

    /// Returns the record of garbage-collected blobs whose files may still be on this node.
    pub fn collected(&self) -> Arc<crate::collected::Collected> {
        self.0.machine.collected().clone()
    }

    /// Subscribes to the number of installed snapshots. Each installation invalidates all data derived from
    /// the metadata store.
    pub fn snapshot_installs(&self) -> watch::Receiver<u64> {
        self.0.machine.snapshot_installs()
    }

    /// Returns this node's view of the leader and the quorum.
    pub fn leadership(&self) -> Leadership {
        self.0.quorum.now()
    }

    /// Subscribes to changes of [`Metadata::leadership`].
    pub fn leadership_watch(&self) -> watch::Receiver<Leadership> {
        self.0.quorum.watch()
    }

    /// Returns the current values for the metrics endpoint.
    pub fn metrics(&self) -> Metrics {
        Metrics::read(&self.0.raft, &self.0.log, &self.0.machine)
    }

    /// Returns the log's write latencies. All members write the same log, so these can be used to compare
    /// their disks.
    pub fn log_write_times(&self) -> WriteTimes {
        self.0.log.write_times()
    }

    /// Writes to the log file without appending an entry, to take a fresh latency sample.
    pub async fn touch_log(&self) {
        // This fails only during shutdown.
        let _ = self.0.log.flush().await;
    }

    /// Registers the metrics with `registry`, which must not have a prefix.
    pub fn register(&self, registry: &mut Registry) {
        self.0.meter.register(registry);
        self.0.machine.meter().register(registry);
        let help = "Raft log fsync latency";
        registry.register("trow_raft_log_fsync_seconds", help, self.0.log.fsync_seconds());
    }
}

/// Leader operations.
impl Metadata {
    /// Transfers leadership to an up-to-date voter if this node is the leader, and waits up to 3 s for it to
    /// take over. Lagging voters are never chosen, because heartbeats and proposals stop during the transfer.
    /// Returns `false` if this node is still the leader.
    pub async fn transfer_leadership(&self) -> bool {
        self.0.handover.transfer().await
    }

    /// Returns whether a voter that is not draining could take over leadership now.
    pub(crate) fn has_non_draining_successor(&self) -> bool {
        self.0.handover.has_non_draining_successor()
    }

    /// Returns the liveness of the members, or `None` if this node is not the leader.
    pub(crate) fn liveness(&self) -> Option<Liveness> {
        self.0.members.as_leader()
    }

    /// Changes the voters and learners in a single entry, which also carries `command` if given.
    ///
    /// # Errors
    /// Returns the reason if the entry was not written or its outcome is unknown.
    pub(crate) async fn change_members(
        &self,
        command: Option<Command>,
        change: impl FnOnce(&mut BTreeSet<NodeId>, &mut BTreeSet<NodeId>),
    ) -> Result<(), String> {
        self.0.leader.change_members(command, change).await
    }

    /// Returns the delay between the last node's upgrade and raising the feature level.
    pub(crate) fn level_delay(&self) -> Duration {
        self.0.settings.level_delay
    }

    /// Returns the function that describes the permissions to keep in an upgrade.
    pub(crate) fn kept_access(&self) -> Option<&settings::GetKeptAccess> {
        self.0.settings.kept_access.as_ref()
    }

    /// Returns the interval at which cluster time advances.
    pub(crate) fn tick(&self) -> Duration {
        self.0.settings.tick
    }
}
