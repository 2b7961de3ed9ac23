//! Answers which keys signed an image, and remembers it.
//!
//! - Questions about the same image at the same time share one search, which takes at most [`SEARCH_TIME`].
//! - That an image is signed is stored in the cluster's metadata, by digest and policy revision, so it stays known when
//!   the signature cannot be read any more. No question waits for that. A dry run stores nothing.
//! - That an image is not signed is remembered for [`UNSIGNED_FOR`] only, since it may be signed any moment.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{self, BoxFuture, Shared};
use tokio::sync::Semaphore;
use trow_api_oci::Blobs;
use trow_api_oci::proxy::Upstreams;
use trow_api_policy::image_policy::Fact;
use trow_api_policy::signature::key::PublicKey;
use trow_api_spec::Repository;
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Digest, Outcome};

use super::reader::SignatureReader;
use super::search;

/// Longest search for the signatures of an image. API servers wait 10 s for a webhook unless they are told otherwise.
pub const SEARCH_TIME: Duration = Duration::from_secs(5);
/// How long "not signed" and "unknown" are remembered.
pub const UNSIGNED_FOR: Duration = Duration::from_secs(3);
/// How long this node remembers "signed" by itself, in case the cluster has not stored it.
const SIGNED_FOR: Duration = Duration::from_secs(60);
/// Searches at the same time on a node.
const AT_ONCE: usize = 32;
/// Most answers that are remembered, running searches included.
const ANSWERS_MAX: usize = 4096;

/// Answers which keys signed an image. Cheap to clone; clones share what they remember.
#[derive(Clone)]
pub struct Verifier {
    inner: Arc<Inner>,
}

struct Inner {
    metadata: Metadata,
    blobs: Arc<dyn Blobs>,
    upstreams: Arc<dyn Upstreams>,
    at_once: Semaphore,
    answers: Mutex<HashMap<Question, SharedSearch>>,
}

/// A search that is running, or its result.
type SharedSearch = Shared<BoxFuture<'static, Answer>>;

/// What the answer is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// The image is to run. If it is signed the cluster stores that.
    Run,
    /// A dry run: nothing is stored.
    DryRun,
}

/// The purpose is part of the question, so that a search for a dry run is not used where the result should be stored.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Question {
    purpose: Purpose,
    repository: Repository,
    image: Digest,
    revision: u64,
    keys: Vec<(String, PublicKey)>,
}

#[derive(Clone)]
struct Answer {
    at: Instant,
    names: Fact<Vec<String>>,
}

impl Answer {
    fn now(names: Fact<Vec<String>>) -> Answer {
        Answer { at: Instant::now(), names }
    }

    fn holds(&self) -> bool {
        let signed = matches!(&self.names, Fact::Known(names) if !names.is_empty());
        self.at.elapsed() < if signed { SIGNED_FOR } else { UNSIGNED_FOR }
    }
}

impl Verifier {
    /// Reads from our own repositories, and from others through `upstreams`.
    pub fn new(metadata: Metadata, blobs: Arc<dyn Blobs>, upstreams: Arc<dyn Upstreams>) -> Verifier {
        let (at_once, answers) = (Semaphore::new(AT_ONCE), Mutex::default());
        Verifier { inner: Arc::new(Inner { metadata, blobs, upstreams, at_once, answers }) }
    }

    /// The names of those `keys` that signed the manifest `image`, in ascending order. If several did, some may be
    /// missing. The keys are those of the policy's `revision`.
    ///
    /// The answer comes from this node's metadata. If a signature of a moment ago must not be missed, the caller has to
    /// confirm first that the metadata is up to date.
    pub async fn signed_by(
        &self,
        purpose: Purpose,
        repository: &Repository,
        image: &Digest,
        revision: u64,
        keys: &[(&str, &PublicKey)],
    ) -> Fact<Vec<String>> {
        match self.inner.stored(image, revision, keys) {
            Ok(Some(names)) => return Fact::Known(names),
            Ok(None) => {}
            Err(error) => {
                tracing::error!(cause = %error, "failed to read stored signature verification results");
                return Fact::Unknown("internal error; see the node's log".to_owned());
            }
        }
        let keys = keys.iter().map(|(name, key)| ((*name).to_owned(), (*key).clone())).collect();
        let question = Question { purpose, repository: repository.clone(), image: *image, revision, keys };
        let search = self.inner.search_once(question);
        search.await.names
    }
}

impl Inner {
    /// The keys that the cluster's metadata says signed the image. None if it names none of `keys`.
    fn stored(
        &self,
        image: &Digest,
        revision: u64,
        keys: &[(&str, &PublicKey)],
    ) -> Result<Option<Vec<String>>, StateError> {
        let view = self.metadata.local();
        // In another revision a name may be that of another key.
        if view.policy_revision()? != Some(revision) {
            return Ok(None);
        }
        let mut names = view.verdict(image)?.unwrap_or_default();
        names.retain(|name| keys.iter().any(|(key, _)| key == name));
        Ok((!names.is_empty()).then_some(names))
    }

    /// The running search, a recent result, or a new search.
    fn search_once(self: &Arc<Self>, question: Question) -> SharedSearch {
        let mut answers = self.answers();
        if let Some(search) = answers.get(&question)
            && search.peek().is_none_or(Answer::holds)
        {
            return search.clone();
        }
        if answers.len() >= ANSWERS_MAX {
            answers.retain(|_, search| search.peek().is_none_or(Answer::holds));
        }
        if answers.len() >= ANSWERS_MAX {
            answers.retain(|_, search| search.peek().is_none());
        }
        // A search goes on when nobody waits for it any more, so their number is limited.
        if answers.len() >= ANSWERS_MAX {
            let why = "too many concurrent signature lookups; try again".to_owned();
            return future::ready(Answer::now(Fact::Unknown(why))).boxed().shared();
        }
        // A task of its own, since whoever asked first may leave while others still wait.
        let task = tokio::spawn(self.clone().search(question.clone()));
        let search = async move {
            task.await.unwrap_or_else(|error| {
                tracing::warn!(cause = %error, "signature lookup aborted");
                Answer::now(Fact::Unknown("this node is shutting down".to_owned()))
            })
        };
        let search = search.boxed().shared();
        answers.insert(question, search.clone());
        search
    }

    async fn search(self: Arc<Self>, question: Question) -> Answer {
        let Question { purpose, repository, image, revision, keys } = question;
        let reader = match repository {
            Repository::Own(repo) => {
                SignatureReader::Own { metadata: self.metadata.clone(), blobs: self.blobs.clone(), repo }
            }
            Repository::Upstream(name) => {
                SignatureReader::Upstream { upstreams: self.upstreams.clone(), name }
            }
        };
        let search = async {
            // The semaphore is never closed.
            let _permit = self.at_once.acquire().await;
            search::signed_by(&reader, &image, &keys).await
        };
        let names = match tokio::time::timeout(SEARCH_TIME, search).await {
            Ok(Ok(names)) => names,
            Ok(Err(why)) => return Answer::now(Fact::Unknown(why)),
            Err(_) => {
                let why = format!("signature lookup timed out after {SEARCH_TIME:?}");
                return Answer::now(Fact::Unknown(why));
            }
        };
        tracing::debug!(%image, revision, ?names, "signature lookup finished");
        if purpose == Purpose::Run && !names.is_empty() {
            tokio::spawn(store(self.metadata.clone(), image, revision, names.clone()));
        }
        Answer::now(Fact::Known(names))
    }

    fn answers(&self) -> MutexGuard<'_, HashMap<Question, SharedSearch>> {
        // Every change under the lock is complete, so a panic of another holder spoils nothing.
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Stores in the cluster's metadata that the image is signed. If that fails, it is searched for again once
/// this node has forgotten its answer.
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
