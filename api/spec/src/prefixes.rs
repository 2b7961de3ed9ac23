//! Prefixes: names in this registry below which the repositories of an upstream can be read. They can be changed while
//! the node runs.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use trow_raft_types::RepoName;

use crate::upstream_name::Host;

/// The configured prefixes, each with its registry. Cheap to clone; clones share them.
#[derive(Clone, Debug, Default)]
pub struct Prefixes(Arc<RwLock<BTreeMap<RepoName, Host>>>);

impl Prefixes {
    /// Replaces all prefixes.
    pub fn replace(&self, prefixes: BTreeMap<RepoName, Host>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = prefixes;
    }

    /// The registry that `text` stands for, if it is a prefix. It need not be a valid name.
    pub fn get(&self, text: &str) -> Option<Host> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(text).cloned()
    }

    /// The prefixes that stand for this registry.
    pub(crate) fn of(&self, host: &Host) -> Vec<RepoName> {
        let prefixes = self.0.read().unwrap_or_else(PoisonError::into_inner);
        prefixes.iter().filter(|(_, of)| *of == host).map(|(name, _)| name.clone()).collect()
    }
}

impl<const N: usize> From<[(RepoName, Host); N]> for Prefixes {
    fn from(prefixes: [(RepoName, Host); N]) -> Prefixes {
        prefixes.into_iter().collect()
    }
}

impl FromIterator<(RepoName, Host)> for Prefixes {
    fn from_iter<I: IntoIterator<Item = (RepoName, Host)>>(prefixes: I) -> Prefixes {
        Prefixes(Arc::new(RwLock::new(prefixes.into_iter().collect())))
    }
}
