//! The lifecycle of a node. This file contains only the order of the phases.
//!
//! A node starts from the disk up (directories, blobs, peers, consensus, clients, membership), and stops from the
//! clients down. See `stop`.
//!
//! **Invariant:** nothing is served before its dependencies are open, and the process exits if an essential
//! component stops.

pub mod data_dir;

mod admin;
mod audit;
mod auth;
mod clients;
mod cluster;
mod content;
mod cut_off;
mod declared_access;
mod disk;
mod end;
mod grace_period;
mod health;
mod initial_sync;
mod keep_quorum;
mod kubernetes;
mod leader_jobs;
mod leave;
mod members;
mod namespace_labels;
mod oidc;
mod other_clusters;
mod peer_server;
mod policy_store;
mod ports;
mod private_upstreams;
mod ready;
mod replaced_cluster;
mod required_signatures;
mod self_check;
mod settings;
mod stall;
mod stop;
#[cfg(test)]
mod tests;
mod upstreams;
mod webhook;
mod wiring;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trow_admin::secondary::Site;
use trow_cluster::former_members;
use trow_cluster::peers::probe;
use trow_kubernetes::{DeclarationObjects, Kubernetes, is_scaled_down};
use trow_listener as listener;
use trow_raft_types::Planted;

use crate::config::{Config, Sources};
use data_dir::DataDir;
pub use end::StaysOut;
use end::{ExitReason, Signals};
use grace_period::Deadlines;
use ready::Startup;
use stop::Running;

/// How long a failed node waits for its blocking tasks. One of them may still be opening the blob index. An exit at
/// that point looks like a crash, and the next start would discard the index.
const WAIT_AFTER_FAILURE: Duration = Duration::from_secs(10);

/// Runs a node until SIGTERM or SIGINT, or until it has left its cluster. `config` must have been read from `sources`.
///
/// # Errors
/// Fails if the node cannot start, with [`StaysOut`] if that is because it was removed.
pub fn run(config: Config, sources: &Sources) -> anyhow::Result<()> {
    let planted = Planted::from_env()?;
    ports::raise_file_limit();
    loop {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().enable_all().build().context("start the runtime")?;
        // The data directory stays locked until the runtime's tasks have stopped using it.
        let mut locked = None;
        let ended = runtime.block_on(async {
            let signals = Signals::catch()?;
            let kubernetes = Kubernetes::open(&config.kubernetes, crate::config::host_name()).await?;
            let data = locked.insert(Arc::new(DataDir::open(&config.data_dir)?));
            run_once(&config, sources, data.clone(), planted, signals, kubernetes.as_ref()).await
        });
        runtime.shutdown_timeout(if ended.is_ok() { Duration::from_secs(1) } else { WAIT_AFTER_FAILURE });
        drop(locked);
        match ended? {
            ExitReason::Stopped | ExitReason::Emptied | ExitReason::Left => return Ok(()),
            ExitReason::Removed => end::prepare_rejoin(&config)?,
            ExitReason::KeysChanged => end::discard_keys(&config)?,
            ExitReason::Replaced(_) => {}
        }
    }
}

async fn run_once(
    config: &Config,
    sources: &Sources,
    data: Arc<DataDir>,
    planted: Planted,
    mut signals: Signals,
    kubernetes: Option<&Kubernetes>,
) -> anyhow::Result<ExitReason> {
    let closing = CancellationToken::new();
    let mut tasks = JoinSet::new();

    // Local resources: directories, ports, certificates and users. Health checks are served from here on.
    let disk = tokio::select! {
        disk = disk::open(config, data, kubernetes) => disk?,
        () = signals.next() => return Ok(ExitReason::Stopped),
    };
    let has_orphaned_blobs = cluster::check_blobs(config, &disk)?;
    let ports = ports::bind(config).await?;
    let addresses = ports.addresses()?;
    let tls = settings::tls(config, &closing)?;
    let health = health::serve(config, disk.identity.id(), ports.ops, &mut tasks);
    let mut api = settings::api(config, &health.problems, &closing)?;
    api.auth.service_names = kubernetes.map(Kubernetes::service_names).unwrap_or_default();
    api.auth.scan_worker = kubernetes.filter(|_| config.scan.enabled).and_then(Kubernetes::scan_worker);

    // The cluster: the blob store, the peers and the replicated metadata.
    let store = disk.open_store(planted).await?;
    let me = settings::member(config, disk.identity.id(), &addresses, &store);
    tracing::info!(node = %me.id, name = me.name, client = me.client, peer = me.peer, ops = %addresses.ops, webhook = addresses.webhook.map(tracing::field::display), data = %disk.data.path().display(), "starting");
    let trail = audit::open(config, &disk).await?;
    let cluster = cluster::open(config, &disk, me, &api.auth, trail, &health, planted).await?;
    let registries = upstreams::open(config, sources, &closing, &mut tasks);
    registries.credential_history().add_recorded(&cluster.metadata.local(), cluster.metadata.id())?;
    private_upstreams::define_for(&cluster.rules, registries.clone(), cluster.metadata.clone());
    api.prefixes = registries.prefixes();
    let namespaces = namespace_labels::source(kubernetes, &cluster);
    let (content, upkeep) =
        content::build(config, &disk, &cluster, store, registries, (kubernetes, namespaces.clone()), planted);
    let peer_server = peer_server::start(ports.peers, &cluster, &content, kubernetes);

    // Clients and the admission webhook. Both listeners open once this node has caught up.
    let verifier = oidc::start(&disk, &cluster, kubernetes, &health, &mut tasks);
    let (audit, events) = audit::start(config, &cluster, &health, &closing, &mut tasks);
    let auth = auth::build(&api.auth, &disk, &cluster, Arc::new(verifier.clone()));
    auth::start(config, &auth, &cluster, &closing, &mut tasks);
    let sso = oidc::start_sso(&config.auth.sso, (&auth, &verifier), &disk, &health, &mut tasks);
    let outbound = self_check::Outbound {
        registries: content.registries.clone(),
        release_dates: content.release_dates.clone(),
        replication: content.replication.clone(),
        kubernetes: kubernetes.cloned(),
        verifier,
        sso: sso.clone(),
        events,
    };
    tasks.spawn(self_check::run(outbound, upkeep.evictor.evicted_in_use().clone(), &cluster));
    let drain = stop::drain_timeout(config.server.shutdown_timeout);
    let limits = listener::Limits { drain_timeout: drain, ..Default::default() };
    let limits = listener::Limits { connections: ports::connection_limit(limits.connections), ..limits };
    let webhook = webhook::open(config, ports.webhook, &disk, &cluster, &closing)?;
    let certificates = (tls.as_ref(), webhook.as_ref().map(|webhook| &*webhook.tls));
    let metrics = health.register(config, certificates, &cluster, &content, &upkeep, kubernetes)?;
    let startup = Startup::begin(&disk, &cluster, kubernetes, webhook.is_some(), &mut tasks)?;
    health.readiness.set_missing_counter(ready::missing_blobs(&cluster.metadata, upkeep.repair.metrics()));
    let check = startup.check(&cluster.metadata, &content.registries, has_orphaned_blobs);
    let state_scrub = content.scrub.state.clone();
    let (disks, id) = (content.disks.clone(), disk.identity.id());
    let check = move || state_scrub.rejection_reason().or_else(|| disks.not_ready_reason(id)).or_else(&check);
    health.readiness.set_check(kubernetes::with_bootstrap_reason(kubernetes, check));
    let webhook = webhook.map(|webhook| {
        let prefixes = api.prefixes.clone();
        let router = webhook::router(config, prefixes, &cluster, &content, &metrics, namespaces);
        let (metadata, open) = (cluster.metadata.clone(), startup.webhook_open.clone());
        webhook.serve(
            content.scrub.state.guard(cut_off::reject_reviews(router, &health.readiness)),
            limits.drain_timeout,
            metadata,
            open,
            closing.clone(),
        )
    });
    let trust = webhook::trust(config, &disk, &cluster);
    let applier = admin::applier(&api, &auth, &content, kubernetes);
    let router = clients::router(
        (api, config.demo_login.clone()),
        (auth, sso.clone(), audit, applier.clone()),
        &cluster,
        &content,
        (metrics, health.readiness.clone()),
        trust.clone(),
        kubernetes,
    );
    let router = cut_off::close_connections(router, &health.readiness);
    let router = declared_access::reject_until_member(kubernetes, &cluster.metadata, router);
    let clients = clients::serve(
        ports.clients,
        content.scrub.state.guard(other_clusters::reject_writes(&cluster.peers, router)),
        tls,
        limits,
        &cluster.metadata,
        &startup.clients_open,
        &closing,
    );
    let mut listeners = webhook::join(clients, webhook);

    // Membership and background tasks.
    tasks.spawn(initial_sync::new(config, &cluster, &content, &upkeep, &startup.newcomer, planted).watch());
    tasks.spawn(disk::watch_disk_size(content.store.clone(), cluster.metadata.clone()));
    let membership =
        cluster.bootstrap(config, &disk, startup.newcomer, has_orphaned_blobs, kubernetes, planted);
    let (data_dir, peers, metadata) = (disk.data.path(), cluster.peers.clone(), cluster.metadata.clone());
    tasks.spawn(probe::run(peers.clone(), former_members::load(data_dir)));
    tasks.spawn(replaced_cluster::report_unrecovered(
        data_dir.to_owned(),
        metadata.clone(),
        cluster.problems.clone(),
        config.gc_grace,
    ));
    upkeep.start(&cluster, &content, &mut tasks);
    tasks.spawn(content.scans.register(&mut health.registry()));
    tasks.spawn(content.cooldowns.register(&mut health.registry()));
    tasks.spawn(content.trust_roots.register(&mut health.registry()));
    tasks.spawn(content.trust_roots.clone().run());
    tasks.spawn(content.replication.clone().run(Site::new(applier.clone()), closing.clone()));
    tasks.spawn(applier.follow_chart(kubernetes.cloned().map(DeclarationObjects)));
    tasks.spawn(trow_kubernetes::MirrorSecretWriter(kubernetes.cloned()).run(cluster.metadata.clone()));
    kubernetes::watch_workloads(&content, &cluster.metadata, &mut tasks);
    tasks.spawn(leader_jobs::run(
        cluster.metadata.clone(),
        content.gc,
        content.gc_metrics.clone(),
        content.workloads.clone(),
        content.scans.clone(),
    ));
    if let Some(kubernetes) = kubernetes {
        let webhook = (trust, startup.webhook_open);
        kubernetes::start(config, kubernetes, &cluster, &content, webhook, &mut tasks);
    }

    let other_keys = kubernetes::keys_changed(config, kubernetes, &cluster.metadata)?;
    let quorum = health.readiness.quorum().clone();
    let confirmed = || quorum.was_ever_confirmed() && metadata.fork().is_none();
    let mut is_drain_resumed = false;
    let mut ended = tokio::select! {
        biased;
        ended = end::wait(&mut signals, membership, &mut listeners, &peers, confirmed, other_keys) => ended,
        () = leave::until_emptied(&metadata, confirmed, &mut is_drain_resumed) => Ok(ExitReason::Emptied),
        overlooked = other_clusters::watch(&cluster, config.cluster.join_recovered) => Err(overlooked),
    };
    if let Ok(ExitReason::Replaced(replacement)) = &ended {
        replaced_cluster::begin(replacement, data_dir, &peers, &metadata).await?;
    }
    let mut shutdown_timeout = config.server.shutdown_timeout;
    if let Ok(ExitReason::Emptied) = ended {
        health.readiness.stop();
        closing.cancel();
        ended = Ok(leave::finish_drain(&cluster, &mut listeners, &content, &mut signals, drain).await);
    }
    // A start after the drain began, as in a scale-up, is one that tells the node to rejoin.
    if matches!(ended, Ok(ExitReason::Left)) && is_drain_resumed && config.cluster.rejoin {
        ended = Ok(ExitReason::Removed);
    }
    if let Ok(ExitReason::Left) = ended {
        tracing::info!("this node has left the cluster");
        // Kubernetes restarts a container whatever its exit code, and this node would then rejoin.
        if config.cluster.rejoin {
            health.readiness.stop();
            closing.cancel();
            tracing::info!("waiting to be stopped, this node rejoins the cluster at its next start");
            signals.next().await;
        }
    }
    if let (Ok(ExitReason::Stopped), Some(kubernetes)) = (&ended, kubernetes) {
        let deadlines = Deadlines::after(Instant::now(), kubernetes.grace_period);
        keep_quorum::wait(kubernetes, &cluster, &mut signals, deadlines.wait).await;
        if is_scaled_down(kubernetes).await {
            // Clients move to the other nodes, which also receive this node's blobs.
            closing.cancel();
            leave::leave(kubernetes, &cluster, &mut listeners, &content, &mut signals, deadlines.wait).await;
        }
        shutdown_timeout = deadlines.limit(shutdown_timeout, Instant::now());
    }
    let running =
        Running { health, closing, listeners, uploads: content.blobs, sso, tasks, cluster, peer_server };
    running.stop(shutdown_timeout).await;
    if matches!(
        (&ended, metadata.fork()),
        (Ok(ExitReason::Replaced(_)), _) | (Ok(ExitReason::Removed), Some(_))
    ) {
        replaced_cluster::summarize(data_dir, &peers, &metadata).await?;
    }
    ended
}
