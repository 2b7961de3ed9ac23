//! Tells a denial from a miss, at a source that responds with 401 or 403 to content that does not exist.
//!
//! Artifactory's virtual repositories do that for tags, and Harbor for repositories. A denial counts as a miss only
//! with other evidence from the source.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::OnceCell;
use tokio::time::Instant;
use trow_api_policy::replication::Mode;
use trow_cache::upstream::UpstreamError;
use trow_cache::upstream::remote::Remote;
use trow_raft_types::{Digest, Reference, RepoName};

use super::Repo;
use crate::error::CopyError;

/// How long a tag list is reused. Each copied manifest causes four denials, and a list may have many pages.
const LIST_TTL: Duration = Duration::from_secs(30);
/// The maximum number of lists that are kept for a client.
const LISTS_MAX: usize = 64;

/// A sorted tag list, with the time at which it arrived.
type Slot = OnceCell<(Instant, Arc<[String]>)>;

/// The recent tag lists of the repositories in which a remote has denied a request.
#[derive(Default)]
pub(crate) struct RecentTags(Mutex<HashMap<RepoName, Arc<Slot>>>);

impl RecentTags {
    /// Returns `None` unless the source lists the tags. Concurrent callers share one request.
    async fn get(&self, remote: &Remote, repo: &RepoName) -> Result<Option<Arc<[String]>>, UpstreamError> {
        let slot = {
            let mut slots = self.slots();
            slots.retain(|_, slot| {
                slot.get().map_or(Arc::strong_count(slot) > 1, |(at, _)| at.elapsed() < LIST_TTL)
            });
            if slots.len() >= LISTS_MAX {
                slots.clear();
            }
            slots.entry(repo.clone()).or_default().clone()
        };
        let list = || async {
            let tags = remote.tags(repo).await?.ok_or(UpstreamError::NotFound)?;
            Ok((Instant::now(), tags.into()))
        };
        match slot.get_or_try_init(list).await {
            Ok((_, tags)) => Ok(Some(tags.clone())),
            Err(UpstreamError::NotFound | UpstreamError::Denied(_)) => Ok(None),
            Err(other) => Err(other),
        }
    }

    pub(super) fn forget(&self, repo: &RepoName) {
        self.slots().remove(repo);
    }

    fn slots(&self) -> MutexGuard<'_, HashMap<RepoName, Arc<Slot>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Repo {
    /// Treats the denial of a tag as a miss if the source's tag list lacks it.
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
            Some(tags) if names.iter().all(|name| tags.binary_search(name).is_err()) => Ok(None),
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
        let tags = self.recent_tags(remote).await?;
        let Some(listed) = tags.and_then(|tags| tags.last()?.parse().ok()) else { return result };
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

    async fn recent_tags(&self, remote: &Remote) -> Result<Option<Arc<[String]>>, UpstreamError> {
        let Ok(clients) = self.rule.remote() else { return Ok(None) };
        // A client must not wait for a background request, which a rate limit can delay.
        let lists =
            if std::ptr::eq(remote, &clients.relay) { &clients.relayed_tags } else { &clients.recent_tags };
        lists.get(remote, &self.source).await
    }
}
