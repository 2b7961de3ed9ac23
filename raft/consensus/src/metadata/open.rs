//! Node startup: opens the log and the metadata store, then starts Raft and the background tasks.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use trow_raft_disk::reserve::Reserve;
use trow_raft_types::command::{LEVEL, max_level};

use super::abstention::{self, Abstention};
use super::caught_up::{self, CaughtUp};
use super::join_handler::JoinHandler;
use super::leader_client::LeaderClient;
use super::leader_role::LeaderRole;
use super::leadership_transfer::LeadershipTransfer;
use super::liveness::MemberWatch;
use super::log_limiter::LogLimiter;
use super::maintenance::Maintenance;
use super::metrics::Meter;
use super::propose::Proposer;
use super::quorum::{self, QuorumWatch};
use super::raft_status::RaftStatus;
use super::reads::{Reads, Rounds};
use super::sequence::SequenceAllocator;
use super::snapshot::{Installer, SnapshotReceiver, recover};
use super::tasks::Tasks;
use super::validator::RequestValidator;
use super::{Components, Metadata, OpenError, Service, Settings, boot, own_member, repair_log};
use crate::log_store::LogStore;
use crate::metadata::controller;
use crate::network::{AckTracker, Network, Transports};
use crate::prefetch::Prefetcher;
use crate::state_machine::Machine;
use crate::{Raft, reconcile};

/// How long a snapshot transfer may make no progress before it is aborted.
const SNAPSHOT_IDLE: Duration = Duration::from_secs(60);

/// A node's storage, after the log and the metadata store have been reconciled.
struct Storage {
    log: LogStore,
    machine: Machine,
    reserve: Arc<Reserve>,
    /// The boot number of this process.
    boot: u64,
}

/// See [`Metadata::open`].
pub(super) async fn open(settings: Settings) -> Result<Metadata, OpenError> {
    let config = config(&settings)?;
    let Storage { log, machine, reserve, boot } = open_storage(&settings).await?;
    let abstention = Arc::new(Abstention::new(log.loss_at_start()));
    let config = Arc::new(Config { enable_elect: !abstention.is_abstaining(), ..config });
    let (me, planted) = (settings.id, settings.planted);
    let transports = Transports { connect: settings.connect.clone(), direct: settings.direct.clone() };
    let network = Network {
        me,
        transports: transports.clone(),
        meter: machine.meter().clone(),
        terms: machine.terms().clone(),
        acknowledged: AckTracker::default(),
    };
    let raft = Raft::new(me.0, config, network, log.clone(), machine.clone());
    let raft = raft.await.map_err(|error| OpenError::Consensus(error.to_string()))?;
    // openraft's metrics have no voters and no vote until its task has started. It updates them before it serves a request.
    raft.with_raft_state(|_| ()).await.map_err(|error| OpenError::Consensus(error.to_string()))?;

    let tasks = Tasks::new();
    let meter = Meter::default();
    let status = RaftStatus::new(raft.clone());
    let quorum = Arc::new(QuorumWatch::new(settings.election.end * 2));
    let members = MemberWatch::new(me, raft.clone(), settings.since_contact.clone());
    let numbers = Arc::new(SequenceAllocator::new(me, boot));
    let leader = Arc::new(LeaderRole::new(raft.clone(), machine.clone(), numbers.clone()));
    let newcomers = Arc::new(JoinHandler {
        me,
        status: status.clone(),
        leader: leader.clone(),
        members: members.clone(),
        machine: machine.clone(),
        connect: settings.connect.clone(),
    });
    let leader_client = Arc::new(LeaderClient {
        me,
        status: status.clone(),
        local: leader.clone(),
        join_handler: newcomers.clone(),
        machine: machine.clone(),
        log: log.clone(),
        transports,
        annotate: settings.annotate.clone(),
    });
    let proposer = Proposer::new(
        numbers,
        leader_client.clone(),
        quorum.clone(),
        machine.clone(),
        planted,
        meter.clone(),
    );
    let caught_up = Arc::new(CaughtUp::new(tasks.clone(), quorum.clone()));
    let (reads, waiters) = Reads::new(machine.clone(), quorum.clone(), caught_up.clone());
    let reads = Arc::new(reads);
    let rounds =
        Rounds { waiters, leader: leader_client, quorum: quorum.clone(), planted, meter: meter.clone() };
    let handover = LeadershipTransfer {
        me,
        raft: raft.clone(),
        machine: machine.clone(),
        since_contact: settings.since_contact.clone(),
        liveness_timeout: settings.election.end * 2,
    };
    let gate = Arc::new(RequestValidator {
        me,
        tasks: tasks.clone(),
        status: status.clone(),
        machine: machine.clone(),
        planted,
        log_limiter: LogLimiter::default(),
    });
    let installer = Installer::new(raft.clone(), machine.clone(), status.clone(), gate.clone());
    let installer = Arc::new(installer);
    let snapshots = SnapshotReceiver::new(
        machine.clone(),
        status.clone(),
        quorum.clone(),
        gate.clone(),
        installer.clone(),
    );
    let service = Service {
        abstention: abstention.clone(),
        validator: gate,
        raft: raft.clone(),
        status: status.clone(),
        quorum: quorum.clone(),
        machine: machine.clone(),
        tasks: tasks.clone(),
        leader: leader.clone(),
        join_handler: newcomers,
        installer,
        snapshots: Arc::new(snapshots),
    };

    let heartbeat = settings.heartbeat;
    tasks.spawn(quorum::run(quorum.clone(), me, raft.clone(), heartbeat, meter.clone()));
    tasks.spawn(rounds.run());
    tasks.spawn(caught_up::run(
        caught_up.clone(),
        quorum.clone(),
        reads.clone(),
        (me, machine.clone()),
        planted,
    ));
    let upkeep = Maintenance {
        raft: raft.clone(),
        log: log.clone(),
        machine: machine.clone(),
        reserve,
        log_limit: settings.log_limit,
    };
    tasks.spawn(upkeep.run());

    let row = settings.member.clone();
    let metadata = Metadata(Arc::new(Components {
        settings,
        abstention,
        raft,
        log,
        machine,
        tasks: tasks.clone(),
        status,
        quorum,
        members,
        leader,
        proposer,
        reads,
        caught_up,
        handover,
        service,
        meter,
    }));
    tasks.spawn(abstention::run(metadata.clone()));
    tasks.spawn(own_member::reconcile(metadata.clone(), row));
    if max_level() > LEVEL {
        tasks.spawn(super::level::probe(metadata.clone()));
    }
    tasks.spawn(controller::run(metadata.clone()));
    Ok(metadata)
}

/// Opens the log and the metadata store. Fetches a snapshot from a peer if there is a gap between them.
async fn open_storage(settings: &Settings) -> Result<Storage, OpenError> {
    let dir = settings.dir.clone();
    let io = |path: PathBuf| move |source| OpenError::Io { path, source };
    std::fs::create_dir_all(&dir).map_err(io(dir.clone()))?;
    let reserve = Arc::new(Reserve::open(&dir.join("reserve")).map_err(io(dir.join("reserve")))?);
    let log = repair_log::open(settings, &reserve)?;
    // With a low limit, the entries retained by compaction would otherwise exceed the limit.
    log.limit_tail_bytes(settings.log_limit / 4);
    let path = dir.join("state");
    let machine = Machine::open(&path, log.flushed(), settings.planted, settings.file_options(&reserve))
        .map_err(|error| OpenError::State { path, why: error.to_string() })?;
    machine.collected().persist_in(&dir, reserve.clone());
    machine.terms().persist_in(&dir);
    if let Some(journal) = &settings.journal {
        machine.attach_journal(journal.clone());
    }
    log.set_prefetcher(Prefetcher::spawn(machine.weak_view_fn()).map_err(io(dir.clone()))?);
    if machine.applied_any() && !log.is_used() {
        return Err(OpenError::LogLost { path: dir.join("log.redb") });
    }
    let unaligned = |error: std::io::Error| OpenError::Consensus(error.to_string());
    if let Some(gap) = reconcile::find_gap(&mut log.clone(), &mut machine.clone()).await.map_err(unaligned)? {
        let (path, state, cut) = (dir.join("state"), gap.last_applied, gap.last_purged);
        let recovered = recover::from_peers(settings, &machine, gap).await;
        recovered.map_err(|why| OpenError::LogGap { path, state, cut, why })?;
    }
    reconcile::purge_superseded_entries(&mut log.clone(), &mut machine.clone()).await.map_err(unaligned)?;
    let boot = boot::increment(&dir, machine.boot_of(settings.id)).map_err(io(dir.join("boot")))?;
    Ok(Storage { log, machine, reserve, boot })
}

fn config(settings: &Settings) -> Result<Config, OpenError> {
    let millis = |duration: Duration| duration.as_millis() as u64;
    let longest = millis(settings.election.end);
    let config = Config {
        cluster_name: "trow".into(),
        heartbeat_interval: millis(settings.heartbeat),
        election_timeout_min: millis(settings.election.start),
        election_timeout_max: longest,
        install_snapshot_timeout: millis(SNAPSHOT_IDLE),
        // `maintenance` triggers snapshots based on the size of the log.
        snapshot_policy: SnapshotPolicy::Never,
        // Send a snapshot only if the entries that a member needs have been compacted.
        replication_lag_threshold: u64::MAX,
        // `maintenance` compacts the log by size, not by entry count.
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: 512,
        backoff: Some("50ms 100ms 200ms ...500ms".into()),
        enable_pre_vote: Some(true),
        // A leader without a quorum must stop sending for one lease plus one election timeout. Otherwise, it
        // would prevent the other nodes from electing a new leader.
        quorum_loss_probe_interval: Some(2 * longest),
        // A restarted leader must be elected again, because its applied state may have been newer.
        enable_leader_restore: Some(false),
        // `AckTracker` reports a reverted log to Raft only if the member is abstaining.
        allow_log_reversion: Some(true),
        ..Config::default()
    };
    config.validate().map_err(|error| OpenError::Timers(error.to_string()))
}
