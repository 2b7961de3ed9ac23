//! Applies tag immutability and preconditions to the tags that only the source of a migration has.

use trow_api_policy::access::Permissions;
use trow_api_spec::Error;
use trow_api_spec::image::attachment::Subject;
use trow_raft_state::View;
use trow_raft_types::command::TagCondition;
use trow_raft_types::{Digest, Rejection, RepoName, Tag, TagPatterns};

use super::{Source, tolerate};
use crate::registry::errors::from_rejection;
use crate::registry::propose::unmovable;

/// A push of the manifest `digest` under some tags.
pub(crate) struct TagPush<'a> {
    pub(crate) repo: &'a RepoName,
    pub(crate) digest: Digest,
    pub(crate) condition: Option<TagCondition>,
    /// The tags that the caller must not move.
    pub(crate) fixed: TagPatterns,
    pub(crate) permissions: &'a Permissions,
}

impl TagPush<'_> {
    /// Returns the tags whose state in the source affects the push.
    pub(crate) fn affected(&self, view: &View, tags: &[Tag]) -> Result<Vec<Tag>, Error> {
        let mut affected = Vec::new();
        for tag in tags.iter().filter(|tag| self.condition.is_some() || self.fixed.contains(tag)) {
            affected.extend(view.tag(self.repo, tag)?.is_none().then(|| tag.clone()));
        }
        Ok(affected)
    }

    /// Rejects the push as if the source's tag had been copied. If the push depends on the tag's content, waits for
    /// the copy instead, so that the ordinary checks apply.
    pub(crate) async fn check(&self, source: &dyn Source, tag: &Tag) -> Result<(), Error> {
        let (Some(current), _) = tolerate(source.tag(tag).await)? else { return Ok(()) };
        let is_moved = self.fixed.contains(tag) && current != self.digest;
        if is_moved && Subject::of_tag(tag, &current).is_none() {
            return Err(unmovable(self.permissions, self.repo, tag, &current, "push another tag"));
        }
        if self.condition.is_some_and(|condition| condition != TagCondition::Is(current)) {
            return Err(from_rejection(Rejection::ConditionFailed { current: Some(current) }));
        }
        if is_moved || self.condition.is_some() {
            source.copy_tag(tag).await?;
        }
        Ok(())
    }
}
