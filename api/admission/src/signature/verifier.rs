//! Determines which keys and identities signed an image, and caches the results.
//!
//! - Concurrent queries for the same image share one search, which takes at most [`SEARCH_TIMEOUT`].
//! - A positive result is saved in the metadata store by digest and policy revision, so it remains available if
//!   the signature becomes unreadable. For a pushed image, it counts only while the attachments are the same. Queries do not wait for this write, and a dry run stores nothing.
//! - The signatures that are imported or cached are tried first, so an upstream outage rarely matters.
//! - A negative result is cached only for [`UNSIGNED_TTL`], because the image may be signed at any moment.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{self, BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use trow_api_oci::Blobs;
use trow_api_oci::migration::Migrations;
use trow_api_oci::records::Record as _;
use trow_api_oci::trust_roots::{self, StoredRoot};
use trow_api_oci::upstreams::Upstreams;
use trow_api_policy::image_policy::{Fact, Policy};
use trow_api_policy::signature::sigstore::BUILT_IN;
use trow_api_policy::signature::{AttestationType, Signer};
use trow_api_spec::Repository;
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::command::{SAFE_DEFAULTS_LEVEL, SYSTEM};
use trow_raft_types::{Command, Digest, Outcome, RepoName};

use super::candidates::Wanted;
use super::reader::{ReadFailure, SignatureReader};
use super::search::{self, KeylessSignature};
use super::signers::{Attachments, TrustedSigner};
use crate::metrics::AdmissionMetrics;
use crate::replication::state_failure;

/// Timeout for the signature search of one image. API servers time out webhook calls after 10 s by default.
pub const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long "not signed" and "unknown" results are cached.
pub const UNSIGNED_TTL: Duration = Duration::from_secs(3);
/// How long a "signed" result is cached locally, in case it was not saved in the metadata store.
const SIGNED_TTL: Duration = Duration::from_secs(60);
/// Maximum number of concurrent searches per node.
const SEARCH_CONCURRENCY: usize = 32;
/// How many of them may be for attestations, which are much larger than signatures.
const ATTESTATION_CONCURRENCY: usize = 4;
/// Maximum number of concurrent listings for explanations. They are separate, so that they cannot delay admission.
const SURVEY_CONCURRENCY: usize = 2;
/// How long a search waits for the stored signatures before it also queries the upstream.
const STORED_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of cache entries, including searches in progress.
const CACHE_ENTRIES_MAX: usize = 4096;

/// Determines which keys and identities signed an image. Cheap to clone; clones share the cache.
#[derive(Clone)]
pub struct Verifier {
    inner: Arc<Inner>,
    metrics: Option<AdmissionMetrics>,
}

struct Inner {
    metadata: Metadata,
    blobs: Arc<dyn Blobs>,
    upstreams: Arc<dyn Upstreams>,
    migrations: Migrations,
    permits: Semaphore,
    attestation_permits: Semaphore,
    survey_permits: Semaphore,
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
    wanted: Wanted,
    attachments: Attachments,
    signers: Arc<[TrustedSigner]>,
}

#[derive(Clone)]
struct SearchResult {
    expires: Instant,
    names: Fact<Vec<String>>,
}

impl SearchResult {
    fn now(names: Fact<Vec<String>>) -> SearchResult {
        let is_signed = matches!(&names, Fact::Known(names) if !names.is_empty());
        SearchResult { expires: Instant::now() + if is_signed { SIGNED_TTL } else { UNSIGNED_TTL }, names }
    }

    fn is_fresh(&self) -> bool {
        Instant::now() < self.expires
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
                attestation_permits: Semaphore::new(ATTESTATION_CONCURRENCY),
                survey_permits: Semaphore::new(SURVEY_CONCURRENCY),
                cache: answers,
            }),
            metrics: None,
        }
    }

    /// Counts the searches in `metrics`.
    #[must_use]
    pub fn with_metrics(self, metrics: AdmissionMetrics) -> Verifier {
        Verifier { metrics: Some(metrics), ..self }
    }

    /// Returns the names of the `signers` that signed the manifest `image`, in ascending order. If several signed it,
    /// some may be omitted. `signers` must belong to policy revision `revision`.
    ///
    /// This reads the node's local metadata. To be sure of seeing a recently pushed signature, the caller must first
    /// confirm that the metadata is current.
    pub async fn signed_by(
        &self,
        purpose: Purpose,
        repository: &Repository,
        image: &Digest,
        revision: u64,
        signers: &[(&str, &Signer)],
    ) -> Fact<Vec<String>> {
        self.verify(purpose, repository, image, revision, signers, None).await
    }

    /// Like [`Self::signed_by`], but for an `attestation` about the image, if one is given.
    pub async fn verify(
        &self,
        purpose: Purpose,
        repository: &Repository,
        image: &Digest,
        revision: u64,
        signers: &[(&str, &Signer)],
        attestation: Option<&AttestationType>,
    ) -> Fact<Vec<String>> {
        let stored =
            Attachments::of(&self.inner.metadata.local(), repository, image).and_then(|attachments| {
                Ok((
                    self.inner.stored_signers(image, revision, signers, attestation, &attachments)?,
                    attachments,
                ))
            });
        let (signers, attachments) = match stored {
            Ok(((_, names), _)) if !names.is_empty() => return Fact::Known(names),
            Ok(((signers, _), attachments)) => (signers, attachments),
            Err(error) => {
                tracing::error!(cause = %error, "failed to read stored signature verification results");
                return Fact::Unknown("internal error; see the node's log".to_owned());
            }
        };
        let wanted = attestation.cloned().map_or(Wanted::Signatures, Wanted::Attestations);
        let question = SearchKey {
            purpose,
            repository: repository.clone(),
            image: *image,
            revision,
            wanted,
            attachments,
            signers,
        };
        self.inner.search_once(question, self.metrics.clone()).await.names
    }

    /// Lists an image's keyless signatures and attestations under any trust root, and why the list may be incomplete.
    /// Nothing is cached or stored.
    pub(crate) async fn survey(
        &self,
        repository: &Repository,
        image: Digest,
        (policy, required): (&Policy, Vec<String>),
        deadline: tokio::time::Instant,
    ) -> Result<(Vec<KeylessSignature>, Option<String>), String> {
        let permit = tokio::time::timeout_at(deadline, self.inner.survey_permits.acquire()).await;
        let _permit = permit.map_err(|_| "timed out; try again")?;
        let identities: Vec<_> =
            policy.identities().map(|(name, identity)| (name.to_owned(), identity.clone())).collect();
        let mut roots = Vec::new();
        {
            let view = self.inner.metadata.local();
            let mut names: Vec<String> =
                identities.iter().map(|(_, identity)| identity.trust_root.clone()).collect();
            names.extend(BUILT_IN.iter().map(|root| root.name.to_owned()));
            StoredRoot::scan(&view, |name, _| names.push(name.to_owned())).map_err(state_failure)?;
            let mut seen = BTreeSet::new();
            for name in names.iter().filter(|name| seen.insert(*name)) {
                roots.push((name.clone(), trust_roots::find(&view, name).map_err(state_failure)?));
            }
        }
        Ok(search::survey(&self.inner.reader(repository), image, (identities, required), roots, deadline)
            .await)
    }
}

impl Inner {
    /// Resolves the `signers`, and returns the names of those that the metadata store has a result for.
    fn stored_signers(
        &self,
        image: &Digest,
        revision: u64,
        signers: &[(&str, &Signer)],
        attestation: Option<&AttestationType>,
        attachments: &Attachments,
    ) -> Result<(Arc<[TrustedSigner]>, Vec<String>), StateError> {
        let view = self.metadata.local();
        let signers = signers
            .iter()
            .map(|(name, signer)| TrustedSigner::new(&view, name, signer, attestation, attachments));
        let mut signers = signers.collect::<Result<Vec<_>, _>>()?;
        signers.sort_by(|one, other| one.name.cmp(&other.name));
        // In a different revision, the same name may refer to a different signer.
        let stored = if view.policy_revision()? == Some(revision) { view.verdict(image)? } else { None };
        let stored = stored.unwrap_or_default();
        let is_upgrading = view.level()? < SAFE_DEFAULTS_LEVEL;
        let is_stored = |it: &&TrustedSigner| {
            // Until the upgrade is finished, no Pod is denied that a result of the previous version admits.
            let previous = attachments.strip_from(&it.stored_name).filter(|_| is_upgrading);
            stored.iter().any(|name| *name == it.stored_name || Some(name.as_str()) == previous)
        };
        let names = signers.iter().filter(is_stored).map(|it| it.name.clone()).collect();
        Ok((signers.into(), names))
    }

    /// Returns the search in progress or a fresh cached result, and otherwise starts a new search.
    fn search_once(self: &Arc<Self>, question: SearchKey, metrics: Option<AdmissionMetrics>) -> SharedSearch {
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
        let search = self.clone().search(question.clone());
        let task = tokio::spawn(
            search.inspect(move |result| metrics.iter().for_each(|it| it.record_search(&result.names))),
        );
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

    fn own(&self, repo: &RepoName) -> SignatureReader {
        SignatureReader::Own {
            metadata: self.metadata.clone(),
            blobs: self.blobs.clone(),
            repo: repo.clone(),
        }
    }

    /// Returns the reader for all signatures in a repository.
    fn reader(&self, repository: &Repository) -> SignatureReader {
        match repository {
            Repository::Local(repo) => match self.migrations.source(repo) {
                Ok(Some(source)) => SignatureReader::Migrating { own: Box::new(self.own(repo)), source },
                _ => self.own(repo),
            },
            Repository::Upstream(name) => {
                SignatureReader::Upstream { upstreams: self.upstreams.clone(), name: name.clone() }
            }
        }
    }

    /// Searches the imported and the cached signatures of an upstream image, and then all of them. Also returns whether
    /// the result may be cached.
    async fn find(&self, question: &SearchKey) -> Result<(BTreeSet<usize>, bool), ReadFailure> {
        let SearchKey { repository, image, wanted, signers, .. } = question;
        // The semaphores are never closed.
        let _large = match wanted {
            Wanted::Signatures => None,
            _ => Some(self.attestation_permits.acquire().await),
        };
        let _permit = self.permits.acquire().await;
        if let Repository::Upstream(name) = repository {
            let (stored, upstream) =
                (Box::new(self.own(name.as_stored())), Box::new(self.reader(repository)));
            let imported = name.imported().map(|repo| self.own(&repo));
            for reader in imported.into_iter().chain([SignatureReader::Cached { stored, upstream }]) {
                let search = search::signed_by(&reader, *image, wanted, signers).boxed();
                if let Ok(Ok(found)) = tokio::time::timeout(STORED_TIMEOUT, search).await
                    && !found.is_empty()
                {
                    return Ok((found, true));
                }
            }
        }
        let reader = self.reader(repository);
        let SignatureReader::Migrating { own, .. } = &reader else {
            return Ok((search::signed_by(&reader, *image, wanted, signers).await?, true));
        };
        // A signature that only the old registry has is not among the attachments that a cached result depends on.
        match search::signed_by(own, *image, wanted, signers).boxed().await {
            Ok(found) if !found.is_empty() => Ok((found, true)),
            _ => Ok((search::signed_by(&reader, *image, wanted, signers).boxed().await?, false)),
        }
    }

    async fn search(self: Arc<Self>, question: SearchKey) -> SearchResult {
        let (found, may_cache) = match tokio::time::timeout(SEARCH_TIMEOUT, self.find(&question)).await {
            Ok(Ok(found)) => found,
            Ok(Err(why)) => return SearchResult::now(Fact::Unknown(why)),
            Err(_) => {
                let why = format!("signature lookup timed out after {SEARCH_TIMEOUT:?}");
                return SearchResult::now(Fact::Unknown(why));
            }
        };
        let SearchKey { purpose, repository, image, revision, attachments, signers, .. } = question;
        let (names, stored): (Vec<_>, Vec<_>) =
            found.into_iter().map(|at| (signers[at].name.clone(), signers[at].stored_name.clone())).unzip();
        tracing::debug!(%image, revision, ?names, "signature lookup finished");
        // A signature that was pushed during the search must not be credited to the attachments without it.
        let now = Attachments::of(&self.metadata.local(), &repository, &image);
        if !may_cache || !now.is_ok_and(|now| now == attachments) {
            return SearchResult { expires: Instant::now(), names: Fact::Known(names) };
        }
        if purpose == Purpose::Run && !names.is_empty() {
            tokio::spawn(store(self.metadata.clone(), image, revision, stored));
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
