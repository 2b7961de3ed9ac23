//! A fake upstream registry, with a request log and fault injection.
//!
//! It serves the content of a `Storage` over plain HTTP on loopback, and logs every request ([`LoggedRequest`]). A [`Rule`] can stall
//! or truncate a body, send wrong bytes, redirect, require credentials or return 429. Without rules, it is a conforming
//! read-only registry with ranges, tags and referrers.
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

/// A running upstream. It ends when it is dropped.
#[derive(Debug)]
pub struct Upstream {
    /// Where it listens, `host:port`, and listens again after it was down.
    pub address: String,
    shared: Arc<Shared>,
    serving: Option<JoinHandle<()>>,
}

/// What its connections work with.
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
    /// An empty one on loopback.
    ///
    /// # Errors
    /// Without a port.
    pub async fn start() -> Result<Self> {
        Upstream::at("127.0.0.1").await
    }

    /// An empty one at an address of this machine.
    ///
    /// # Errors
    /// Without a port.
    pub async fn at(address: &str) -> Result<Self> {
        let listener = TcpListener::bind((address, 0)).await.context("listen")?;
        let address = listener.local_addr()?.to_string();
        let shared = Arc::new(Shared::default());
        let serving = tokio::spawn(serve::serve(listener, Arc::clone(&shared)));
        Ok(Upstream { address, shared, serving: Some(serving) })
    }

    /// The settings of a node for which this is the registry `host`.
    pub fn settings(&self, host: &str) -> String {
        format!(
            "[upstream.\"{host}\"]\nendpoint = \"http://{}\"\ninsecure = true\nallow_private = true\n",
            self.address
        )
    }

    /// Goes away: connections break, new ones are refused.
    pub async fn down(&mut self) {
        if let Some(serving) = self.serving.take() {
            serving.abort();
            // The port is free once it is over.
            let _ = serving.await;
        }
    }

    /// Comes back.
    ///
    /// # Errors
    /// Somebody else has taken the port.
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
            storage.blob(repo, digest, Object::Made(*content));
        }
        storage.manifest(repo, Some(tag), image.manifest.clone());
    }

    /// Adds a blob.
    pub fn add_blob(&self, repo: &str, content: Content) -> Digest {
        let digest = content.digest();
        lock(&self.shared.storage).blob(repo, &digest, Object::Made(content));
        digest
    }

    /// Adds a blob with these bytes.
    pub fn add_bytes(&self, repo: &str, bytes: Bytes) {
        lock(&self.shared.storage).blob(repo, &Digest::sha256(&bytes), Object::Plain(bytes));
    }

    /// Adds a manifest, whose media type is the one it names; under a tag or without.
    pub fn add_manifest(&self, repo: &str, tag: Option<&str>, bytes: Bytes) -> Digest {
        lock(&self.shared.storage).manifest(repo, tag, bytes)
    }

    /// Adds all that an OCI layout has; `tag` names the manifest `top`.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn add_layout(&self, repo: &str, tag: &str, dir: &std::path::Path, top: &Digest) -> Result<()> {
        lock(&self.shared.storage).layout(repo, tag, dir, top)
    }

    /// Forgets a tag.
    pub fn remove_tag(&self, repo: &str, tag: &str) {
        lock(&self.shared.storage).remove_tag(repo, tag);
    }

    /// From now on this is done to requests that it matches, after what earlier rules do.
    pub fn rule(&self, rule: Rule) {
        lock(&self.shared.rules).push(rule);
    }

    /// Nothing is done to requests any more. Bodies that are held stay so until released.
    pub fn behave(&self) {
        lock(&self.shared.rules).clear();
    }

    /// From now on credentials are demanded, or no longer. Tokens that were given are no good any more.
    pub fn guard(&self, guard: Option<Guard>) {
        *lock(&self.shared.tokens) = Tokens::default();
        *lock(&self.shared.guard) = guard;
    }

    /// Imitates another registry from now on.
    pub fn imitate(&self, dialect: Dialect) {
        *lock(&self.shared.dialect) = Some(dialect);
    }

    /// Every request since the last [`Self::forget`], in the order of arrival.
    pub fn seen(&self) -> Vec<LoggedRequest> {
        lock(&self.shared.log).seen.clone()
    }

    /// How many of them there were.
    pub fn count(&self, method: &str, kind: Kind) -> usize {
        lock(&self.shared.log).seen.iter().filter(|seen| seen.method == method && seen.kind == kind).count()
    }

    /// How many there were of one path, without what follows `?`.
    pub fn asked(&self, method: &str, path: &str) -> usize {
        let log = lock(&self.shared.log);
        log.seen.iter().filter(|seen| seen.method == method && seen.path() == path).count()
    }

    /// The most requests that were answered at once.
    pub fn peak_concurrency(&self) -> usize {
        lock(&self.shared.log).most
    }

    /// Begins to count anew.
    pub fn forget(&self) {
        lock(&self.shared.log).forget();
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
