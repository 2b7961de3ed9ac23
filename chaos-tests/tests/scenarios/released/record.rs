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

/// All of it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Record {
    /// When, in seconds since 1970.
    pub made: u64,
    /// The feature level of the cluster.
    pub level: u64,
    /// What is answered with bytes, by path.
    pub bytes: BTreeMap<String, KeepAliveClient>,
    /// What is answered with JSON, by path.
    pub lists: BTreeMap<String, Value>,
    /// What was deleted, by path.
    pub gone: Vec<String>,
    /// The paths that require a login.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub private: Vec<String>,
    /// The identity that each username and password has.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub identities: BTreeMap<String, Value>,
    /// Documents of administration, by path.
    pub administered: BTreeMap<String, Value>,
    /// Images, and whether the webhook lets them run.
    pub images: BTreeMap<String, bool>,
    /// The certificate authority of the webhook, PEM.
    pub authority: String,
}

/// Bytes that the cluster has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeepAliveClient {
    /// Their digest.
    pub digest: Digest,
    /// The type, of a manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    /// The log entry that moved the tag last, of a tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<u64>,
}

/// Seconds since 1970.
pub fn now() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())
}

/// An answer, which must have this status.
pub async fn get(client: &Client, path: &str, status: u16) -> Result<Response> {
    let response = client.send(path, client.request(Method::GET, path)).await?;
    ensure!(response.status == status, "{path}: {response}, not {status}");
    Ok(response)
}

/// What lasts of an administrator's document.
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
    /// Asks every running node for all of it.
    ///
    /// # Errors
    /// The first that is not as it was written.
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
        hooks.judge(&self.images).await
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
