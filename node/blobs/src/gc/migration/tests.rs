//! A cluster that stored its images at feature level 9, and is then upgraded.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use trow_api_spec::image;
use trow_api_spec::manifest::parse::parse;
use trow_raft_consensus::Metadata;
use trow_raft_types::command::{LEVEL, NewManifest};
use trow_raft_types::{Digest, Evidence, Generation, Member, MemberState, NodeId, RepoName};

use super::*;
use crate::gc::unused::collect;
use crate::gc::{GcMetrics, Settings};

const ME: NodeId = NodeId(1);
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

struct Cluster {
    steps: StepRunner,
    _dir: tempfile::TempDir,
}

fn member(max_level: u32) -> Member {
    Member {
        id: ME,
        name: "n1".into(),
        zone: String::new(),
        state: MemberState::Active,
        generation: Generation(1),
        max_level,
        weight: 1,
        client: String::new(),
        peer: String::new(),
    }
}

fn repo(name: &str) -> RepoName {
    name.parse().unwrap()
}

fn digest(content: &str) -> Digest {
    Digest::sha256(content.as_bytes())
}

/// An image whose only layer is foreign.
fn image_of(layer: &str) -> NewManifest {
    let config = json!({ "digest": digest("config"), "size": 1 });
    let layer = json!({ "digest": digest(layer), "size": 1, "urls": ["https://layers.invalid/1"] });
    let bytes = json!({ "schemaVersion": 2, "config": config, "layers": [layer] }).to_string();
    parse(digest(&bytes), Some(MANIFEST), bytes.into()).unwrap().manifest
}

impl Cluster {
    async fn at_level_9() -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        // Without a delay the level would rise by itself.
        let level_delay = Duration::from_secs(3600);
        let settings = trow_raft_consensus::Settings {
            level_delay,
            ..trow_raft_consensus::Settings::single_node(ME, dir.path())
        };
        let metadata = Metadata::open(settings).await.unwrap();
        metadata.initialize(BTreeSet::from([ME])).await.unwrap();
        tokio::time::timeout(Duration::from_secs(60), metadata.bootstrap(1, vec![member(9)])).await.unwrap();
        assert_eq!(metadata.local().level().unwrap(), 9);
        Cluster { steps: StepRunner::for_system(&metadata), _dir: dir }
    }

    fn view(&self) -> View {
        self.steps.metadata.local()
    }

    async fn apply(&self, command: Command) {
        let applied = self.steps.metadata.propose("test", command).await.unwrap();
        assert_eq!(applied.outcome, trow_raft_types::Outcome::Done);
    }

    async fn upgrade(&self) {
        self.apply(Command::ChangeMember { member: member(LEVEL) }).await;
        self.apply(Command::SetLevel { level: LEVEL, kept: None }).await;
    }

    async fn push_blob(&self, name: &str, content: &str) {
        let evidence = vec![Evidence { node: ME, generation: Generation(1) }];
        self.apply(Command::CommitBlob { repo: repo(name), digest: digest(content), size: 1, evidence })
            .await;
    }

    async fn put(&self, name: &str, manifest: NewManifest) -> Digest {
        let digest = manifest.digest;
        self.apply(Command::PutManifest {
            repo: repo(name),
            manifest,
            tags: Vec::new(),
            condition: None,
            sparse: true,
        })
        .await;
        digest
    }

    /// Lets the grace period pass, and collects garbage.
    async fn collect(&self) -> Result<u64, GcError> {
        self.apply(Command::Tick { elapsed: 10_000 }).await;
        let settings = Settings { grace: Duration::from_secs(1), ..Settings::default() };
        Ok(collect(&self.steps, settings, &GcMetrics::default(), None).await?.blobs)
    }

    fn serves(&self, name: &str, content: &str) -> bool {
        self.view().link(&repo(name), &digest(content)).unwrap().is_some()
    }
}

#[tokio::test]
async fn nothing_is_collected_until_foreign_layers_are_referenced() {
    let cluster = Cluster::at_level_9().await;
    let image = cluster.put("app", image_of("base")).await;
    for content in ["base", "garbage"] {
        cluster.push_blob("app", content).await;
    }
    assert!(matches!(cluster.collect().await, Err(GcError::Paused(_))));
    assert!(cluster.serves("app", "garbage"));
    let users = image::manifests_referencing(&cluster.view(), &[digest("base")].into()).unwrap();
    assert_eq!(users, [(repo("app"), image)].into(), "a purge must know the layer's users meanwhile");

    cluster.upgrade().await;
    assert_eq!(cluster.collect().await.unwrap(), 1);
    assert!(cluster.serves("app", "base") && !cluster.serves("app", "garbage"));
    assert_eq!(cluster.view().manifests_referencing(&digest("base")).unwrap(), [(repo("app"), image)]);
}

#[tokio::test]
async fn an_unlinked_layer_is_rescued_but_one_of_another_repository_is_not_shared() {
    let cluster = Cluster::at_level_9().await;
    for name in ["a", "b"] {
        cluster.push_blob(name, "base").await;
        cluster.put(name, image_of("base")).await;
    }
    cluster.apply(Command::Tick { elapsed: 10 }).await;
    let links = ["a", "b"].map(|name| (repo(name), digest("base"))).to_vec();
    cluster.apply(Command::Reclaim { links, blobs: Vec::new(), before: u64::MAX }).await;
    assert!(!cluster.serves("a", "base"));
    cluster.push_blob("private", "secret").await;
    cluster.put("private", image_of("secret")).await;
    cluster.put("a", image_of("secret")).await;

    cluster.upgrade().await;
    assert_eq!(cluster.collect().await.unwrap(), 0);
    assert!(cluster.serves("a", "base") && cluster.serves("b", "base"));
    assert!(cluster.serves("private", "secret") && !cluster.serves("a", "secret"));
}

#[tokio::test]
async fn a_manifest_deleted_before_the_upgrade_is_restored_with_its_foreign_layer() {
    let cluster = Cluster::at_level_9().await;
    cluster.push_blob("app", "base").await;
    let manifests = vec![cluster.put("app", image_of("base")).await];
    cluster.apply(Command::Tick { elapsed: 10_000 }).await;
    let links = vec![digest("base")];
    cluster.apply(Command::DeleteMany { repo: repo("app"), manifests: manifests.clone(), links }).await;

    cluster.upgrade().await;
    assert!(run(&cluster.steps).await.unwrap());
    cluster.apply(Command::Tick { elapsed: 10 }).await;
    cluster
        .apply(Command::Reclaim { links: Vec::new(), blobs: vec![digest("base")], before: u64::MAX })
        .await;
    cluster.apply(Command::Restore { repo: repo("app"), manifests, tags: Vec::new() }).await;
    assert_eq!(cluster.collect().await.unwrap(), 0);
    assert!(cluster.serves("app", "base"));
}

#[tokio::test]
async fn the_migration_resumes_and_includes_a_push_that_overtook_it() {
    let cluster = Cluster::at_level_9().await;
    let layers: Vec<String> = (0..STEP + 2).map(|n| format!("layer {n}")).collect();
    for layer in &layers {
        cluster.put("b", image_of(layer)).await;
    }
    cluster.upgrade().await;
    let step_size = |step: &Command| match step {
        Command::AddForeignLayers { manifests, .. } => manifests.len(),
        other => panic!("{other:?}"),
    };
    let first = next_step(&cluster.view()).unwrap().unwrap();
    assert_eq!(step_size(&first), STEP);
    cluster.apply(first).await;
    assert!(
        !cluster.view().are_layers_migrated().unwrap()
            && cluster.view().layer_scan_cursor().unwrap().is_some()
    );
    assert_eq!(step_size(&next_step(&cluster.view()).unwrap().unwrap()), 2);

    // Proposed before the level rose, and stored behind the cursor.
    cluster.put("a", NewManifest { foreign_layers: None, ..image_of("late") }).await;
    cluster.push_blob("a", "late").await;
    assert_eq!(cluster.collect().await.unwrap(), 0);
    assert!(cluster.serves("a", "late"));
    assert!(layers.iter().all(|layer| cluster.view().in_use(&repo("b"), &digest(layer)).unwrap()));
}

#[tokio::test]
async fn a_cached_manifest_gets_its_references() {
    let cluster = Cluster::at_level_9().await;
    let name = repo("f/example.com/app");
    cluster.apply(Command::PutCached { repo: name.clone(), manifest: image_of("base"), tag: None }).await;
    cluster.upgrade().await;
    assert!(run(&cluster.steps).await.unwrap());
    assert!(image::is_listed_as_foreign(&cluster.view(), &name, &digest("base")).unwrap());
}

#[tokio::test]
async fn a_tag_pushed_before_the_upgrade_is_kept_if_the_log_or_the_clock_makes_it_the_newest() {
    use trow_api_policy::retention::immutable::ImmutableTags;
    use trow_api_policy::retention::{RetentionPolicy, plan};

    let cluster = Cluster::at_level_9().await;
    let push = async |tag: &str| {
        // The clock counts milliseconds.
        tokio::time::sleep(Duration::from_millis(2)).await;
        let (manifest, tags) = (image_of(tag), vec![tag.parse().unwrap()]);
        cluster
            .apply(Command::PutManifest { repo: repo("app"), manifest, tags, condition: None, sparse: true })
            .await;
    };
    let due = || {
        let rules = RetentionPolicy::parse(
            "{version: 1, delete: [{repos: [app], tags: ['*'], unless: {newest: 1}}]}",
        )
        .unwrap();
        let clock = plan::Clock { now: std::time::SystemTime::now(), grace: Duration::ZERO };
        let immutable = ImmutableTags::load(&cluster.view()).unwrap();
        let due = plan::plan(&cluster.view(), &rules, &immutable, &repo("app"), clock).unwrap().due;
        due.iter().map(|due| due.reference.to_string()).collect::<Vec<_>>()
    };
    for tag in ["1", "2", "3"] {
        push(tag).await;
    }
    // At level 9 an undelete moves the tag to the end of the log.
    cluster.apply(Command::DeleteTag { repo: repo("app"), tag: "1".parse().unwrap(), condition: None }).await;
    let tags = vec![("1".parse().unwrap(), image_of("1").digest, 0)];
    cluster.apply(Command::Restore { repo: repo("app"), manifests: Vec::new(), tags }).await;
    cluster.upgrade().await;
    assert_eq!(due(), ["2"]);
    push("4").await;
    assert_eq!(due(), ["1", "2", "3"]);
}
