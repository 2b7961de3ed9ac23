//! Remotes, rules and source images for the scenarios. The remote is called `old`, and the rule `move`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use chaos_tests::cluster::Plan;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::layout::INDEX;
use chaos_tests::upstream::Upstream;
use chaos_tests::wait::until;
use serde_json::{Value, json};
use trow_raft_types::Digest;

use crate::reclaim::site::{SOON, Site};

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
pub async fn with_mock(nodes: usize) -> Result<(Upstream, Site)> {
    let old = Upstream::start().await?;
    let site = Site::start(Plan::of(nodes).config(&remote(&old.address))).await?;
    Ok((old, site))
}

/// Adds a new image to a mock registry.
pub fn add(old: &Upstream, repo: &str, tag: &str) -> Image {
    let image = Image::random(&[10_000]);
    old.add(repo, tag, &image);
    image
}

/// Adds a referrer of `subject` to a mock registry.
pub fn add_referrer(old: &Upstream, repo: &str, subject: &Image) -> Result<Image> {
    let mut referrer = Image::random(&[100]);
    let mut manifest: Value = serde_json::from_slice(&referrer.manifest)?;
    manifest["subject"] = descriptor(subject);
    manifest["artifactType"] = json!("application/vnd.example.sbom");
    referrer.manifest = manifest.to_string().into();
    referrer.digest = old.add_manifest(repo, None, referrer.manifest.clone());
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

impl Site {
    /// Runs `trow KIND set` on a policy with this body, expecting the exit `code`. Returns its output.
    pub async fn set_policy(&self, code: i32, kind: &str, body: &str) -> Result<String> {
        let file = self.cluster.root().join(format!("{kind}.yaml"));
        std::fs::write(&file, format!("version: 1\n{body}\n"))?;
        self.ends(code, &format!("{kind} set {}", file.display())).await
    }

    /// Sets the only rule, with these fields.
    pub async fn set_rule(&self, fields: &str) -> Result<()> {
        self.set_policy(0, "replication", &format!("rules:\n  move: {{ from: old, {fields} }}"))
            .await
            .map(drop)
    }

    pub async fn rule(&self) -> Result<Value> {
        Ok(self.json("replication status move").await?["rules"][0].take())
    }

    /// Waits until the rule's status meets a condition, and returns it.
    pub async fn until_rule(&self, limit: Duration, condition: impl Fn(&Value) -> bool) -> Result<Value> {
        let mut rule = Value::Null;
        let check = async || {
            rule = self.rule().await?;
            ensure!(condition(&rule), "the status is {rule}");
            Ok(true)
        };
        until("the rule has the expected status", limit, check).await?;
        Ok(rule)
    }

    /// Waits until everything that the rule has found was tried.
    pub async fn until_idle(&self) -> Result<Value> {
        self.until_rule(SOON, is_idle).await
    }

    /// Runs a pass to its end.
    pub async fn pass(&self) -> Result<Value> {
        self.ends(0, "replication run move").await?;
        self.until_idle().await
    }

    /// Verifies the rule, expecting the exit `code`. Returns the sorted findings, each as `IMAGE RESULT`.
    pub async fn findings(&self, code: i32) -> Result<Vec<String>> {
        let output = self.ends(code, "replication verify move --output json").await?;
        let report: Value = serde_json::from_str(output.lines().last().unwrap_or_default())?;
        let line = |finding: &Value| format!("{} {}", finding["image"], finding["result"]).replace('"', "");
        let mut findings: Vec<_> = report["findings"].as_array().into_iter().flatten().map(line).collect();
        findings.sort();
        Ok(findings)
    }

    pub async fn lacks(&self, repo: &str, reference: &str) -> Result<()> {
        for node in &self.nodes {
            let answer = node.manifest(repo, reference).await?;
            ensure!(answer.status == 404, "{repo} {reference}: {answer}");
        }
        Ok(())
    }
}

pub fn is_idle(rule: &Value) -> bool {
    rule["listing"] == false && rule["waiting"] == 0
}
