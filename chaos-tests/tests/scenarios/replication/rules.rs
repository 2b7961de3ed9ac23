//! Remotes, rules and source images for the scenarios. The remote is called `old`, and the rule `move`.

use std::path::Path;

use anyhow::Result;
use bytes::Bytes;
use chaos_tests::cluster::Plan;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::layout::INDEX;
use chaos_tests::test_cluster::TestCluster;
use chaos_tests::upstream::Upstream;
use serde_json::{Value, json};
use trow_raft_types::Digest;

/// The host name that moves from the old registry to Trow. It does not resolve.
pub const HOST: &str = "registry.test";
/// The remote's account. Harbor's robot accounts have such names.
pub const ROBOT: (&str, &str) = ("robot$trow+copy", "secret");

/// An access policy that lets anonymous clients delete.
pub const ANYONE_DELETES: &str = "rules: [{who: [anyone], can: [push, delete], repos: ['**']}]";

/// Returns the settings of a remote at `address`, which end inside its table.
pub fn remote(address: &str) -> String {
    format!(
        "[remote.old]\nendpoint = 'http://{HOST}'\nconnect_to = '{address}'\ninsecure = true\nallow_private = true\n\
         min_free = '0%'\n"
    )
}

/// Like [`remote`], with credentials in a file in `dir`.
pub fn remote_with_login(address: &str, dir: &Path, (username, password): (&str, &str)) -> Result<String> {
    let file = dir.join("old.json");
    std::fs::write(
        &file,
        json!({ "auths": { HOST: { "username": username, "password": password } } }).to_string(),
    )?;
    Ok(format!("{}auth_file = {file:?}\n", remote(address)))
}

/// Starts an empty mock registry, and a cluster that has it as its remote.
pub async fn with_mock(nodes: usize) -> Result<(Upstream, TestCluster)> {
    let old = Upstream::start().await?;
    let fixture = TestCluster::start(Plan::of(nodes).config(&remote(&old.address))).await?;
    Ok((old, fixture))
}

/// Adds a new image to a mock registry.
pub fn add(old: &Upstream, repo: &str, tag: &str) -> Image {
    let image = Image::random(&[10_000]);
    old.add(repo, tag, &image);
    image
}

/// Returns a new referrer of `subject`.
pub fn referrer(subject: &Image) -> Result<Image> {
    let mut referrer = Image::random(&[100]);
    let mut manifest: Value = serde_json::from_slice(&referrer.manifest)?;
    manifest["subject"] = descriptor(subject);
    manifest["artifactType"] = json!("application/vnd.example.sbom");
    referrer.manifest = manifest.to_string().into();
    referrer.digest = Digest::sha256(&referrer.manifest);
    Ok(referrer)
}

/// Adds a referrer of `subject` to a mock registry.
pub fn add_referrer(old: &Upstream, repo: &str, subject: &Image) -> Result<Image> {
    let referrer = referrer(subject)?;
    old.add_manifest(repo, None, referrer.manifest.clone());
    for (_, content) in &referrer.blobs {
        old.add_blob(repo, *content);
    }
    Ok(referrer)
}

pub fn index(children: &[&Image]) -> Bytes {
    let manifests: Vec<Value> = children.iter().map(|child| descriptor(child)).collect();
    json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": manifests }).to_string().into()
}

fn descriptor(image: &Image) -> Value {
    json!({ "mediaType": MANIFEST, "digest": image.digest, "size": image.manifest.len() })
}

pub fn signature_tag(subject: &Digest) -> String {
    format!("sha256-{}.sig", subject.hex())
}
