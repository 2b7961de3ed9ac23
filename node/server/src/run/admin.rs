//! Builds the state of each area of the admin API.

use std::sync::Arc;

use trow_admin::Admin;
use trow_admin::apply::{Applier, DeclarationHealth};
use trow_admin::audit::AuditQueries;
use trow_admin::backup::Backups;
use trow_admin::browse::{Browse, Repositories};
use trow_admin::cache::Cache;
use trow_admin::images::Images;
use trow_admin::images::gc::Gc;
use trow_admin::lost::LostManifests;
use trow_admin::policy::{ImagePolicy, PolicyWarnings};
use trow_admin::recovery::Recovery;
use trow_admin::recovery::replaced::ReplacedPolicyWarnings;
use trow_admin::recovery::restore::Restore;
use trow_admin::scan::Scanning;
use trow_admin::secondary::Site;
use trow_admin::status::Status;
use trow_admin::survey::Members;
use trow_admin::usage::Usage;
use trow_admin::warm::Warming;
use trow_api_admin::warnings::{MemberWarnings, WarningSource};
use trow_api_oci::{Auth, Settings};
use trow_api_spec::repository_resolver::RepositoryResolver;
use trow_auth::sso::Sso;
use trow_blobs::removal::peers::ClusterFiles;
use trow_blobs::scrub::peers::ClusterScrub;
use trow_cache::warm::{AllNodes, Warmer};
use trow_kubernetes::{DeclarationObjects, Kubernetes};

use super::cluster::Cluster;
use super::content::{Content, with_imports};
use super::kubernetes;
use super::members::ClusterMembers;
use crate::webhook_tls::Trust;

/// Returns the component that applies declarations, which the admin API and the leader share.
pub(super) fn applier(
    settings: &Settings,
    auth: &Auth,
    content: &Content,
    kubernetes: Option<&Kubernetes>,
) -> Arc<Applier> {
    Arc::new(Applier {
        auth: auth.clone(),
        prefixes: settings.prefixes.clone(),
        image_policy: Arc::new(ImagePolicy {
            explainer: content.explainer.clone(),
            source: kubernetes::policy_origin(kubernetes),
            releases: Some(content.release_jobs.clone()),
            stats: content.stats.clone(),
        }),
        images: Images::new(auth.parts().metadata.clone(), content.gc, content.gc_metrics.clone()),
        replication: content.replication.clone(),
    })
}

pub(super) fn state(
    settings: &Settings,
    (sso, audit, applier): (Sso, AuditQueries, Arc<Applier>),
    cluster: &Cluster,
    content: &Content,
    trust: Trust,
    kubernetes: Option<&Kubernetes>,
) -> Admin {
    let metadata = &cluster.metadata;
    let members: Arc<dyn Members> = Arc::new(ClusterMembers::new(cluster, content));
    let images = applier.images.clone();
    let browse = Browse::new(metadata.clone(), content.gc.deletion_enabled);
    let lost = LostManifests::new(metadata.clone(), settings.sparse);
    let warning_sources: Vec<Arc<dyn WarningSource>> = vec![
        Arc::new(MemberWarnings),
        Arc::new(lost.clone()),
        Arc::new(sso),
        Arc::new(content.scans.clone()),
        Arc::new(content.trust_roots.clone()),
        Arc::new(content.cooldowns.clone()),
        Arc::new(content.replication.clone()),
        Arc::new(ReplacedPolicyWarnings),
        Arc::new(trow_admin::AccessWarnings {
            auth: applier.auth.clone(),
            registries: content.registries.clone(),
        }),
        Arc::new(DeclarationHealth(metadata.clone())),
        Arc::new(PolicyWarnings::new(content.explainer.clone())),
    ];
    Admin {
        status: Arc::new(Status::new(members.clone(), kubernetes::stateful_set(kubernetes), warning_sources)),
        members: members.clone(),
        blobs: Arc::new(content.blobs.clone()),
        webhook_ca: Arc::new(trust),
        image_policy: applier.image_policy.clone(),
        site: Site::new(applier.clone()),
        applier,
        retention: Arc::new(images.clone()),
        access: Arc::new(settings.prefixes.clone()),
        audit: Arc::new(audit.clone()),
        repositories: Arc::new(Repositories {
            browse: browse.clone(),
            images: images.clone(),
            blobs: content.blobs.clone(),
            cache: Some(content.cache.clone()),
            members: members.clone(),
            audit,
            replication: content.replication.clone(),
            scans: content.scans.clone(),
            hostnames: settings.hostnames.clone(),
            resolver: RepositoryResolver::new(&settings.hostnames, &settings.prefixes),
        }),
        cache: Arc::new(Cache {
            members,
            stats: content.stats.clone(),
            in_use: Some(content.in_use.clone()),
        }),
        cooldowns: Arc::new(content.cooldowns.clone()),
        trust_roots: Arc::new(content.trust_roots.clone()),
        scanning: Arc::new(Scanning {
            scans: content.scans.clone(),
            gc: content.gc,
            explainer: content.explainer.clone(),
        }),
        warming: Arc::new(Warming {
            warmer: Warmer::new(with_imports(metadata, &content.blobs, content.cache.for_warming()))
                .with_signatures(content.signatures.clone()),
            all_nodes: AllNodes { state: metadata.into(), cache: content.cache.clone() },
            hostnames: settings.hostnames.clone(),
            prefixes: settings.prefixes.clone(),
        }),
        usage: Arc::new(Usage::new(content.stats.clone(), browse, images.clone())),
        gc: Arc::new(Gc {
            images,
            files: ClusterFiles { local: content.removal.clone(), calls: content.calls.clone() },
        }),
        scrub: Arc::new(ClusterScrub { local: content.scrub.clone(), calls: content.calls.clone() }),
        backups: Arc::new(Backups {
            blobs: content.blobs.clone(),
            grace: content.gc.grace,
            registries: content.registries.clone(),
            lost,
        }),
        recovery: Arc::new(Recovery {
            restore: Restore {
                replacer: content.survivors.replacer.clone(),
                policy_source: kubernetes::policy_origin(kubernetes),
                declaration: kubernetes.cloned().map(DeclarationObjects),
                allow_bootstrap: kubernetes::allow_bootstrap(kubernetes),
            },
            survivors: content.survivors.clone(),
        }),
    }
}
