//! Retention and Pods whose `imageID` is not the digest of their tag.

use std::sync::Arc;
use std::time::SystemTime;

use serde_json::{Value, json};
use trow_api_oci::workloads::{ImageUse, Users};
use trow_api_policy::retention::immutable::ImmutableTags;
use trow_api_policy::retention::plan::{Clock, plan};
use trow_api_policy::retention::{RetentionPolicy, running};
use trow_api_spec::manifest::parse::parse;
use trow_blobs::gc::in_use::{ListWorkloads, update};
use trow_blobs::gc::steps::StepRunner;
use trow_raft_consensus::Metadata;
use trow_raft_types::{Command, Digest, Outcome, RepoName};

use super::namespaces::{eventually, metadata};
use super::*;
use crate::workloads::WorkloadWatch;

const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

fn app() -> RepoName {
    "app".parse().unwrap()
}

/// Stores a manifest, and returns its descriptor.
async fn put(metadata: &Metadata, tag: Option<&str>, manifest: Value) -> Value {
    let bytes = manifest.to_string();
    let (digest, size) = (Digest::sha256(bytes.as_bytes()), bytes.len());
    let manifest = parse(digest, None, bytes.into()).unwrap().manifest;
    let descriptor = json!({ "mediaType": manifest.media_type, "digest": digest, "size": size });
    let tags = tag.iter().map(|tag| tag.parse().unwrap()).collect();
    let command = Command::PutManifest { repo: app(), manifest, tags, condition: None, sparse: true };
    assert_eq!(metadata.propose("test", command).await.unwrap().outcome, Outcome::Done);
    descriptor
}

fn image(name: &str) -> Value {
    json!({ "mediaType": IMAGE, "config": { "digest": Digest::sha256(name.as_bytes()), "size": 1 } })
}

fn run_pod(api: &FakeApi, tag: &str, id: &str) {
    let pod = json!({
        "metadata": { "namespace": "shop", "name": tag },
        "spec": { "containers": [{ "name": "app", "image": format!("trow.internal/app:{tag}") }] },
        "status": { "containerStatuses": [{ "name": "app", "imageID": format!("example.com/app@{id}") }] },
    });
    api.put(&format!("/api/v1/pods/{tag}"), pod);
}

#[tokio::test]
async fn a_pod_protects_its_tag_and_every_index_with_its_platform_manifest() {
    let (api, dir) = (FakeApi::start().await, tempfile::tempdir().unwrap());
    let metadata = metadata(dir.path()).await;
    put(&metadata, Some("unused"), image("unused")).await;
    // The Kubernetes node also has the original of a copied image.
    put(&metadata, Some("copied"), image("copied")).await;
    run_pod(&api, "copied", &Digest::sha256(b"an index of another registry").to_string());
    // The tag has moved since the Pod started.
    let old = put(&metadata, Some("moved"), image("old")).await;
    put(&metadata, Some("moved"), image("new")).await;
    run_pod(&api, "moved", old["digest"].as_str().unwrap());
    // Three builds from the cache differ only in their attestation. The second runs, and the first is reported.
    let (platform, mut builds) = (put(&metadata, None, image("amd64")).await, Vec::new());
    for tag in ["build-1", "build-2", "build-3"] {
        let attestation = put(&metadata, None, image(tag)).await;
        let index = json!({ "mediaType": INDEX, "manifests": [platform, attestation] });
        builds.push(put(&metadata, Some(tag), index).await["digest"].as_str().unwrap().to_owned());
    }
    run_pod(&api, "build-2", &builds[0]);

    let watch = Arc::new(WorkloadWatch::new(Kubernetes::of_fake(&api, 0)));
    let (watched, steps) = (watch.clone(), StepRunner::for_system(&metadata));
    let list: ListWorkloads = Arc::new(move || watched.list());
    tokio::select! {
        () = watch.run(&metadata) => unreachable!("it never returns"),
        () = eventually("the Pods are recorded", async || update(&steps, Some(&list)).await.unwrap()) => {}
    }

    let rules = RetentionPolicy::parse("{version: 1, delete: [{repos: [app], tags: ['*'], untagged: true}]}")
        .unwrap();
    let (view, clock) = (metadata.local(), Clock { now: SystemTime::now(), grace: Duration::ZERO });
    let due = plan(&view, &rules, &ImmutableTags::load(&view).unwrap(), &app(), clock).unwrap().due;
    assert_eq!(due.iter().map(|due| due.reference.to_string()).collect::<Vec<_>>(), ["unused"]);
    let users = running::workloads(&view, &app(), &builds[2].parse().unwrap()).unwrap();
    assert!(users.iter().any(|one| one.users == ["Pod shop/build-2"]), "{users:?}");
}

#[tokio::test]
async fn the_listing_has_every_container_and_tells_running_workloads_from_idle_ones() {
    let (api, dir) = (FakeApi::start().await, tempfile::tempdir().unwrap());
    let (metadata, config) = (metadata(dir.path()).await, Digest::sha256(b"config"));
    let spec = json!({ "containers": [{ "name": "app", "image": "Not A Name" }, { "name": "proxy", "image": "auto" }] });
    for (name, phase) in [("web", "Running"), ("done", "Succeeded")] {
        let status = json!({ "phase": phase, "containerStatuses": [{ "name": "app", "imageID": config }] });
        let pod =
            json!({ "metadata": { "namespace": "shop", "name": name }, "spec": spec, "status": status });
        api.put(&format!("/api/v1/pods/{name}"), pod);
    }
    for replicas in 0..2 {
        let name = format!("with-{replicas}");
        let spec = json!({ "replicas": replicas, "template": { "spec": spec } });
        let set = json!({ "metadata": { "namespace": "shop", "name": name }, "spec": spec });
        api.put(&format!("/apis/apps/v1/replicasets/{name}"), set);
    }
    let watch = WorkloadWatch::new(Kubernetes::of_fake(&api, 0));
    tokio::select! {
        () = watch.run(&metadata) => unreachable!("it never returns"),
        () = eventually("the workloads are listed", async || watch.listing().is_some()) => {}
    }
    let describe =
        |(image, users): (ImageUse, Users)| (image.reported, format!("{:?} {:?}", users.running, users.idle));
    assert_eq!(
        Vec::from_iter(watch.listing().unwrap().into_iter().map(describe)),
        [
            (None, r#"{"ReplicaSet shop/with-1"} {"ReplicaSet shop/with-0"}"#.to_owned()),
            (Some(config), r#"{"Pod shop/web"} {"Pod shop/done"}"#.to_owned()),
        ]
    );
}
