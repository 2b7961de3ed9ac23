//! Tells the rules which upstream repositories may have private images. That depends on the cache and on imports.

use std::fmt;
use std::sync::{Arc, OnceLock};

use trow_raft_types::RepoName;

type IsPrivate = Box<dyn Fn(&RepoName) -> bool + Send + Sync>;

/// The upstream repositories that may have private images. Until they are known, that is all. Clones share them.
#[derive(Clone, Default)]
pub struct PrivateRepos(Arc<OnceLock<IsPrivate>>);

impl PrivateRepos {
    /// Sets the function that decides. Only the first call has an effect.
    pub fn set(&self, is_private: impl Fn(&RepoName) -> bool + Send + Sync + 'static) {
        self.0.get_or_init(|| Box::new(is_private));
    }

    pub(super) fn contains(&self, repo: &RepoName) -> bool {
        repo.is_cached() && self.0.get().is_none_or(|is_private| is_private(repo))
    }
}

impl fmt::Debug for PrivateRepos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateRepos")
    }
}
