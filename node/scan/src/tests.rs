//! One node in this process, with a real metadata store.
//!
//! The tests run on one thread. On a second one, the node could take the end of the runtime for a failure of consensus.

mod admission;
mod images;
mod queue;
mod results;
mod search;
mod workloads;

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use trow_api_admin::endpoints::scan::GetImageScan;
use trow_api_admin::types::scan::ImageScan;
use trow_api_admin::types::scan::worker::{Poll, Submission, WorkerState};
use trow_api_oci::proxy::fake::FakeUpstreams;
use trow_api_oci::registry::storage::fake::FakeBlobs;
use trow_api_oci::workloads::{ImageUse, Listing};
use trow_api_policy::access::{AccessPolicy, AccessRules, AnonymousLimits, Caller, Permissions};
use trow_api_policy::vulnerability::{Finding, Package, Report, Severity};
use trow_api_spec::manifest::parse::parse;
use trow_raft_consensus::Metadata;
use trow_raft_types::command::LEVEL;
use trow_raft_types::{
    Command, Digest, Evidence, Generation, Member, MemberState, NodeId, Outcome, RepoName, clock,
};

use super::*;
use crate::queue::Requester;

const ME: NodeId = NodeId(1);
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const ACCESS: &str = "version: 1
rules:
  - { who: [alice], can: [pull], repos: [a/**, f/**] }
  - { who: [viewer], can: [pull], repos: [a/**] }
  - { who: [viewer], cluster: [view] }
  - { who: [root], cluster: [admin] }";

struct Node {
    scans: Scans,
    metadata: Metadata,
    blobs: Arc<FakeBlobs>,
    /// The date of the worker's first database.
    database: u64,
    /// The workloads in Kubernetes.
    listing: Mutex<Listing>,
    _dir: tempfile::TempDir,
}

fn permissions(user: &str) -> Permissions {
    let limits = AnonymousLimits { pull: true, push: false };
    Arc::new(AccessRules::new(AccessPolicy::parse(ACCESS).unwrap(), 1, Vec::new(), limits))
        .permissions(Caller::User(user.into()))
}

fn repo(name: &str) -> RepoName {
    name.parse().unwrap()
}

fn manifest(config: &str, layer: &str, name: &str) -> Value {
    let descriptor = |kind: &str| json!({ "mediaType": kind, "digest": Digest::sha256(format!("{kind}{name}").as_bytes()), "size": 1 });
    json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": descriptor(config), "layers": [descriptor(layer)] })
}

fn image(name: &str) -> Value {
    manifest(CONFIG, LAYER, name)
}

fn digest(manifest: &Value) -> Digest {
    Digest::sha256(manifest.to_string().as_bytes())
}

/// Returns an index of manifests with their platforms. An empty platform is omitted.
fn index(children: &[(&Value, &str)]) -> Value {
    let descriptor = |(child, platform): &(&Value, &str)| {
        let mut it = json!({ "mediaType": child["mediaType"], "digest": digest(child), "size": child.to_string().len() });
        if let Some((os, architecture)) = platform.split_once('/') {
            it["platform"] = json!({ "os": os, "architecture": architecture });
        }
        it
    };
    let manifests: Vec<Value> = children.iter().map(descriptor).collect();
    json!({ "schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": manifests })
}

/// Returns a report in which the package `log4j` has these critical vulnerabilities.
fn report(ids: &[&str]) -> Report {
    let package =
        |name: &str| Package { name: name.to_owned(), version: "1".to_owned(), ..Package::default() };
    let finding = |id: &&str| Finding {
        id: (*id).to_owned(),
        package: package("log4j"),
        severity: Severity::Critical,
        fixed_in: Some("2".to_owned()),
        ..Finding::default()
    };
    Report {
        packages: vec![package("log4j"), package("zlib")],
        findings: ids.iter().map(finding).collect(),
        gaps: Vec::new(),
    }
}

impl Node {
    async fn start() -> Node {
        Node::with(Settings::default()).await
    }

    async fn with(settings: Settings) -> Node {
        let dir = tempfile::tempdir().unwrap();
        let metadata =
            Metadata::open(trow_raft_consensus::Settings::single_node(ME, dir.path())).await.unwrap();
        metadata.initialize(BTreeSet::from([ME])).await.unwrap();
        let member = Member {
            id: ME,
            name: "n1".into(),
            zone: String::new(),
            state: MemberState::Active,
            generation: Generation(1),
            max_level: LEVEL,
            weight: 1,
            client: String::new(),
            peer: String::new(),
        };
        metadata.bootstrap(1, vec![member]).await;
        let blobs = Arc::new(FakeBlobs::new(
            metadata.clone(),
            vec![Evidence { node: ME, generation: Generation(1) }],
        ));
        let scans = Scans::new(ScanParts {
            settings: Settings { enabled: true, platforms: vec!["linux/amd64".parse().unwrap()], ..settings },
            metadata: metadata.clone(),
            blobs: blobs.clone(),
            upstreams: Arc::new(FakeUpstreams::default()),
            resolver: RepositoryResolver::new(&["trow.test".to_owned()], &Default::default()),
            hostnames: vec!["trow.test".to_owned()],
        });
        Node { scans, metadata, blobs, database: clock::now() - 60_000, listing: Mutex::default(), _dir: dir }
    }

    async fn commit(&self, command: Command) {
        assert_eq!(self.metadata.propose("test", command).await.unwrap().outcome, Outcome::Done);
    }

    /// Stores a manifest under `REPO` or `REPO:TAG`.
    async fn put(&self, name: &str, manifest: &Value) -> Digest {
        let (name, tag) = name.split_once(':').map_or((name, None), |(repo, tag)| (repo, tag.parse().ok()));
        let (repo, digest) = (repo(name), digest(manifest));
        let manifest = parse(digest, manifest["mediaType"].as_str(), Bytes::from(manifest.to_string()))
            .unwrap()
            .manifest;
        self.commit(match repo.is_cached() {
            true => Command::PutCached { repo, manifest, tag: tag.map(|tag| (tag, 0)) },
            false => Command::PutManifest {
                repo,
                manifest,
                tags: Vec::from_iter(tag),
                condition: None,
                sparse: true,
            },
        })
        .await;
        digest
    }

    async fn run(&self, digest: Digest, workload: &str) {
        self.add_workload(workload, "trow.test/a/app:moved", Some(digest), &[]).await;
    }

    /// Adds a workload to the namespace `shop`. It is idle if its name starts with `Old`.
    async fn add_workload(&self, name: &str, image: &str, reported: Option<Digest>, platforms: &[&str]) {
        let key = ImageUse { namespace: "shop".to_owned(), reported, image: image.to_owned() };
        self.change_workloads(|listing| {
            let users = listing.entry(key).or_default();
            if name.starts_with("Old") { &mut users.idle } else { &mut users.running }
                .insert(name.to_owned());
            users.platforms.extend(platforms.iter().map(ToString::to_string));
        })
        .await;
    }

    async fn change_workloads(&self, change: impl FnOnce(&mut Listing)) {
        change(&mut self.listing.lock());
        let listing = self.listing.lock().clone();
        trow_api_oci::workloads::update(&self.metadata, Some(listing)).await.unwrap();
    }

    fn inventory_at(&self, now: u64) -> Inventory {
        let ScanParts { settings, resolver, .. } = &*self.scans.parts;
        Inventory::read_at(&self.metadata.local(), settings, resolver, now).unwrap()
    }

    fn submission(&self, ids: &[&str]) -> Submission {
        Submission {
            repo: repo("a/app"),
            scanner: "1".to_owned(),
            database: self.database,
            report: Some(report(ids)),
            sbom: Some(STANDARD.encode(compress(b"{}"))),
            analysis: Some(STANDARD.encode("analysis")),
            used_analysis: true,
            incomplete_java_database: None,
            error: None,
            is_temporary: false,
        }
    }

    async fn scanned(&self, digest: Digest, ids: &[&str]) {
        let repo = self.metadata.local().repos_with_manifest(&digest).unwrap().remove(0);
        self.scans.submit("worker", digest, Submission { repo, ..self.submission(ids) }).await.unwrap();
    }

    async fn failed(&self, digest: Digest, from: &str) {
        let failure = Submission {
            repo: repo(from),
            report: None,
            error: Some(format!("{from} is broken")),
            ..self.submission(&[])
        };
        self.scans.submit("worker", digest, failure).await.unwrap();
    }

    /// Returns a node's part whose list of images is not cached. A slow listing is otherwise reused for a while.
    async fn fresh(&self) -> Scans {
        let parts = self.scans.parts.clone();
        let inventory = CachedCount::new(move |view| {
            Inventory::read(view, &parts.settings, &parts.resolver).map(Arc::new)
        });
        let scans = Scans { inventory, ..self.scans.clone() };
        scans.inventory().await.unwrap();
        scans
    }

    /// Returns the queue for a worker with this scanner and database, with `has_sbom`.
    async fn queue_for(&self, scanner: &str, database: u64) -> Vec<(Digest, bool)> {
        self.poll(Poll {
            state: WorkerState { scanner: scanner.to_owned(), ..self.worker(database) },
            ..Poll::default()
        })
        .await
    }

    fn worker(&self, database: u64) -> WorkerState {
        WorkerState { scanner: "1".to_owned(), database: Some(database), java_database: Some(1), error: None }
    }

    async fn poll(&self, poll: Poll) -> Vec<(Digest, bool)> {
        let queue = self.fresh().await.poll(poll).await.unwrap();
        queue.images.iter().map(|it| (it.digest, it.has_sbom)).collect()
    }

    async fn queue(&self) -> Vec<Digest> {
        self.queue_for("1", self.database).await.into_iter().map(|(digest, _)| digest).collect()
    }

    async fn image(&self, user: &str, name: &str, request: bool) -> Result<ImageScan, ScanError> {
        self.scans
            .image_after(
                &permissions(user),
                GetImageScan { name: name.to_owned(), ..GetImageScan::default() },
                request.then_some(Requester::User),
            )
            .await
    }
}
