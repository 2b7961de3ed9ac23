//! The areas of the admin API that these tests use, on a node without peers.

use std::path::Path;
use std::sync::Arc;

use axum::Router;
use parking_lot::Mutex;
use trow_api_admission::{Explainer, NoNamespaces};
use trow_api_oci::audit::NoopAuditSink;
use trow_api_oci::auth::AuthParts;
use trow_api_oci::proxy::fake::FakeUpstreams;
use trow_api_oci::{AdminToken, Auth, AuthSettings};
use trow_api_policy::access::oidc::NoVerifier;
use trow_api_spec::Prefixes;
use trow_audit::peers::{AuditClient, AuditPeerError, QueryScope};
use trow_blobs::peers::PeerBlobs;
use trow_blobs::store::Store;
use trow_blobs::{ClusterBlobs, UploadLimits};
use trow_cluster::call::PeerCalls;
use trow_cluster::client::PeerClient;
use trow_kubernetes::Origin;
use trow_raft_consensus::Metadata;
use trow_raft_types::Planted;
use trow_replication::{Replication, ReplicationParts};

use super::warnings::PolicyWarning;
use super::{BOUND, FakeMembers, Held, ME, TOKEN};
use crate::images::{Images, retention};
use crate::router::Routes;
use crate::survey::Members;
use crate::{StatsCollector, access, audit, browse, cache, health, policy, status, upgrade, usage};

pub(super) fn router(metadata: &Metadata, data: &Path, held: Held, origin: Arc<Mutex<Origin>>) -> Router {
    let stats = stats(metadata, data);
    let members: Arc<dyn Members> = Arc::new(FakeMembers { held, reports: Vec::new() });
    let repositories = repositories(metadata, stats.blobs.clone(), members.clone());
    let status = status::Status::new(members.clone(), Arc::new(|| None), vec![Arc::new(PolicyWarning)]);
    let usage = usage::Usage::new(stats.clone(), repositories.browse.clone(), repositories.images.clone());

    let mut routes = Routes::default();
    routes.scope(Some(Arc::new(status)), status::routes);
    routes.scope(Some(members.clone()), health::routes);
    routes.scope(Some(Arc::new(())), upgrade::routes);
    routes.scope(Some(Arc::new(image_policy(stats.clone(), origin))), policy::routes);
    routes.scope(Some(Arc::new(repositories.images.clone())), retention::routes);
    routes.scope(Some(Arc::default()), access::routes);
    routes.scope(Some(Arc::new(repositories)), browse::routes);
    routes.scope(Some(Arc::new(cache::Cache { members, stats, in_use: None })), cache::routes);
    routes.scope(Some(Arc::new(usage)), usage::routes);
    routes.into_router(Auth::new(AuthParts {
        metadata: metadata.clone(),
        rules: AuthSettings::default().rules(metadata.clone()),
        admin_token: AdminToken::new(TOKEN),
        token_key: Arc::new(|_, _| [0; 32]),
        verifier: Arc::new(NoVerifier),
        audit: Arc::new(NoopAuditSink),
        settings: AuthSettings::default(),
    }))
}

fn stats(metadata: &Metadata, data: &Path) -> StatsCollector {
    let store = Store::open(data, Planted::NONE).unwrap();
    let client = PeerClient {
        transport: Arc::new(|node, _| Box::pin(async move { Err(format!("there is no {node}")) })),
        since_contact: Arc::new(|_| None),
    };
    let peers = PeerBlobs::new(client.transport.clone(), client.since_contact.clone());
    let limits = UploadLimits { expiry: BOUND, max_sessions: 1, max_bytes: 1 };
    let blobs =
        ClusterBlobs::new(ME, store.clone(), metadata.into(), peers, b"secret", limits, Planted::NONE);
    StatsCollector {
        metadata: metadata.clone(),
        calls: PeerCalls::new(metadata.clone(), client),
        store,
        blobs,
        tally: Default::default(),
        seen: Default::default(),
        started: 0,
    }
}

fn image_policy(stats: StatsCollector, origin: Arc<Mutex<Origin>>) -> policy::ImagePolicy {
    let explainer = Explainer::new(
        stats.metadata.clone(),
        Arc::new(stats.blobs.clone()),
        Arc::new(FakeUpstreams::default()),
        Default::default(),
        (
            Arc::new(NoNamespaces),
            Arc::new(trow_api_admission::NoScans),
            trow_api_admission::Pinning {
                rules: AuthSettings::default().rules(stats.metadata.clone()),
                registration: trow_api_admission::Registration::NoWebhook,
            },
        ),
        &[],
        &Prefixes::default(),
    );
    policy::ImagePolicy {
        explainer,
        source: Arc::new(move || Box::pin(std::future::ready(origin.lock().clone()))),
        stats,
        releases: None,
    }
}

fn repositories(metadata: &Metadata, blobs: ClusterBlobs, members: Arc<dyn Members>) -> browse::Repositories {
    let settings = trow_blobs::gc::Settings { deletion_enabled: true, ..Default::default() };
    let logs = AuditClient {
        scope: Arc::new(|| Ok(QueryScope::default())),
        send: Arc::new(|_, _| Box::pin(async { Err(AuditPeerError::Unreachable) })),
    };
    browse::Repositories {
        scans: trow_scan::Scans::new(trow_scan::ScanParts {
            settings: Default::default(),
            metadata: metadata.clone(),
            blobs: Arc::new(blobs.clone()),
            upstreams: Arc::new(FakeUpstreams::default()),
            resolver: Default::default(),
            hostnames: Vec::new(),
        }),
        cache: None,
        browse: browse::Browse::new(metadata.clone(), true),
        images: Images::new(metadata.clone(), settings, Default::default()),
        replication: Replication::new(ReplicationParts {
            metadata: metadata.clone(),
            blobs: Arc::new(blobs.clone()),
            access: AuthSettings::default().rules(metadata.clone()),
            prefixes: Default::default(),
            remotes: Default::default(),
            via: None,
            disks: Box::new(Vec::new),
        }),
        blobs,
        members,
        audit: audit::AuditQueries { logs, closing: Default::default(), records_pulls: true },
        hostnames: Vec::new(),
        resolver: Default::default(),
    }
}
