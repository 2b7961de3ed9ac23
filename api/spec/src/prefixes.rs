//! Repository name prefixes that map to upstream registries. They can be changed at runtime.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use trow_raft_types::RepoName;

use crate::upstream_name::Host;

/// The configured prefixes and their registries. Cheap to clone; clones share the same map.
#[derive(Clone, Debug, Default)]
pub struct Prefixes(Arc<RwLock<BTreeMap<RepoName, Host>>>);

impl Prefixes {
    /// Replaces all prefixes.
    pub fn replace(&self, prefixes: BTreeMap<RepoName, Host>) {
        *self.0.write() = prefixes;
    }

    /// Returns the registry that `text` maps to, if it is a prefix. `text` does not have to be a valid name.
    pub fn get(&self, text: &str) -> Option<Host> {
        self.0.read().get(text).cloned()
    }

    /// Returns the prefixes that map to `host`.
    pub(crate) fn for_host(&self, host: &Host) -> Vec<RepoName> {
        let prefixes = self.0.read();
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
