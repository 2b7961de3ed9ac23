//! Tells a denial from a miss, at a source that responds with 401 or 403 to content that does not exist.
//!
//! Artifactory's virtual repositories do that for tags, and Harbor for repositories. A denial counts as a miss only
//! with other evidence from the source.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use trow_api_policy::replication::Mode;
use trow_api_spec::image::attachment::Subject;
use trow_cache::upstream::UpstreamError;
use trow_cache::upstream::remote::Remote;
use trow_raft_types::{Digest, Reference, RepoName};

use super::Repo;
use crate::error::CopyError;

/// How long a tag list is reused. Each copied manifest causes four denials, and a list may have many pages.
const LIST_TTL: Duration = Duration::from_secs(30);
/// The maximum number of lists that are kept for a client.
const LISTS_MAX: usize = 64;
/// The number of listed tags that are tried.
const SAMPLES: usize = 10;

/// The evidence that a repository denies tags that do not exist.
struct Evidence {
    /// Sorted.
    tags: Vec<String>,
    /// A listed tag that the source has served, unless it lists none.
    served: Option<Reference>,
}

/// The result of looking for evidence, and its time.
type Slot = OnceCell<(Instant, Option<Arc<Evidence>>)>;

/// The recent tag lists of the repositories in which a remote has denied a request.
#[derive(Default)]
pub(crate) struct RecentTags(Mutex<HashMap<RepoName, Arc<Slot>>>);

impl Evidence {
    /// Returns `None` unless the source denies a made-up tag, lists its tags, and serves one of them.
    async fn find(remote: &Remote, repo: &RepoName) -> Result<Option<Evidence>, UpstreamError> {
        let made_up = format!("{}.sig", Subject::of(&Digest::sha256(b""))).parse().expect("a valid tag");
        match remote.resolve(repo, &made_up).await {
            Err(UpstreamError::Denied(_)) => {}
            other => return other.map(|_| None),
        }
        let tags = match remote.tags(repo).await {
            Ok(Some(tags)) => tags,
            Ok(None) | Err(UpstreamError::Denied(_)) => return Ok(None),
            Err(other) => return Err(other),
        };
        // Single images may be blocked or broken.
        for tag in tags.iter().step_by(tags.len().div_ceil(SAMPLES).max(1)).flat_map(|tag| tag.parse()) {
            if matches!(remote.resolve(repo, &tag).await, Ok(Some(_))) {
                return Ok(Some(Evidence { tags, served: Some(tag) }));
            }
        }
        Ok(tags.is_empty().then_some(Evidence { tags, served: None }))
    }
}

impl RecentTags {
    /// Concurrent callers share one search.
    async fn get(&self, remote: &Remote, repo: &RepoName) -> Result<Option<Arc<Evidence>>, UpstreamError> {
        let slot = {
            let mut slots = self.0.lock();
            slots.retain(|_, slot| {
                slot.get().map_or(Arc::strong_count(slot) > 1, |(at, _)| at.elapsed() < LIST_TTL)
            });
            if slots.len() >= LISTS_MAX {
                slots.clear();
            }
            slots.entry(repo.clone()).or_default().clone()
        };
        let find = || async {
            Evidence::find(remote, repo).await.map(|found| (Instant::now(), found.map(Arc::new)))
        };
        Ok(slot.get_or_try_init(find).await?.1.clone())
    }

    pub(super) fn forget(&self, repo: &RepoName) {
        self.0.lock().remove(repo);
    }
}

impl Repo {
    /// Treats the denial of a tag as a miss if the source denies such misses, and its tag list lacks it.
    pub(crate) async fn absent_if_unlisted<T>(
        &self,
        remote: &Remote,
        reference: &Reference,
        result: Result<Option<T>, UpstreamError>,
    ) -> Result<Option<T>, UpstreamError> {
        let (Reference::Tag(tag), Err(UpstreamError::Denied(_))) = (reference, &result) else {
            return result;
        };
        // A source that ignores case may list the tag in lower case.
        let names = [tag.to_string(), tag.as_str().to_ascii_lowercase()];
        match self.recent_tags(remote).await? {
            Some(found) if names.iter().all(|name| found.tags.binary_search(name).is_err()) => Ok(None),
            _ => result,
        }
    }

    /// Treats the denial of a digest as a miss if the source serves a listed tag, and denies a digest that no registry
    /// has. Clients look for each digest before they push it. That is not enough evidence for a copy.
    pub(crate) async fn absent_if_misses_are_denied<T>(
        &self,
        remote: &Remote,
        result: Result<Option<T>, UpstreamError>,
    ) -> Result<Option<T>, UpstreamError> {
        if !matches!(result, Err(UpstreamError::Denied(_))) {
            return result;
        }
        let Some(listed) = self.recent_tags(remote).await?.and_then(|found| found.served.clone()) else {
            return result;
        };
        let absent = Reference::Digest(Digest::sha256(b""));
        match tokio::join!(remote.resolve(&self.source, &listed), remote.resolve(&self.source, &absent)) {
            (Ok(Some(_)), Err(UpstreamError::Denied(_))) => Ok(None),
            _ => result,
        }
    }

    /// Treats a denial as a miss if the source has never shown the repository, and otherwise works. During a
    /// migration, clients create new repositories here.
    pub(crate) async fn absent_if_unknown<T>(
        &self,
        result: Result<Option<T>, UpstreamError>,
    ) -> Result<Option<T>, CopyError> {
        if !matches!(result, Err(UpstreamError::Denied(_))) || self.rule.rule.mode != Mode::Migrate {
            return Ok(result?);
        }
        self.rule.remote()?.relay.check_login(&self.source).await?;
        let is_catalog_failing = self
            .rule
            .row()
            .is_ok_and(|row| !row.has_read_catalog && row.caught_up_at == 0 && !row.problem.is_empty());
        if self.is_expected()? || is_catalog_failing { Ok(result?) } else { Ok(None) }
    }

    async fn recent_tags(&self, remote: &Remote) -> Result<Option<Arc<Evidence>>, UpstreamError> {
        let Ok(clients) = self.rule.remote() else { return Ok(None) };
        // A client must not wait for a background request, which a rate limit can delay.
        let lists =
            if std::ptr::eq(remote, &clients.relay) { &clients.relayed_tags } else { &clients.recent_tags };
        lists.get(remote, &self.source).await
    }
}
