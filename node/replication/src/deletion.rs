//! Makes sure that a deletion has an effect, and that no rule undoes it.

use std::sync::Arc;

use trow_raft_types::command::DISMISS_LEVEL;
use trow_raft_types::replication::{RuleStep, WorkItem};
use trow_raft_types::{Digest, Reference, RepoName};

use crate::Replication;
use crate::context::Context;
use crate::error::{CopyError, RequestError};
use crate::relay::Relay;
use crate::repository::Repo;
use crate::requests::READ_TIMEOUT;

/// Returns the reason to reject a deletion in `repo`, if there is one.
pub(crate) async fn prepare(
    cx: &Arc<Context>,
    repo: &RepoName,
    reference: Option<&Reference>,
) -> Result<(), String> {
    let checked = async {
        let Some(relay) = Relay::of(cx, repo)? else {
            return start_recording(cx, repo).await.map(|()| None);
        };
        if !relay.wait_until_known().await? {
            return Ok(Some(format!(
                "{repo} is still being migrated, and a later copy could undo the deletion: it is copied next, so try \
                 again shortly, or see `trow replication status {}`",
                relay.repo.rule.rule.name
            )));
        }
        let Some(reference) = reference else { return Ok(None) };
        only_at_source(&relay, reference).await
    };
    match checked.await {
        Ok(rejection) => rejection.map_or(Ok(()), Err),
        Err(why) => Err(format!("failed to check the replication of {repo}: {why}")),
    }
}

/// Makes a `copy` rule record the deletions in a repository that it has not found yet.
async fn start_recording(cx: &Arc<Context>, repo: &RepoName) -> Result<(), CopyError> {
    let Some((Repo { rule, .. }, _)) = Repo::owned(cx, repo)? else { return Ok(()) };
    let is_new = cx.metadata.local().rule_repo(rule.id, repo)? == Default::default();
    if !is_new
        || rule.is_secondary()
        || !cx.metadata.local().repo_exists(repo)?
        || cx.metadata.check_level(DISMISS_LEVEL).is_err()
    {
        return Ok(());
    }
    rule.commit(RuleStep::Cover(repo.clone())).await
}

/// Returns the reason to reject the deletion of an image that clients get from the source of a migration.
async fn only_at_source(relay: &Relay, reference: &Reference) -> Result<Option<String>, CopyError> {
    let (item, rule) = (relay.repo.item(reference.clone()), &relay.repo.rule.rule.name);
    Ok(relay.is_relayed(reference).await?.then(|| {
        format!(
            "{item} has not been copied, so the migration relays it from its source: delete it there, and then run \
             `trow replication dismiss {rule} {item}`. Or try again once `trow replication status {rule}` shows that it \
             is copied"
        )
    }))
}

impl Replication {
    /// Rejects the purge of an image or a layer that only the source of a migration has.
    ///
    /// # Errors
    /// Fails if pulls would still get it.
    pub async fn check_purge(
        &self,
        repo: &RepoName,
        reference: Option<&Reference>,
        layer: Option<&Digest>,
    ) -> Result<(), RequestError> {
        let Some(relay) = Relay::of(&self.0, repo)? else { return Ok(()) };
        let rejection = async {
            match (reference, layer) {
                (Some(reference), _) => only_at_source(&relay, reference).await,
                (None, Some(layer)) if relay.is_blob_relayed(layer).await? => Ok(Some(format!(
                    "{layer} has not been copied, so the migration relays it from its source: delete its images there, \
                     and see `trow replication status {}`",
                    relay.repo.rule.rule.name
                ))),
                (None, _) => Ok(None),
            }
        };
        let rejection = rejection.await.unwrap_or_else(|why: CopyError| Some(why.to_string()));
        rejection.map_or(Ok(()), |why| Err(RequestError::Conflict(why)))
    }

    /// Rejects the deletion of a whole repository into which a rule is still going to copy.
    ///
    /// # Errors
    /// Fails if an image of the repository is waiting or has failed.
    pub async fn check_repository_deletion(&self, repo: &RepoName) -> Result<(), RequestError> {
        let view = self.0.metadata.read(READ_TIMEOUT).await?;
        let policy = self.0.policy(&view)?.1;
        let Some((rule, row)) = policy.owner(&view, repo)? else { return Ok(()) };
        let listing = view
            .queued(row.id, &WorkItem::listing(repo))?
            .filter(|_| !view.rule_repo(row.id, repo).is_ok_and(|state| state.is_known));
        let item = match view.queued_in(row.id, repo, 1)?.pop() {
            Some(reference) => WorkItem::of(repo, reference),
            None if listing.is_some() => WorkItem::listing(repo),
            None => return Ok(()),
        };
        Err(RequestError::Conflict(format!(
            "the rule {0} has not copied {item} yet, which would bring the repository back: wait for it, delete single \
             images, or remove the repository from the rule; see `trow replication status {0}`",
            rule.name
        )))
    }
}
