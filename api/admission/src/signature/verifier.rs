//! Determines which keys signed an image, and caches the results.
//!
//! - Concurrent queries for the same image share one search, which takes at most [`SEARCH_TIMEOUT`].
//! - A positive result is saved in the metadata store by digest and policy revision, so it remains available if
//!   the signature becomes unreadable. Queries do not wait for this write, and a dry run stores nothing.
//! - A negative result is cached only for [`UNSIGNED_TTL`], because the image may be signed at any moment.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{self, BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use trow_api_oci::Blobs;
use trow_api_oci::migration::Migrations;
use trow_api_oci::upstreams::Upstreams;
use trow_api_policy::image_policy::Fact;
use trow_api_policy::signature::key::PublicKey;
use trow_api_spec::Repository;
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Digest, Outcome};

use super::reader::SignatureReader;
use super::search;

/// Timeout for the signature search of one image. API servers time out webhook calls after 10 s by default.
pub const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long "not signed" and "unknown" results are cached.
pub const UNSIGNED_TTL: Duration = Duration::from_secs(3);
/// How long a "signed" result is cached locally, in case it was not saved in the metadata store.
const SIGNED_TTL: Duration = Duration::from_secs(60);
/// Maximum number of concurrent searches per node.
const SEARCH_CONCURRENCY: usize = 32;
/// Maximum number of cache entries, including searches in progress.
const CACHE_ENTRIES_MAX: usize = 4096;

/// Determines which keys signed an image. Cheap to clone; clones share the cache.
#[derive(Clone)]
pub struct Verifier {
    inner: Arc<Inner>,
}

struct Inner {
    metadata: Metadata,
    blobs: Arc<dyn Blobs>,
    upstreams: Arc<dyn Upstreams>,
    migrations: Migrations,
    permits: Semaphore,
    cache: Mutex<HashMap<SearchKey, SharedSearch>>,
}

/// A search in progress, or its result.
type SharedSearch = Shared<BoxFuture<'static, SearchResult>>;

/// The purpose of a verification, which determines whether its result is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// The image is about to run. A positive result is saved in the metadata store.
    Run,
    /// A dry run: nothing is stored.
    DryRun,
}

/// The cache key of a search. It includes the purpose, so that a dry-run search is not reused when the result
/// should be stored.
#[derive(Clone, PartialEq, Eq, Hash)]
struct SearchKey {
    purpose: Purpose,
    repository: Repository,
    image: Digest,
    revision: u64,
    keys: Vec<(String, PublicKey)>,
}

#[derive(Clone)]
struct SearchResult {
    at: Instant,
    names: Fact<Vec<String>>,
}

impl SearchResult {
    fn now(names: Fact<Vec<String>>) -> SearchResult {
        SearchResult { at: Instant::now(), names }
    }

    fn is_fresh(&self) -> bool {
        let signed = matches!(&self.names, Fact::Known(names) if !names.is_empty());
        self.at.elapsed() < if signed { SIGNED_TTL } else { UNSIGNED_TTL }
    }
}

impl Verifier {
    /// Creates a verifier that reads local repositories directly, and upstream repositories through `upstreams`.
    pub fn new(
        metadata: Metadata,
        blobs: Arc<dyn Blobs>,
        upstreams: Arc<dyn Upstreams>,
        migrations: Migrations,
    ) -> Verifier {
        let (at_once, answers) = (Semaphore::new(SEARCH_CONCURRENCY), Mutex::default());
        Verifier {
            inner: Arc::new(Inner {
                metadata,
                blobs,
                upstreams,
                migrations,
                permits: at_once,
                cache: answers,
            }),
        }
    }

    /// Returns the names of the `keys` that signed the manifest `image`, in ascending order. If several keys signed
    /// it, some may be omitted. `keys` must belong to policy revision `revision`.
    ///
    /// This reads the node's local metadata. To be sure of seeing a recently pushed signature, the caller must first
    /// confirm that the metadata is current.
    pub async fn signed_by(
        &self,
        purpose: Purpose,
        repository: &Repository,
        image: &Digest,
        revision: u64,
        keys: &[(&str, &PublicKey)],
    ) -> Fact<Vec<String>> {
        match self.inner.stored_signers(image, revision, keys) {
            Ok(Some(names)) => return Fact::Known(names),
            Ok(None) => {}
            Err(error) => {
                tracing::error!(cause = %error, "failed to read stored signature verification results");
                return Fact::Unknown("internal error; see the node's log".to_owned());
            }
        }
        let keys = keys.iter().map(|(name, key)| ((*name).to_owned(), (*key).clone())).collect();
        let question = SearchKey { purpose, repository: repository.clone(), image: *image, revision, keys };
        let search = self.inner.search_once(question);
        search.await.names
    }
}

impl Inner {
    /// Returns the `keys` that the metadata store records as signers of the image, or `None` if there are none.
    fn stored_signers(
        &self,
        image: &Digest,
        revision: u64,
        keys: &[(&str, &PublicKey)],
    ) -> Result<Option<Vec<String>>, StateError> {
        let view = self.metadata.local();
        // In a different revision, the same name may refer to a different key.
        if view.policy_revision()? != Some(revision) {
            return Ok(None);
        }
        let mut names = view.verdict(image)?.unwrap_or_default();
        names.retain(|name| keys.iter().any(|(key, _)| key == name));
        Ok((!names.is_empty()).then_some(names))
    }

    /// Returns the search in progress or a fresh cached result, and otherwise starts a new search.
    fn search_once(self: &Arc<Self>, question: SearchKey) -> SharedSearch {
        let mut answers = self.cache.lock();
        if let Some(search) = answers.get(&question)
            && search.peek().is_none_or(SearchResult::is_fresh)
        {
            return search.clone();
        }
        if answers.len() >= CACHE_ENTRIES_MAX {
            answers.retain(|_, search| search.peek().is_none_or(SearchResult::is_fresh));
        }
        if answers.len() >= CACHE_ENTRIES_MAX {
            answers.retain(|_, search| search.peek().is_none());
        }
        // Searches continue after their callers have gone, so their number must be limited.
        if answers.len() >= CACHE_ENTRIES_MAX {
            let why = "too many concurrent signature lookups; try again".to_owned();
            return future::ready(SearchResult::now(Fact::Unknown(why))).boxed().shared();
        }
        // Run the search in its own task, because the first caller may be cancelled while others are still waiting.
        let task = tokio::spawn(self.clone().search(question.clone()));
        let search = async move {
            task.await.unwrap_or_else(|error| {
                tracing::warn!(cause = %error, "signature lookup aborted");
                SearchResult::now(Fact::Unknown("this node is shutting down".to_owned()))
            })
        };
        let search = search.boxed().shared();
        answers.insert(question, search.clone());
        search
    }

    async fn search(self: Arc<Self>, question: SearchKey) -> SearchResult {
        let SearchKey { purpose, repository, image, revision, keys } = question;
        let reader = match repository {
            Repository::Local(repo) => {
                let source = self.migrations.source(&repo);
                let own =
                    SignatureReader::Own { metadata: self.metadata.clone(), blobs: self.blobs.clone(), repo };
                match source {
                    Ok(Some(source)) => SignatureReader::Migrating { own: Box::new(own), source },
                    _ => own,
                }
            }
            Repository::Upstream(name) => {
                SignatureReader::Upstream { upstreams: self.upstreams.clone(), name }
            }
        };
        let search = async {
            // The semaphore is never closed.
            let _permit = self.permits.acquire().await;
            search::signed_by(&reader, &image, &keys).await
        };
        let names = match tokio::time::timeout(SEARCH_TIMEOUT, search).await {
            Ok(Ok(names)) => names,
            Ok(Err(why)) => return SearchResult::now(Fact::Unknown(why)),
            Err(_) => {
                let why = format!("signature lookup timed out after {SEARCH_TIMEOUT:?}");
                return SearchResult::now(Fact::Unknown(why));
            }
        };
        tracing::debug!(%image, revision, ?names, "signature lookup finished");
        if purpose == Purpose::Run && !names.is_empty() {
            tokio::spawn(store(self.metadata.clone(), image, revision, names.clone()));
        }
        SearchResult::now(Fact::Known(names))
    }
}

/// Saves a positive result in the metadata store. If that fails, the search is repeated after the local cache
/// entry expires.
async fn store(metadata: Metadata, digest: Digest, revision: u64, signed_by: Vec<String>) {
    let command = Command::PutVerdict { digest, revision, signed_by };
    if !matches!(metadata.local().level(), Ok(level) if level >= command.level()) {
        return;
    }
    match metadata.propose(SYSTEM, command).await {
        Ok(applied) if matches!(applied.outcome, Outcome::Done) => {}
        Ok(applied) => {
            tracing::debug!(outcome = ?applied.outcome, "signature verification result rejected")
        }
        Err(error) => tracing::debug!(cause = %error, "failed to store signature verification result"),
    }
}
