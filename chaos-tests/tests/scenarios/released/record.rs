//! The record of what was written to a cluster, against which any later version can be checked.
//!
//! It contains the clients' responses and the digests of content. It never refers to locations in a data directory, which
//! may change between versions.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use chaos_tests::client::{Client, Response};
use chaos_tests::cluster::Cluster;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use trow_raft_types::Digest;

use super::review::Hooks;

/// How long a certificate authority of the webhook is published.
const AUTHORITY: Duration = Duration::from_secs(365 * 24 * 3600);
/// What of an administrator's documents stays as it is until somebody changes it.
const LASTING: [&str; 7] = ["approvals", "revisions", "revision", "document", "pins", "summary", "findings"];

/// The expected contents of a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Record {
    /// The creation time, in Unix seconds.
    pub made: u64,
    /// The feature level of the cluster.
    pub level: u64,
    /// The blobs and manifests, by path.
    pub bytes: BTreeMap<String, StoredContent>,
    /// The JSON responses, by path.
    pub lists: BTreeMap<String, Value>,
    /// The paths of deleted content.
    pub gone: Vec<String>,
    /// The paths that require a login.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub private: Vec<String>,
    /// The identity that each username and password has.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub identities: BTreeMap<String, Value>,
    /// The admin API's responses, by path.
    pub administered: BTreeMap<String, Value>,
    /// Images, and whether the webhook admits them.
    pub images: BTreeMap<String, bool>,
    /// The webhook's CA certificate, in PEM format.
    pub authority: String,
}

/// A stored blob or manifest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredContent {
    /// The content's digest.
    pub digest: Digest,
    /// For a manifest, its media type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    /// For a tag, the log entry that last updated it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<u64>,
}

/// Returns the current time in Unix seconds.
pub fn now() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())
}

/// Sends a GET request, and checks the response's status.
pub async fn get(client: &Client, path: &str, status: u16) -> Result<Response> {
    let response = client.send(path, client.request(Method::GET, path)).await?;
    ensure!(response.status == status, "{path}: {response}, not {status}");
    Ok(response)
}

/// Returns the fields of an admin API response that do not change over time.
pub async fn administered(client: &Client, path: &str, token: &str) -> Result<Value> {
    let response = client.send(path, client.request(Method::GET, path).bearer_auth(token)).await?;
    ensure!(response.ok(), "{path}: {response}");
    let document: Value = serde_json::from_slice(&response.body)?;
    if path.ends_with("replication/status") {
        return Ok(super::replication::progress(&document));
    }
    let lasting =
        LASTING.iter().filter_map(|field| Some(((*field).to_owned(), document.get(field)?.clone())));
    Ok(lasting.collect())
}

impl Record {
    /// Verifies the record against every running node.
    ///
    /// # Errors
    /// The first response that differs from the record.
    pub async fn read_back(&self, cluster: &mut Cluster) -> Result<()> {
        let token = std::fs::read_to_string(&cluster.admin.token_file)?;
        for client in cluster.clients() {
            self.through(&client, token.trim()).await.with_context(|| format!("through {}", client.node))?;
        }
        let hooks = Hooks::of(cluster).await?;
        // One that is over is published no more, and another one was made.
        if now()? < self.made + AUTHORITY.as_secs() {
            ensure!(hooks.bundle.contains(self.authority.trim()), "the webhook has another authority");
        }
        // The verification of a deleted signature counts only until the upgrade is finished.
        let mut images = self.images.clone();
        let client = cluster.nodes.iter().find(|node| node.pid().is_some()).context("no node runs")?.client();
        let level = async || anyhow::Ok(cluster.admin.status(&client).await?["level"].as_u64());
        loop {
            let before = level().await?;
            let is_upgrading = before < Some(trow_raft_types::command::SAFE_DEFAULTS_LEVEL.into());
            images
                .entry(super::signed::image_with_deleted_signature())
                .and_modify(|allowed| *allowed = is_upgrading);
            let decided = hooks.expect_decisions(&images).await;
            // The level may rise meanwhile, but only once.
            if decided.is_ok() || level().await? == before {
                return decided;
            }
        }
    }

    async fn through(&self, client: &Client, token: &str) -> Result<()> {
        for (path, kept) in &self.bytes {
            let response = get(client, path, 200).await?;
            let found = Digest::of(kept.digest.algorithm(), &response.body);
            ensure!(found == kept.digest, "{path} has the bytes of {found}, not {}", kept.digest);
            let media_type = kept.media_type.as_deref();
            ensure!(
                media_type.is_none() || media_type == response.header("content-type"),
                "{path} is no {media_type:?}"
            );
            ensure!(
                kept.moved.is_none() || kept.moved == response.log_id(),
                "{path} was moved: {response:?}"
            );
        }
        for (path, list) in &self.lists {
            let found: Value = serde_json::from_slice(&get(client, path, 200).await?.body)?;
            ensure!(found == *list, "{path} is {found}, not {list}");
        }
        for path in &self.gone {
            get(client, path, 404).await?;
        }
        for path in &self.private {
            get(client, path, 401).await?;
        }
        for (credentials, identity) in &self.identities {
            let found = super::sso::identity(client, credentials).await?;
            ensure!(found == *identity, "{credentials} is {found}, not {identity}");
        }
        for (path, document) in &self.administered {
            let found = administered(client, path, token).await?;
            ensure!(found == *document, "{path} is {found}, not {document}");
        }
        Ok(())
    }
}
