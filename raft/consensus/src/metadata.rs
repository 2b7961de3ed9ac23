//! The one handle on what the cluster agrees on: propose, read, watch.
//!
//! Each part of the work has a type of its own, which `open` puts together:
//!
//! - a proposal goes through `propose` to `leader_client`, and there through `leader_role` into the log;
//! - a read is confirmed by `reads`, which also asks the leader;
//! - another node joins through `join`, and the leader takes it in by `newcomers`;
//! - requests of other members come in through `service`.
//!
//! A storage error ends the process.

mod abstention;
mod applied;
mod boot;
mod bootstrap;
mod caught_up;
mod complaints;
mod controller;
mod cut;
mod error;
mod forget;
mod gate;
mod handover;
mod join;
mod leader_client;
mod leader_role;
mod level;
mod liveness;
mod metrics;
mod newcomers;
mod numbers;
mod open;
mod own_row;
mod propose;
mod quorum;
mod raft_status;
mod reads;
mod repair_log;
mod scrub;
mod service;
mod settings;
mod snapshot;
mod successor;
mod tasks;
mod upkeep;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

pub use crate::fork::Fork;
pub use crate::network::{Connect, ConnectError, Direct, DirectConnection};
pub use crate::saved::SavedMetadata;
pub use crate::successor::SuccessorError;
pub use abstention::LogProblem;
pub use error::{InitializeError, JoinError, OpenError, ProposeError, Unconfirmed};
pub(crate) use liveness::Liveness;
pub use metrics::Metrics;
pub use quorum::Leadership;
pub use scrub::CHECKING_THREAD;
pub use service::Service;
pub use settings::{Annotate, Find, PeerId, Settings, Silence};
pub use successor::RecoveryDraft;
pub use trow_raft_state::View;
pub use trow_raft_state::successor::Losses;

use trow_raft_disk::write_times::WriteTimes;
use trow_raft_types::{Applied, ClusterId, Command, Member, NodeId, TagPatterns};

use crate::Raft;
use crate::changes::Changes;
use crate::log_store::LogStore;
use crate::machine::Machine;
use crate::proto::raft::raft_server::RaftServer;

/// The handle. Cheap to clone.
#[derive(Clone)]
pub struct Metadata(Arc<Parts>);

struct Parts {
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
    handover: handover::Handover,
    service: Service,
    meter: metrics::Meter,
}

/// Starting, and who belongs to the cluster.
impl Metadata {
    /// Opens log and state in `settings.dir` and starts consensus.
    ///
    /// # Errors
    /// The files are not usable, or the timers contradict each other.
    pub fn open(settings: Settings) -> BoxFuture<'static, Result<Metadata, OpenError>> {
        // Boxed, so that consensus is compiled with this crate and not with the program, which comes last and alone.
        Box::pin(open::open(settings))
    }

    /// Records the first voters. All nodes of `set` call this with the same set, each only when it was never
    /// a member and all have agreed on the set. It is no error if another node of the set was faster, and its
    /// vote request or its entries came first.
    ///
    /// # Errors
    /// The node was a member already, of another set, or consensus has stopped.
    pub async fn initialize(&self, set: BTreeSet<NodeId>) -> Result<(), InitializeError> {
        let ids: BTreeSet<u64> = set.iter().map(|id| id.0).collect();
        let Err(error) = self.0.raft.initialize(ids).await else { return Ok(()) };
        let voters = self.voters();
        let other_was_faster = error.fatal().is_none() && (voters.is_empty() || voters == set);
        if other_was_faster { Ok(()) } else { Err(InitializeError(error.to_string())) }
    }

    /// Gives a new cluster its id and first members, and waits without limit until it has them. Whoever leads
    /// proposes them. Every node of the first set calls this whenever `local()` has no cluster id, also when
    /// it was restarted in between. It takes effect once.
    pub async fn bootstrap(&self, rf: u32, members: Vec<Member>) -> ClusterId {
        bootstrap::bootstrap(self, rf, members).await
    }

    /// Adds `member` as a joining learner. Works on any member. A node that is a member already has its row
    /// updated.
    ///
    /// # Errors
    /// No quorum, or the node is refused.
    pub async fn join(&self, member: Member) -> Result<ClusterId, JoinError> {
        join::join(self, member).await
    }

    /// Gives this member another weight, if that differs by more than a tenth. Waits for a quorum as long as need be.
    pub async fn set_weight(&self, weight: u32) {
        own_row::set_weight(self, weight).await;
    }

    /// This node.
    pub fn id(&self) -> NodeId {
        self.0.settings.id
    }

    /// Whether this node was ever a member: there is a vote or an entry on its disk.
    pub fn has_log(&self) -> bool {
        self.0.log.is_used()
    }

    /// The members that vote, as of the last membership that is known here; during a change, of
    /// both configurations.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.0.status.voters()
    }

    /// How long a member may be silent before it loses its partitions.
    pub fn grace(&self) -> Duration {
        self.0.settings.grace
    }

    /// The tonic service for the peer listener, which must insert [`PeerId`] into requests.
    pub fn service(&self) -> RaftServer<Service> {
        self.0.service.clone().server()
    }

    /// The same service for direct connections, see [`Service::answer`].
    pub fn direct_service(&self) -> Service {
        self.0.service.clone()
    }

    /// Stops consensus, writes a checkpoint of the state and closes the log. Afterwards the handle only
    /// answers reads of the applied state.
    pub async fn shutdown(&self) {
        self.0.tasks.stop();
        if let Err(error) = self.0.raft.shutdown().await {
            tracing::error!(cause = %error, "Raft did not shut down cleanly");
        }
        // In this order, because the state on disk must not be ahead of the log.
        if self.0.log.flush().await.is_ok() {
            self.0.machine.checkpoint().await;
        }
        let log = self.0.log.clone();
        let _ = tokio::task::spawn_blocking(move || log.close()).await;
    }
}

/// Proposing and reading.
impl Metadata {
    /// Proposes `command` on behalf of `actor`. Waits up to 5 s for a leader, and up to 1 s until the command
    /// is applied here too. It is applied once, however often it had to be retried.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose(&self, actor: &str, command: Command) -> Result<Applied, ProposeError> {
        self.propose_keeping(actor, command, TagPatterns::default()).await
    }

    /// As [`Metadata::propose`], but the command is refused if it would move or remove one of the `fixed` tags.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose_keeping(
        &self,
        actor: &str,
        command: Command,
        fixed: TagPatterns,
    ) -> Result<Applied, ProposeError> {
        self.0.proposer.propose(actor, command, fixed, leader_client::Purpose::Change).await
    }

    /// Checks that every member understands what a feature level introduced, as [`Metadata::propose`] does for
    /// commands. Once that is so, it stays so.
    ///
    /// # Errors
    /// [`ProposeError::Level`]: not yet.
    pub fn check_level(&self, level: u32) -> Result<(), ProposeError> {
        level::check(&self.0.machine, self.0.settings.planted, level)
    }

    /// What is applied here; may be behind.
    pub fn local(&self) -> View {
        self.0.machine.view()
    }

    /// A snapshot that sees everything acknowledged anywhere before this call.
    ///
    /// # Errors
    /// It was not confirmed within `wait`.
    pub async fn read(&self, wait: Duration) -> Result<View, Unconfirmed> {
        self.confirm(wait).await?;
        Ok(self.local())
    }

    /// Returns once what is applied here holds everything acknowledged anywhere before this call.
    ///
    /// # Errors
    /// It was not confirmed within `wait`.
    pub async fn confirm(&self, wait: Duration) -> Result<(), Unconfirmed> {
        self.0.reads.confirm(wait).await
    }

    /// As [`Metadata::confirm`], for callers that have another answer without a quorum. Once the quorum has
    /// been gone for `patience`, they wait no longer than one that is back needs to answer.
    ///
    /// # Errors
    /// It was not confirmed within `wait`, or there is no quorum.
    pub async fn confirm_if_quorum(&self, wait: Duration, patience: Duration) -> Result<(), Unconfirmed> {
        self.0.reads.confirm_if_quorum(wait, patience).await
    }

    /// Whether requests by digest may be answered from what is applied here: this node has caught up with the
    /// cluster, or knows that there is no quorum.
    pub fn is_caught_up(&self) -> bool {
        self.0.caught_up.is_caught_up()
    }

    /// Waits until requests by digest may be answered; see [`Metadata::is_caught_up`].
    ///
    /// # Errors
    /// The node is still behind after `wait`.
    pub async fn caught_up(&self, wait: Duration) -> Result<(), Unconfirmed> {
        self.0.caught_up.wait(wait).await
    }

    /// What is applied here, for requests by digest.
    ///
    /// # Errors
    /// As [`Metadata::caught_up`].
    pub async fn digest_view(&self, wait: Duration) -> Result<View, Unconfirmed> {
        self.caught_up(wait).await?;
        Ok(self.local())
    }
}

/// Watching.
impl Metadata {
    /// The log index applied here; changes with each batch.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.0.machine.applied()
    }

    /// Where this node's log diverges from the leader's, if it does. It then applies nothing and confirms no read.
    pub fn fork(&self) -> Option<Fork> {
        self.0.machine.terms().fork()
    }

    /// Waits until every reachable member applied `index`, at most `limit`. Returns the members that did not confirm it.
    pub async fn wait_applied_everywhere(&self, index: u64, limit: Duration) -> Vec<NodeId> {
        let Parts { status, machine, settings, .. } = &*self.0;
        applied::everywhere(settings.id, status, machine, &settings.connect, index, limit).await
    }

    /// Which blobs and partitions applied entries touched.
    pub fn changes(&self) -> Arc<Changes> {
        self.0.machine.changes().clone()
    }

    /// The blobs that were garbage-collected, and whose files this node may still have.
    pub fn collected(&self) -> Arc<crate::collected::Collected> {
        self.0.machine.collected().clone()
    }

    /// Counts the snapshots that replaced the state. After each, everything derived from the state is void.
    pub fn installed(&self) -> watch::Receiver<u64> {
        self.0.machine.installed()
    }

    /// Who leads, and whether there is a quorum as far as this node knows.
    pub fn leadership(&self) -> Leadership {
        self.0.quorum.now()
    }

    /// Wakes when [`Metadata::leadership`] changes.
    pub fn leadership_watch(&self) -> watch::Receiver<Leadership> {
        self.0.quorum.watch()
    }

    /// Figures for the metrics endpoint.
    pub fn metrics(&self) -> Metrics {
        Metrics::read(&self.0.raft, &self.0.log, &self.0.machine)
    }

    /// How long the writes of the log take. All members write the same log, so their disks can be compared by that.
    pub fn log_write_times(&self) -> WriteTimes {
        self.0.log.write_times()
    }

    /// Writes to the log's file without adding an entry, so that there is a time of this moment.
    pub async fn touch_log(&self) {
        // It fails only when the node ends.
        let _ = self.0.log.flush().await;
    }

    /// Adds the counters to `registry`, which has no prefix of its own.
    pub fn register(&self, registry: &mut Registry) {
        self.0.meter.register(registry);
        self.0.machine.meter().register(registry);
        let help = "Raft log fsync latency";
        registry.register("trow_raft_log_fsync_seconds", help, self.0.log.fsync_seconds());
    }
}

/// What a leader does.
impl Metadata {
    /// When this node leads: hands leadership to a voter that has caught up, and waits until that leads, at
    /// most 3 s. Heartbeats and proposals stop meanwhile, so no voter that lags is chosen. False when this
    /// node still leads.
    pub async fn transfer_leadership(&self) -> bool {
        self.0.handover.transfer().await
    }

    /// Whether a voter that is not leaving the cluster itself could take over now.
    pub(crate) fn has_lasting_successor(&self) -> bool {
        self.0.handover.has_lasting_successor()
    }

    /// What this node sees of the members while it leads; none otherwise.
    pub(crate) fn liveness(&self) -> Option<Liveness> {
        self.0.members.as_leader()
    }

    /// Changes voters and learners in one entry, together with `command` if there is one.
    ///
    /// # Errors
    /// Why it is not certain that the entry was written.
    pub(crate) async fn change_members(
        &self,
        command: Option<Command>,
        change: impl FnOnce(&mut BTreeSet<NodeId>, &mut BTreeSet<NodeId>),
    ) -> Result<(), String> {
        self.0.leader.change_members(command, change).await
    }

    /// How long after the last upgrade the feature level rises.
    pub(crate) fn level_delay(&self) -> Duration {
        self.0.settings.level_delay
    }

    /// How often state time advances.
    pub(crate) fn tick(&self) -> Duration {
        self.0.settings.tick
    }
}
