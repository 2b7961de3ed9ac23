//! Which cached manifests expire, in a cluster of one node.

use std::collections::BTreeSet;

use bytes::Bytes;
use trow_raft_types::command::NewManifest;
use trow_raft_types::{Generation, Member, MemberState, NodeId, Outcome, Reference};

use super::usage::is_due;
use tokio::time::sleep;

use super::*;
use crate::in_use::tests::set_in_use;

const BOUND: Duration = Duration::from_secs(60);

fn manifest(text: &str, children: &[Digest]) -> NewManifest {
    NewManifest {
        digest: Digest::sha256(text.as_bytes()),
        media_type: "m".into(),
        artifact_type: None,
        bytes: Bytes::from(text.to_owned()),
        blobs: Vec::new(),
        children: children.to_vec(),
        subject: None,
        descriptor: None,
        foreign_layers: None,
        source_order: None,
        marks: Default::default(),
    }
}

async fn done(metadata: &Metadata, command: Command) {
    assert_eq!(metadata.propose("test", command).await.unwrap().outcome, Outcome::Done);
}

fn left(metadata: &Metadata) -> BTreeSet<Digest> {
    let cached = metadata.local().cached(CACHED_PREFIX, None, 99).unwrap();
    cached.into_iter().map(|one| one.digest).collect()
}

/// A cluster of one.
async fn alone() -> (Metadata, tempfile::TempDir) {
    let (dir, me) = (tempfile::tempdir().unwrap(), NodeId(1));
    let metadata = Metadata::open(trow_raft_consensus::Settings::single_node(me, dir.path())).await.unwrap();
    metadata.initialize(BTreeSet::from([me])).await.unwrap();
    let member = Member {
        id: me,
        name: "n1".into(),
        zone: String::new(),
        state: MemberState::Active,
        generation: Generation(1),
        max_level: trow_raft_types::command::LEVEL,
        weight: 1,
        client: String::new(),
        peer: String::new(),
    };
    tokio::time::timeout(BOUND, metadata.bootstrap(1, vec![member])).await.unwrap();
    (metadata, dir)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_nobody_asks_for_is_forgotten_and_what_somebody_asks_for_is_not() {
    let (metadata, _dir) = alone().await;
    let repo: RepoName = "f/quay.io/app".parse().unwrap();
    let [pulled, tagged, pinned, child] =
        ["pulled", "tagged", "pinned", "child"].map(|text| manifest(text, &[]));
    let index = manifest("index", &[child.digest]);
    let tag = Some(("v1".parse().unwrap(), 0));
    for (manifest, tag) in [(&pulled, None), (&tagged, tag), (&pinned, None), (&child, None), (&index, None)]
    {
        let (repo, manifest) = (repo.clone(), manifest.clone());
        done(&metadata, Command::PutCached { repo, manifest, tag }).await;
    }
    let pin = (repo.clone(), Reference::Digest(pinned.digest));
    done(&metadata, Command::SetPins { add: vec![pin], remove: Vec::new() }).await;
    let cluster_state = ClusterState::from(&metadata);
    let usage = UsageRecorder::new(cluster_state.clone());
    usage.record(&repo, &pulled.digest);
    assert!(!is_due(&metadata.local(), &repo, &pulled.digest).unwrap(), "it came today");

    let days = |days: u32| Command::Tick { elapsed: (days * DAY).as_millis() as u64 };
    done(&metadata, days(25)).await;
    assert_eq!(remove_expired(&cluster_state, SIZE_LIMITS).await.unwrap(), 0, "it is too early");
    usage.record(&repo, &pulled.digest);
    usage.record(&repo, &Digest::sha256(b"never here"));
    let noted = async {
        while is_due(&metadata.local(), &repo, &pulled.digest).unwrap() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(BOUND, noted).await.expect("it is noted");
    done(&metadata, days(6)).await;

    assert_eq!(remove_expired(&cluster_state, SIZE_LIMITS).await.unwrap(), 2);
    let digests = |of: &[&NewManifest]| of.iter().map(|one| one.digest).collect::<BTreeSet<_>>();
    assert_eq!(left(&metadata), digests(&[&pulled, &pinned, &child]), "the child was named until now");
    assert_eq!(remove_expired(&cluster_state, SIZE_LIMITS).await.unwrap(), 1);
    assert_eq!(left(&metadata), digests(&[&pulled, &pinned]));
    done(&metadata, days(31)).await;
    assert_eq!(remove_expired(&cluster_state, SIZE_LIMITS).await.unwrap(), 1);
    assert_eq!(left(&metadata), digests(&[&pinned]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn when_there_are_too_many_the_least_recently_wanted_go_first() {
    let (metadata, _dir) = alone().await;
    let repo: RepoName = "f/quay.io/app".parse().unwrap();
    let cluster_state = ClusterState::from(&metadata);
    let days = |days: u32| Command::Tick { elapsed: (days * DAY).as_millis() as u64 };
    // One a day, all of the same size.
    let all: Vec<NewManifest> = (0..10).map(|n| manifest(&n.to_string(), &[])).collect();
    for one in &all {
        let (repo, manifest) = (repo.clone(), one.clone());
        done(&metadata, Command::PutCached { repo, manifest, tag: None }).await;
        done(&metadata, days(1)).await;
    }
    let pin = (repo.clone(), Reference::Digest(all[1].digest));
    done(&metadata, Command::SetPins { add: vec![pin], remove: Vec::new() }).await;
    // The oldest is pulled again.
    done(&metadata, Command::WantCached { manifests: vec![(repo.clone(), all[0].digest)] }).await;
    let one = trow_raft_state::ManifestRow::weight_of(&all[0]);
    assert_eq!(metadata.local().cached_bytes().unwrap(), 10 * one);
    let kept = |numbers: &[usize]| numbers.iter().map(|n| all[*n].digest).collect::<BTreeSet<_>>();
    let room = |high: u64, low: u64| SizeLimits { high: high * one, low: low * one };
    assert_eq!(remove_expired(&cluster_state, room(10, 5)).await.unwrap(), 0, "there is room");
    // Four should go, but one of them is pinned.
    assert_eq!(remove_expired(&cluster_state, room(9, 6)).await.unwrap(), 3);
    assert_eq!(left(&metadata), kept(&[0, 1, 5, 6, 7, 8, 9]));
    // What was pulled in the last two days stays in any case.
    assert_eq!(remove_expired(&cluster_state, room(0, 0)).await.unwrap(), 3);
    assert_eq!(left(&metadata), kept(&[0, 1, 8, 9]));
    assert_eq!(metadata.local().cached_bytes().unwrap(), 4 * one);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_in_use_and_their_signatures_expire_only_after_their_workloads_are_gone() {
    let (metadata, _dir) = alone().await;
    let (repo, state): (RepoName, _) = ("f/quay.io/app".parse().unwrap(), ClusterState::from(&metadata));
    let [child, running, signature, idle] =
        ["child", "running", "signature", "idle"].map(|text| manifest(text, &[]));
    let index = manifest("index", &[child.digest]);
    let bundle =
        NewManifest { subject: Some(child.digest), descriptor: Some("{}".into()), ..manifest("bundle", &[]) };
    let signature_tag = format!("sha256-{}.sig", index.digest.hex());
    let all = [
        (&child, ""),
        (&index, "v1"),
        (&running, ""),
        (&signature, &signature_tag),
        (&bundle, ""),
        (&idle, "v0"),
    ];
    for (manifest, tag) in all {
        let (manifest, tag) = (manifest.clone(), tag.parse().ok().map(|tag| (tag, 0)));
        done(&metadata, Command::PutCached { repo: repo.clone(), manifest, tag }).await;
    }
    let after = async |days: u32, limits| {
        done(&metadata, Command::Tick { elapsed: (days * DAY).as_millis() as u64 }).await;
        remove_expired(&state, limits).await.unwrap()
    };
    set_in_use(&state, &[("quay.io/app:v1", &[running.digest]), ("ghcr.io/other/app:v0", &[])]).await;
    // The list is not updated, as when it is stale.
    assert_eq!(after(40, SIZE_LIMITS).await, 1);
    assert!(!left(&metadata).contains(&idle.digest));
    assert_eq!(after(40, SizeLimits { high: 0, low: 0 }).await, 0, "a full cache expires images in use");

    set_in_use(&state, &[]).await;
    assert_eq!(after(15, SIZE_LIMITS).await, 0, "a workload that is recreated loses its image");
    set_in_use(&state, &[]).await;
    assert_eq!([after(0, SIZE_LIMITS).await, after(0, SIZE_LIMITS).await], [4, 1]);
}
