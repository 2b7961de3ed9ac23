//! Starts the Kubernetes integration and connects it to the other components.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::future::BoxFuture;
use tokio::task::JoinSet;
use trow_api_admission::{Namespaces, NoNamespaces};
use trow_raft_consensus::Metadata;

use super::cluster::Cluster;
use super::content::Content;
use super::ready::NO_MEMBER;
use crate::cluster::directory::ClusterFiles;
use crate::config::Config;
use crate::kubernetes::{
    Budget, ClusterSecret, Enforcement, Founding, Kubernetes, NamespaceLabels, PolicyObject, RoleWatch,
    WebhookConfigurations, WebhookSources, WorkloadWatch, finish_leaving, watch_spread,
};
use crate::reclaim::running::ListWorkloads;
use crate::recovery::restore::AllowFounding;
use crate::server::admin::StatefulSet;
use crate::server::admin::policy::{AskOrigin, Origin};
use crate::server::webhook_tls::Trust;

/// Starts the background tasks, most of which are active only on the leader.
pub(super) fn start(
    config: &Config,
    kubernetes: &Kubernetes,
    cluster: &Cluster,
    content: &Content,
    webhook: (Trust, Arc<AtomicBool>),
    tasks: &mut JoinSet<()>,
) -> anyhow::Result<()> {
    let (metadata, silence) = (&cluster.metadata, cluster.peers.silence_fn());
    let copy = config.has_own_cluster_dir().then(|| ClusterFiles::read(&config.cluster.dir)).transpose()?;
    tasks.spawn(kubernetes.clone().follow());
    tasks.spawn(ClusterSecret(kubernetes.clone()).keep(metadata.clone(), copy));
    tasks.spawn(finish_leaving(kubernetes.clone(), metadata.clone(), silence));
    tasks.spawn(watch_spread(kubernetes.clone(), metadata.clone()));
    let (labels, agreed) = (NamespaceLabels(kubernetes.clone()), metadata.clone());
    tasks.spawn(async move {
        labels.check_right().await;
        labels.watch(agreed).await;
    });
    tasks.spawn(Budget(kubernetes.clone()).keep(
        metadata.clone(),
        cluster.peers.clone(),
        content.counts.clone(),
    ));
    let enforcement =
        tokio::sync::watch::Sender::new(match (config.webhook.listen, &config.kubernetes.webhooks) {
            (None, _) => Enforcement::Disabled,
            (_, None) => Enforcement::Unmanaged,
            _ => Enforcement::Pending,
        });
    tasks.spawn(PolicyObject(kubernetes.clone()).keep(
        metadata.clone(),
        content.explainer.clone(),
        enforcement.subscribe(),
    ));
    tasks.spawn(
        RoleWatch::new(kubernetes.clone(), metadata.clone(), cluster.rules.clone(), config.kubernetes.roles)
            .run(),
    );
    if let Some(file) = config.kubernetes.webhooks.clone() {
        let (trust, is_open) = webhook;
        let certificate = config.webhook.tls.as_ref().map(|tls| tls.cert.clone());
        let sources = WebhookSources { file, trust, certificate, is_open };
        tasks.spawn(WebhookConfigurations(kubernetes.clone()).keep(metadata.clone(), sources, enforcement));
    }
    Ok(())
}

/// Returns a future that completes when the Secret's keys change, for a node that has never been a member.
pub(super) fn other_keys(
    config: &Config,
    kubernetes: Option<&Kubernetes>,
    metadata: &Metadata,
) -> anyhow::Result<BoxFuture<'static, ()>> {
    let follows = kubernetes.filter(|_| config.has_own_cluster_dir() && !metadata.has_log()).cloned();
    let copy = follows.is_some().then(|| ClusterFiles::read(&config.cluster.dir)).transpose()?;
    let metadata = metadata.clone();
    Ok(Box::pin(async move {
        if let (Some(kubernetes), Some(copy)) = (follows, copy) {
            ClusterSecret(kubernetes).keys_replaced(&copy).await;
            if !metadata.has_log() {
                return;
            }
        }
        std::future::pending().await
    }))
}

/// Starts tracking the images in use, if `retention.running` is enabled.
pub(super) fn workloads(
    config: &Config,
    kubernetes: Option<&Kubernetes>,
    metadata: &Metadata,
    tasks: &mut JoinSet<()>,
) -> Option<ListWorkloads> {
    let watch = Arc::new(WorkloadWatch::new(kubernetes.filter(|_| config.retention_running)?.clone()));
    let (running, metadata) = (watch.clone(), metadata.clone());
    tasks.spawn(async move { running.run(&metadata).await });
    Some(Arc::new(move || watch.list()))
}

/// Returns a function that checks whether an `ImagePolicy` object manages the policy.
pub(super) fn policy_origin(kubernetes: Option<&Kubernetes>) -> AskOrigin {
    let kubernetes = kubernetes.cloned();
    Arc::new(move || {
        let kubernetes = kubernetes.clone();
        Box::pin(async move {
            match kubernetes {
                Some(kubernetes) => PolicyObject(kubernetes).origin().await,
                None => Origin::Commands,
            }
        })
    })
}

/// Returns a function that removes an earlier cluster's bootstrap record from the Secret, if it blocks
/// this node.
pub(super) fn allow_founding(kubernetes: Option<&Kubernetes>) -> AllowFounding {
    let kubernetes = kubernetes.cloned();
    Arc::new(move || {
        let founding = kubernetes.clone().map(Founding);
        Box::pin(async move {
            match founding {
                Some(founding) => founding.allow_again().await.map_err(|error| error.to_string()),
                None => Ok(()),
            }
        })
    })
}

/// Returns a function that reports the StatefulSet's desired scale.
pub(super) fn stateful_set(kubernetes: Option<&Kubernetes>) -> StatefulSet {
    let kubernetes = kubernetes.cloned();
    Arc::new(move || kubernetes.as_ref().map(Kubernetes::stateful_set))
}

/// Returns the source of namespace labels.
pub(super) fn namespaces(kubernetes: Option<&Kubernetes>) -> Arc<dyn Namespaces> {
    match kubernetes {
        Some(kubernetes) => Arc::new(NamespaceLabels(kubernetes.clone())),
        None => Arc::new(NoNamespaces),
    }
}

/// Wraps a readiness check to report a more specific reason when the bootstrap record blocks this node.
pub(super) fn with_its_reason<C: Fn() -> Option<String> + Send + Sync>(
    kubernetes: Option<&Kubernetes>,
    check: C,
) -> impl Fn() -> Option<String> + Send + Sync + use<C> {
    let founding = kubernetes.cloned().map(Founding);
    move || {
        let reason = check()?;
        let better = founding.as_ref().filter(|_| reason == NO_MEMBER).and_then(Founding::held_up);
        Some(better.unwrap_or(reason))
    }
}
