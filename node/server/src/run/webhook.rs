//! The admission webhook's listener.
//!
//! It opens and closes together with the client listener.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use axum::Router;
use tokio::net::TcpSocket;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use trow_api_admission as admission;
use trow_api_admission::{Admission, Namespaces};
use trow_api_spec::Prefixes;
use trow_cluster::trace_context;
use trow_listener as listener;
use trow_raft_consensus::Metadata;

use super::clients::BACKLOG;
use super::cluster::Cluster;
use super::content::{Content, pinning, with_imports};
use super::disk::OnDisk;
use super::health::ApiMetrics;
use super::ready;
use crate::config::Config;
use crate::webhook_tls::{self, ServerNames, Settings, Trust, WebhookTls};

/// The interval at which to check for a certificate.
const POLL: Duration = Duration::from_millis(20);
/// How long an idle connection stays open at shutdown. API servers keep using their connections to a Pod that is no
/// longer an endpoint, and fail a review that meets the close. This lets a busy one end them in a response instead.
const DRAIN_IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// The webhook before it listens.
pub(super) struct Webhook {
    socket: TcpSocket,
    pub(super) tls: Arc<WebhookTls>,
}

/// Starts managing the webhook's certificate, if the webhook is enabled.
pub(super) fn open(
    config: &Config,
    socket: Option<TcpSocket>,
    disk: &OnDisk,
    cluster: &Cluster,
    closing: &CancellationToken,
) -> anyhow::Result<Option<Webhook>> {
    let Some(socket) = socket else { return Ok(None) };
    let settings = Settings {
        names: ServerNames {
            service: config.webhook.service.clone(),
            hostnames: config.webhook.hostnames.clone(),
            node: config.cluster.name.clone(),
            listen: socket.local_addr()?.ip(),
        },
        tls: config.webhook.tls.clone(),
        client_ca: config.webhook.client_ca.clone(),
        client_names: config.webhook.client_names.clone(),
    };
    let tls = webhook_tls::start(settings, (&cluster.metadata).into(), disk.cluster_dir.clone(), closing)?;
    Ok(Some(Webhook { socket, tls: Arc::new(tls) }))
}

/// Builds the router for admission reviews.
pub(super) fn router(
    config: &Config,
    prefixes: Prefixes,
    cluster: &Cluster,
    content: &Content,
    metrics: &ApiMetrics,
    namespaces: Arc<dyn Namespaces>,
) -> Router {
    admission::router(Admission {
        metadata: cluster.metadata.clone(),
        blobs: Arc::new(content.blobs.clone()),
        upstreams: with_imports(&cluster.metadata, &content.blobs, content.cache.clone()),
        migrations: content.replication.migrations(),
        namespaces,
        scans: Arc::new(content.scans.clone()),
        node: cluster.peers.me().name.clone(),
        hostnames: config.server.hostnames.clone(),
        prefixes,
        max_staleness: config.webhook.max_staleness,
        pinning: pinning(config, cluster),
        requests: metrics.requests.clone(),
        metrics: metrics.admission.clone(),
        audit_log: cluster.audit.clone(),
        seen: content.stats.seen.clone(),
        adopt: trace_context::adopt,
    })
}

/// Returns the certificates that callers of the webhook must trust, for administrators.
pub(super) fn trust(config: &Config, disk: &OnDisk, cluster: &Cluster) -> Trust {
    let (listens, tls) = (config.webhook.listen.is_some(), config.webhook.tls.clone());
    Trust::new((&cluster.metadata).into(), disk.cluster_dir.clone(), listens, tls)
}

impl Webhook {
    /// Listens from the time this node has caught up until `closing`, after which in-flight reviews may continue for
    /// `drain`. Sets `open` once a certificate is available or is known to be missing.
    pub(super) fn serve(
        self,
        router: Router,
        drain: Duration,
        metadata: Metadata,
        open: Arc<AtomicBool>,
        closing: CancellationToken,
    ) -> JoinHandle<anyhow::Result<()>> {
        let Webhook { socket, tls } = self;
        tokio::spawn(async move {
            tokio::select! {
                () = closing.cancelled() => return Ok(()),
                () = ready::until_caught_up(&metadata) => {}
            }
            let listener = socket.listen(BACKLOG).context("webhook.listen: listen")?;
            let accepts = tls.listener_tls.clone();
            // A review takes only seconds, however long blob transfers may drain at shutdown.
            let limits = listener::Limits::default();
            let limits = listener::Limits {
                drain_timeout: limits.drain_timeout.min(drain),
                drain_idle_timeout: DRAIN_IDLE_TIMEOUT.min(drain / 2),
                ..limits
            };
            let set_open = async {
                while !tls.is_initialized() {
                    tokio::time::sleep(POLL).await;
                }
                open.store(true, Ordering::Relaxed);
                std::future::pending::<()>().await
            };
            tokio::select! {
                () = set_open => {}
                () = listener::serve(listener, router, Some(accepts), limits, closing) => {}
            }
            Ok(())
        })
    }
}

/// Combines both listeners into one task, which ends when both have ended and fails as soon as one fails.
pub(super) fn join(
    clients: JoinHandle<anyhow::Result<()>>,
    webhook: Option<JoinHandle<anyhow::Result<()>>>,
) -> JoinHandle<anyhow::Result<()>> {
    let Some(webhook) = webhook else { return clients };
    tokio::spawn(async move {
        tokio::try_join!(async { clients.await? }, async { webhook.await? })?;
        Ok(())
    })
}
