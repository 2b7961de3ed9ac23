//! Starts the Kubernetes integration and connects it to the other components.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::future::BoxFuture;
use tokio::task::JoinSet;
use trow_admin::policy::GetPolicySource;
use trow_admin::recovery::restore::AllowBootstrap;
use trow_admin::status::GetStatefulSet;
use trow_cluster::directory::ClusterFiles;
use trow_kubernetes::{
    ClusterSecret, DisruptionBudget, Enforcement, Kubernetes, NamespaceLabels, Origin, PolicyController,
    RoleWatch, SecretGuard, WebhookConfigurations, WebhookSources, drain_orphans, watch_spread,
};
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_tls::watch;

use super::cluster::Cluster;
use super::content::Content;
use super::policy_store::ClusterPolicyStore;
use super::ready::NO_MEMBER;
use crate::config::Config;
use crate::webhook_tls::{Trust, TrustError};

/// Starts the background tasks, most of which are active only on the leader.
pub(super) fn start(
    config: &Config,
    kubernetes: &Kubernetes,
    cluster: &Cluster,
    content: &Content,
    webhook: (Trust, Arc<AtomicBool>),
    tasks: &mut JoinSet<()>,
) {
    let (metadata, silence) = (&cluster.metadata, cluster.peers.since_contact_fn());
    let own_dir = config.has_own_cluster_dir().then(|| config.cluster.dir.clone());
    tasks.spawn(kubernetes.clone().poll_scale());
    if let Some(dir) = own_dir.clone() {
        tasks.spawn(ClusterSecret(kubernetes.clone()).watch_admin_token(dir, cluster.problems.clone()));
    }
    tasks.spawn(ClusterSecret(kubernetes.clone()).run(metadata.clone(), own_dir));
    tasks.spawn(drain_orphans(kubernetes.clone(), metadata.clone(), silence));
    tasks.spawn(watch_spread(kubernetes.clone(), metadata.clone()));
    let (labels, state) = (NamespaceLabels(kubernetes.clone()), metadata.clone());
    tasks.spawn(async move {
        labels.check_permission().await;
        labels.watch(state).await;
    });
    tasks.spawn(DisruptionBudget(kubernetes.clone()).run(
        metadata.clone(),
        cluster.peers.clone(),
        content.counts.clone(),
    ));
    kubernetes.set_enforcement(match (config.webhook.listen, &config.kubernetes.webhooks) {
        (None, _) => Enforcement::Disabled,
        (_, None) => Enforcement::Unmanaged,
        _ => Enforcement::Pending,
    });
    tasks.spawn(PolicyController(kubernetes.clone()).run(
        metadata.clone(),
        ClusterPolicyStore {
            metadata: metadata.clone(),
            explainer: content.explainer.clone(),
            releases: content.release_jobs.clone(),
        },
    ));
    tasks.spawn(
        RoleWatch::new(kubernetes.clone(), metadata.clone(), cluster.rules.clone(), config.kubernetes.roles)
            .run(),
    );
    if let Some(file) = config.kubernetes.webhooks.clone() {
        let (trust, is_open) = webhook;
        let certificate = config.webhook.tls.as_ref().map(|tls| tls.cert.clone());
        let ca_bundle = Box::new(move |view: &View| ca_bundle(&trust, certificate.as_deref(), view));
        let sources = WebhookSources { file, ca_bundle, is_open };
        tasks.spawn(WebhookConfigurations(kubernetes.clone()).run(metadata.clone(), sources));
    } else if config.webhook.listen.is_none() {
        tasks.spawn(WebhookConfigurations(kubernetes.clone()).clear_leftovers(metadata.clone()));
    }
}

/// Returns a future that completes when the Secret's keys change, for a node that has never been a member.
pub(super) fn keys_changed(
    config: &Config,
    kubernetes: Option<&Kubernetes>,
    metadata: &Metadata,
) -> anyhow::Result<BoxFuture<'static, ()>> {
    let follows = kubernetes.filter(|_| config.has_own_cluster_dir() && !metadata.has_log()).cloned();
    let copy = follows.is_some().then(|| ClusterFiles::read(&config.cluster.dir)).transpose()?;
    let metadata = metadata.clone();
    Ok(Box::pin(async move {
        if let (Some(kubernetes), Some(copy)) = (follows, copy) {
            ClusterSecret(kubernetes).wait_for_new_keys(&copy).await;
            if !metadata.has_log() {
                return;
            }
        }
        std::future::pending().await
    }))
}

/// Starts tracking the images in use, if `retention.running` is enabled.
pub(super) fn watch_workloads(content: &Content, metadata: &Metadata, tasks: &mut JoinSet<()>) {
    if let Some(watch) = content.workloads.clone() {
        let metadata = metadata.clone();
        tasks.spawn(async move { watch.run(&metadata).await });
    }
}

/// Returns a function that checks whether an `ImagePolicy` object manages the policy.
pub(super) fn policy_origin(kubernetes: Option<&Kubernetes>) -> GetPolicySource {
    let kubernetes = kubernetes.cloned();
    Arc::new(move || {
        let kubernetes = kubernetes.clone();
        Box::pin(async move {
            match kubernetes {
                Some(kubernetes) => PolicyController(kubernetes).origin().await,
                None => Origin::Commands,
            }
        })
    })
}

/// Returns a function that removes an earlier cluster's bootstrap record from the Secret, if it blocks
/// this node.
pub(super) fn allow_bootstrap(kubernetes: Option<&Kubernetes>) -> AllowBootstrap {
    let kubernetes = kubernetes.cloned();
    Arc::new(move || {
        let founding = kubernetes.clone().map(SecretGuard);
        Box::pin(async move {
            match founding {
                Some(founding) => founding.clear_record().await.map_err(|error| error.to_string()),
                None => Ok(()),
            }
        })
    })
}

/// Returns a function that reports the StatefulSet's desired scale.
pub(super) fn stateful_set(kubernetes: Option<&Kubernetes>) -> GetStatefulSet {
    let kubernetes = kubernetes.cloned();
    Arc::new(move || kubernetes.as_ref().map(Kubernetes::stateful_set))
}

/// Wraps a readiness check to report a more specific reason when the bootstrap record blocks this node.
pub(super) fn with_bootstrap_reason<C: Fn() -> Option<String> + Send + Sync>(
    kubernetes: Option<&Kubernetes>,
    check: C,
) -> impl Fn() -> Option<String> + Send + Sync + use<C> {
    let founding = kubernetes.cloned().map(SecretGuard);
    move || {
        let reason = check()?;
        let better = founding.as_ref().filter(|_| reason == NO_MEMBER).and_then(SecretGuard::blocker);
        Some(better.unwrap_or(reason))
    }
}

/// Returns the webhook's CA bundle. If its certificate is a file without the CA, `ca.crt` in the same directory is used.
fn ca_bundle(trust: &Trust, certificate: Option<&Path>, view: &View) -> Result<String, String> {
    let beside = || {
        let file = certificate?.with_file_name("ca.crt");
        String::from_utf8(watch::read(&file).ok()?).ok()
    };
    match trust.bundle(view) {
        Ok(bundle) => Ok(bundle.pem),
        Err(error @ TrustError::Files(_)) => {
            beside().ok_or_else(|| format!("{error}, or provide it as ca.crt in the same directory"))
        }
        Err(error) => Err(error.to_string()),
    }
}
