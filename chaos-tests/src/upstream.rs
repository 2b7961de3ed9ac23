//! A fake upstream registry, with a request log and fault injection.
//!
//! It serves the content of a `Storage` over plain HTTP on loopback, and logs every request ([`LoggedRequest`]). A
//! [`Rule`] can stall or truncate a body, send wrong bytes, redirect or return 429, and a [`Guard`] requires
//! credentials. Without rules, it is a conforming read-only registry with ranges, tags and referrers.
//!
//! **Invariant:** a request is logged before its response is sent.

mod dialect;
mod guard;
mod reply;
mod request_log;
mod rule;
mod serve;
mod storage;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};
use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use trow_raft_types::Digest;

pub use dialect::Dialect;
pub use guard::Guard;
pub use request_log::{Kind, LoggedRequest};
pub use rule::{Effect, Hold, Rule};
pub(crate) use serve::parts;
pub use storage::Object;

use crate::content::Content;
use crate::image::Image;
pub(crate) use guard::Tokens;
use request_log::RequestLog;
use storage::Storage;

/// A running upstream registry. It stops on drop.
#[derive(Debug)]
pub struct Upstream {
    /// The address that it listens on, `host:port`. It is the same after a restart.
    pub address: String,
    shared: Arc<Shared>,
    serving: Option<JoinHandle<()>>,
}

/// The state shared by all connections.
#[derive(Debug, Default)]
struct Shared {
    storage: Mutex<Storage>,
    log: Mutex<RequestLog>,
    rules: Mutex<Vec<Rule>>,
    guard: Mutex<Option<Guard>>,
    tokens: Mutex<Tokens>,
    dialect: Mutex<Option<Dialect>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Upstream {
    /// Starts an empty registry on loopback.
    pub async fn start() -> Result<Self> {
        Upstream::at("127.0.0.1").await
    }

    /// Starts an empty registry on a local IP address.
    pub async fn at(address: &str) -> Result<Self> {
        let listener = TcpListener::bind((address, 0)).await.context("listen")?;
        let address = listener.local_addr()?.to_string();
        let shared = Arc::new(Shared::default());
        let serving = tokio::spawn(serve::serve(listener, Arc::clone(&shared)));
        Ok(Upstream { address, shared, serving: Some(serving) })
    }

    /// Returns the node settings that make this the upstream registry for `host`.
    pub fn settings(&self, host: &str) -> String {
        format!(
            "[upstream.\"{host}\"]\nendpoint = \"http://{}\"\ninsecure = true\nallow_private = true\n",
            self.address
        )
    }

    /// Stops the registry: open connections break, and new ones are refused.
    pub async fn down(&mut self) {
        if let Some(serving) = self.serving.take() {
            serving.abort();
            // The port is free once the task has ended.
            let _ = serving.await;
        }
    }

    /// Restarts the registry at the same address.
    ///
    /// # Errors
    /// Another process has taken the port.
    pub async fn up(&mut self) -> Result<()> {
        if self.serving.is_none() {
            let listener = TcpListener::bind(&self.address).await.context("listen again")?;
            self.serving = Some(tokio::spawn(serve::serve(listener, Arc::clone(&self.shared))));
        }
        Ok(())
    }

    /// Adds an image, under a tag.
    pub fn add(&self, repo: &str, tag: &str, image: &Image) {
        let mut storage = lock(&self.shared.storage);
        for (digest, content) in &image.blobs {
            storage.blob(repo, digest, Object::Generated(*content));
        }
        storage.manifest(repo, Some(tag), image.manifest.clone());
    }

    /// Adds a blob.
    pub fn add_blob(&self, repo: &str, content: Content) -> Digest {
        let digest = content.digest();
        lock(&self.shared.storage).blob(repo, &digest, Object::Generated(content));
        digest
    }

    /// Adds a blob with these bytes.
    pub fn add_bytes(&self, repo: &str, bytes: Bytes) {
        lock(&self.shared.storage).blob(repo, &Digest::sha256(&bytes), Object::Plain(bytes));
    }

    /// Adds a manifest, optionally under a tag. Its media type is taken from its `mediaType` field.
    pub fn add_manifest(&self, repo: &str, tag: Option<&str>, bytes: Bytes) -> Digest {
        lock(&self.shared.storage).manifest(repo, tag, bytes)
    }

    /// Adds the content of an OCI layout, and tags the manifest `top` as `tag`.
    pub fn add_layout(&self, repo: &str, tag: &str, dir: &std::path::Path, top: &Digest) -> Result<()> {
        lock(&self.shared.storage).layout(repo, tag, dir, top)
    }

    /// Removes a tag.
    pub fn remove_tag(&self, repo: &str, tag: &str) {
        lock(&self.shared.storage).remove_tag(repo, tag);
    }

    /// Adds a rule, which applies after the existing ones.
    pub fn rule(&self, rule: Rule) {
        lock(&self.shared.rules).push(rule);
    }

    /// Removes all rules. Stalled bodies stay stalled until they are released.
    pub fn clear_rules(&self) {
        lock(&self.shared.rules).clear();
    }

    /// Enables or disables authentication, and invalidates all issued tokens.
    pub fn guard(&self, guard: Option<Guard>) {
        *lock(&self.shared.tokens) = Tokens::default();
        *lock(&self.shared.guard) = guard;
    }

    /// Imitates another registry from now on.
    pub fn imitate(&self, dialect: Dialect) {
        *lock(&self.shared.dialect) = Some(dialect);
    }

    /// Returns every request since the last [`Self::clear_log`], in order of arrival.
    pub fn requests(&self) -> Vec<LoggedRequest> {
        lock(&self.shared.log).seen.clone()
    }

    /// Counts the logged requests with this method and kind.
    pub fn count(&self, method: &str, kind: Kind) -> usize {
        lock(&self.shared.log).seen.iter().filter(|seen| seen.method == method && seen.kind == kind).count()
    }

    /// Counts the logged requests with this method and path, ignoring the query.
    pub fn asked(&self, method: &str, path: &str) -> usize {
        let log = lock(&self.shared.log);
        log.seen.iter().filter(|seen| seen.method == method && seen.path() == path).count()
    }

    /// Returns the highest number of concurrent requests.
    pub fn peak_concurrency(&self) -> usize {
        lock(&self.shared.log).most
    }

    /// Clears the request log and resets the peak concurrency.
    pub fn clear_log(&self) {
        lock(&self.shared.log).clear_log();
    }
}

impl Drop for Upstream {
    fn drop(&mut self) {
        if let Some(serving) = &self.serving {
            serving.abort();
        }
    }
}

#[cfg(test)]
mod tests;
