//! The immutable tags, which retention keeps. A deleted tag could be pushed again with another image.

use trow_raft_state::{StateError, View};
use trow_raft_types::{RepoName, TagPatterns};

use crate::access::AccessPolicy;

/// The tags that the access policy makes immutable.
#[derive(Clone, Debug)]
pub struct ImmutableTags {
    /// `None` if this version cannot parse the policy. Any tag may then be immutable.
    policy: Option<AccessPolicy>,
}

impl ImmutableTags {
    /// Reads the current access policy.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn load(view: &View) -> Result<ImmutableTags, StateError> {
        let policy = match view.access()?.filter(|row| !row.document.is_empty()) {
            Some(row) => AccessPolicy::parse(&String::from_utf8_lossy(&row.document)).ok(),
            None => Some(AccessPolicy::default()),
        };
        Ok(ImmutableTags { policy })
    }

    pub(super) fn of(&self, repo: &RepoName) -> TagPatterns {
        self.policy.as_ref().map_or_else(TagPatterns::all, |policy| policy.immutable_tags(repo))
    }
}
