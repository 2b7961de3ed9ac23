//! The client listener, which serves the registry API, the admin API and the console.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use axum::Router;
use tokio::net::TcpSocket;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use trow_admin::recovery::restore::Restore;
use trow_admin::{self as admin, Admin};
use trow_api_admin::warnings::MemberWarnings;
use trow_api_oci::upstreams::Upstreams;
use trow_api_oci::{Api, Auth};
use trow_blobs::peers::PeerBlobs;
use trow_blobs::{removal, scrub};
use trow_cache::warm::{AllNodes, Warmer};
use trow_cluster::trace_context;
use trow_console as console;
use trow_console::Node;
use trow_kubernetes::Kubernetes;
use trow_listener::{self as listener, Limits};
use trow_raft_consensus::Metadata;

use super::cluster::Cluster;
use super::content::{Content, with_imports};
use super::health::ApiMetrics;
use super::members::ClusterMembers;
use super::{kubernetes, ready};
use crate::ops::{self, Readiness};
use crate::tls::certificate::ServerTls;
use crate::webhook_tls::Trust;

/// The listen backlog.
pub(super) const BACKLOG: u32 = 1024;

/// Builds the router for clients and administrators.
pub(super) fn router(
    (settings, has_console): (trow_api_oci::Settings, bool),
    (auth, audit): (Auth, admin::audit::AuditQueries),
    cluster: &Cluster,
    content: &Content,
    (metrics, readiness): (ApiMetrics, Readiness),
    trust: Trust,
    kubernetes: Option<&Kubernetes>,
) -> Router {
    let upstreams: Arc<dyn Upstreams> = Arc::new(content.cache.clone());
    let registries = content.registries.clone();
    let admin = Admin {
        metadata: cluster.metadata.clone(),
        blobs: content.blobs.clone(),
        members: Arc::new(ClusterMembers::new(cluster, content)),
        status_cache: admin::status::StatusCache::default(),
        warning_sources: vec![Arc::new(MemberWarnings)],
        scrub: scrub::peers::collect_passes(content.scrub.clone(), PeerBlobs::from_peers(&cluster.peers)),
        auth: auth.clone(),
        hostnames: settings.hostnames.clone(),
        prefixes: settings.prefixes.clone(),
        audit,
        warming: admin::warm::Warming {
            warmer: Warmer::new(with_imports(
                &cluster.metadata,
                &content.blobs,
                content.cache.without_read_cache(),
            )),
            all_nodes: AllNodes { state: (&cluster.metadata).into(), cache: content.cache.clone() },
            hostnames: settings.hostnames.clone(),
        },
        webhook_ca: Arc::new(trust),
        images: admin::images::Images::new(
            cluster.metadata.clone(),
            content.gc,
            content.gc_metrics.clone(),
            removal::peers::collect_reports(content.removal.clone(), PeerBlobs::from_peers(&cluster.peers)),
        ),
        browse: admin::browse::Browse::new(cluster.metadata.clone(), content.gc.deletion_enabled),
        explainer: content.explainer.clone(),
        observer: content.stats.clone(),
        usage: admin::usage::Usage::new(content.gc),
        policy_origin: kubernetes::policy_origin(kubernetes),
        stateful_set: kubernetes::stateful_set(kubernetes),
        replication: content.replication.clone(),
        survivors: content.survivors.clone(),
        restore: Restore {
            replacer: content.survivors.replacer.clone(),
            allow_bootstrap: kubernetes::allow_bootstrap(kubernetes),
        },
    };
    let node = Node {
        me: cluster.peers.me().clone(),
        hostname: settings.hostnames.first().cloned(),
        auth: auth.clone(),
    };
    let api = Api {
        metadata: cluster.metadata.clone(),
        blobs: Arc::new(content.blobs.clone()),
        upstreams,
        migrations: content.replication.migrations(),
        is_loop: Arc::new(move |headers| registries.is_own_request(headers)),
        node: cluster.peers.me().name.clone(),
        auth,
        manifest_cache: metrics.manifest_cache,
        metrics: metrics.requests,
        settings,
        admin: admin::router(admin),
        link_trace: trace_context::adopt,
    };
    let pages = |api: Router| {
        // Some load balancers always check `/`. The console passes on the requests for it that are not from a browser.
        let root = Router::new().route("/", ops::public_readiness(readiness.clone()));
        let pages = if has_console { console::router(node, api.merge(root)) } else { root };
        pages.merge(ops::public_router(readiness))
    };
    trow_api_oci::router_with(api, Box::new(pages))
}

/// Listens from the time this node has caught up until `closing`, and sets `open` when it starts. In-flight
/// requests are completed at shutdown. Earlier connections are refused, so that clients use an up-to-date node.
pub(super) fn serve(
    socket: TcpSocket,
    router: Router,
    tls: Option<ServerTls>,
    limits: Limits,
    metadata: &Metadata,
    open: &Arc<AtomicBool>,
    closing: &CancellationToken,
) -> JoinHandle<anyhow::Result<()>> {
    let (metadata, open, closing) = (metadata.clone(), open.clone(), closing.clone());
    tokio::spawn(async move {
        tokio::select! {
            () = closing.cancelled() => return Ok(()),
            () = ready::until_caught_up(&metadata) => {}
        }
        let listener = socket.listen(BACKLOG).context("server.listen: listen")?;
        open.store(true, Ordering::Relaxed);
        listener::serve(listener, router, tls.map(|tls| tls.config.into()), limits, closing).await;
        Ok(())
    })
}
