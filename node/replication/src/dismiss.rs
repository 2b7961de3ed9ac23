//! Gives up on a repository or an image that was deleted at the source. Only an administrator can know that.

use std::pin::pin;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::timeout;
use trow_cache::upstream::UpstreamError;
use trow_raft_state::replication::Lane;
use trow_raft_types::command::DISMISS_LEVEL;
use trow_raft_types::replication::{RuleStep, WorkItem};

use crate::Replication;
use crate::error::{CopyError, RequestError};
use crate::repository::{Repo, twice};
use crate::requests::{LOOKUP_TIMEOUT, LOOKUPS, work_item};

impl Replication {
    /// Removes a failed image from the queue, or stops expecting a repository at the source. The copies are kept.
    ///
    /// # Errors
    /// Fails if the image has not failed, or the source may still have the repository.
    pub async fn dismiss(&self, actor: &str, name: &str, target: &str) -> Result<(), RequestError> {
        self.0.metadata.check_level(DISMISS_LEVEL)?;
        let rule = self.unfinished_rule(name).await?;
        if rule.is_secondary() {
            return Err(RequestError::Conflict(
                "a secondary has nothing to dismiss: delete the image at the primary, and the next pass gives it up".to_owned(),
            ));
        }
        let item = work_item(&rule, target, false)?;
        let repo = Repo::new(&rule, &item.repo)?;
        let repo = repo.ok_or_else(|| RequestError::Conflict(CopyError::Stale.to_string()))?;
        if let Some(why) = objection(&repo, &item).await? {
            return Err(RequestError::Conflict(format!("{item} was not dismissed, because {why}")));
        }
        // One step removes a batch.
        loop {
            self.commit(actor, rule.command(RuleStep::Dismiss(item.clone()))).await?;
            if item.reference.is_some() || repo.view().queued_in(rule.id, &item.repo, 1)?.is_empty() {
                return Ok(());
            }
        }
    }
}

async fn objection(repo: &Repo, item: &WorkItem) -> Result<Option<String>, RequestError> {
    let name = &repo.rule.rule.name;
    if item.reference.is_some() {
        let has_failed = repo.view().queued(repo.rule.id, item)?.is_some_and(|row| row.is_in(Lane::Failed));
        return Ok((!has_failed).then(|| format!("it has not failed: see `trow replication status {name}`")));
    }
    if !repo.is_expected()? {
        return Ok(Some(format!("the rule {name} has never found it: check the spelling")));
    }
    Ok(match timeout(LOOKUP_TIMEOUT, remaining_content(repo)).await {
        Ok(Ok(content)) => content,
        Ok(Err(why)) => Some(format!("it is unknown whether the source has it: {why}")),
        Err(_) => Some(
            "the requests to the source timed out: try again, or dismiss its failed images first".to_owned(),
        ),
    })
}

/// Describes what the source still has of a repository: its tags, or a queued image.
async fn remaining_content(repo: &Repo) -> Result<Option<String>, CopyError> {
    let remote = repo.remote()?;
    let tags = twice(|| async { absent_if_denied(repo, repo.list_tags().await?).await }).await?;
    if tags.is_some_and(|tags| !tags.is_empty()) {
        let why =
            "the source still lists its tags: dismiss single images, or remove it from the rule's `repos`";
        return Ok(Some(why.to_owned()));
    }
    let queued = repo.view().queued_in(repo.rule.id, &repo.local, usize::MAX)?;
    let lookups = stream::iter(queued).map(|reference| async move {
        let request =
            || async { absent_if_denied(repo, remote.resolve(&repo.source, &reference).await).await };
        let is_served = twice(request).await?.is_some();
        Ok::<_, CopyError>(is_served.then_some(reference))
    });
    let mut served = pin!(lookups.buffer_unordered(LOOKUPS).try_filter_map(|served| async { Ok(served) }));
    Ok(served.try_next().await?.map(|reference| {
        format!("the source still serves {}, which is queued: wait for its copy", repo.item(reference))
    }))
}

/// Harbor, GitLab and Docker Hub deny access to a repository that does not exist.
async fn absent_if_denied<T>(
    repo: &Repo,
    result: Result<Option<T>, UpstreamError>,
) -> Result<Option<T>, CopyError> {
    match result {
        Err(UpstreamError::Denied(_)) => Ok(repo.remote()?.check_login(&repo.source).await.map(|()| None)?),
        other => Ok(other?),
    }
}
