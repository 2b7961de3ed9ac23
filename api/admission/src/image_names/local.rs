//! The local names of an upstream image.
//!
//! These are `f/<registry>/…` and every prefix that maps to the upstream registry, each combined with every
//! hostname of this registry. They all refer to the same content.

use trow_api_spec::repository_resolver::RepositoryResolver;
use trow_api_spec::{Host, ImageName};
use trow_raft_types::RepoName;

/// A name of an upstream image in this registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalName {
    pub(crate) name: ImageName,
    /// Number of leading segments that identify the upstream, including this registry's hostname.
    prefix_segments: usize,
}

impl LocalName {
    /// Returns whether `pattern` targets this specific upstream, as `trow.example.com/f/docker.io/**` does.
    /// `trow.example.com/**` and `trow.example.com/f/**` do not.
    pub(crate) fn is_targeted_by(&self, pattern: &str) -> bool {
        let segments: Vec<&str> = pattern.split('/').collect();
        let Some(first) = segments.get(..self.prefix_segments).filter(|first| first.len() < segments.len())
        else {
            return false;
        };
        !first.contains(&"**") && first.get(1).is_some_and(|root| !root.contains('*'))
    }
}

/// Returns the local names of the upstream image `image`, under each of `hosts`.
pub(super) fn names(resolver: &RepositoryResolver, hosts: &[Host], image: &ImageName) -> Vec<LocalName> {
    // Official images of docker.io can be named without `library/`.
    let whole = image.path.as_str();
    let short = whole.strip_prefix("library/").filter(|_| image.host.is_docker());
    let stored = image.host.stored_prefix();
    let roots =
        std::iter::once(stored.trim_end_matches('/').to_owned()).chain(resolver.prefixes_of(&image.host));
    let mut names = Vec::new();
    for root in roots {
        let below = 2 + root.matches('/').count();
        for path in std::iter::once(whole).chain(short) {
            // A name that is too long cannot be requested.
            let Ok(path) = format!("{root}/{path}").parse::<RepoName>() else { continue };
            let at = |host: &Host| ImageName { host: host.clone(), path: path.clone(), ..image.clone() };
            names.extend(hosts.iter().map(|host| LocalName { name: at(host), prefix_segments: below }));
        }
    }
    names
}
