//! The client listener, which serves the registry API, the admin API and the console.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use axum::Router;
use tokio::net::TcpSocket;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use trow_admin::apply::Applier;
use trow_admin::audit::AuditQueries;
use trow_api_oci::upstreams::Upstreams;
use trow_api_oci::{Api, Auth};
use trow_auth::sso::Sso;
use trow_cluster::trace_context;
use trow_console as console;
use trow_console::Node;
use trow_console::demo_login::DemoLogin;
use trow_kubernetes::Kubernetes;
use trow_listener::{self as listener, Limits};
use trow_raft_consensus::Metadata;

use super::cluster::Cluster;
use super::content::Content;
use super::health::ApiMetrics;
use super::{admin, ready};
use crate::ops::{self, Readiness};
use crate::tls::certificate::ServerTls;
use crate::webhook_tls::Trust;

/// The listen backlog.
pub(super) const BACKLOG: u32 = 1024;

/// Builds the router for clients and administrators.
pub(super) fn router(
    (settings, demo_login): (trow_api_oci::Settings, Option<DemoLogin>),
    (auth, sso, audit, applier): (Auth, Sso, AuditQueries, Arc<Applier>),
    cluster: &Cluster,
    content: &Content,
    (metrics, readiness): (ApiMetrics, Readiness),
    trust: Trust,
    kubernetes: Option<&Kubernetes>,
) -> Router {
    let upstreams: Arc<dyn Upstreams> = Arc::new(content.cache.for_clients());
    let registries = content.registries.clone();
    let admin = admin::state(&settings, (sso.clone(), audit, applier), cluster, content, trust, kubernetes);
    let admin = trow_admin::router(auth.clone(), &admin);
    let node = Node {
        me: cluster.peers.me().clone(),
        hostname: settings.hostnames.first().cloned(),
        auth: auth.clone(),
        sso,
        has_scans: content.scans.is_enabled(),
        demo_login,
    };
    let has_console = settings.auth.has_console;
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
        admin,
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
