//! The `[scan]` section of the configuration.

use std::str::FromStr;

use trow_api_admin::types::platform::Platform;
use trow_api_spec::pattern::Pattern;
use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::{Prefixes, Repository};
use trow_raft_types::{Reference, RepoName};

use crate::names;
use crate::records::ScanResult;
use trow_api_oci::records::Record as _;

/// The settings for scanning. They must be the same on all nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// Whether scanning is enabled.
    pub enabled: bool,
    /// The repositories whose images are scanned without a request.
    pub repos: Vec<Pattern>,
    /// The platforms of an index that are scanned.
    pub platforms: Vec<Platform>,
    /// The vulnerability database.
    pub database: DatabaseName,
    /// The index of Java packages.
    pub java_database: DatabaseName,
    /// The maximum number of stored results. Only tests change it.
    pub results_max: u64,
}

impl Settings {
    /// Returns the databases under the names that the cache stores them by.
    pub fn databases(&self, prefixes: &Prefixes) -> Vec<(RepoName, Reference)> {
        let resolver = RepositoryResolver::new(&[], prefixes);
        let cached = |name: &DatabaseName| match resolver.resolve(&name.repo, &Namespace::Own) {
            Ok(Repository::Upstream(upstream)) => {
                Some((upstream.as_stored().clone(), name.reference.clone()))
            }
            _ => None,
        };
        [&self.database, &self.java_database].into_iter().filter_map(cached).collect()
    }
}

impl Default for Settings {
    fn default() -> Settings {
        let name = |text: &str| text.parse().expect("the default names are valid");
        Settings {
            enabled: false,
            repos: vec![Pattern::anything()],
            platforms: vec![Platform::current()],
            database: name("f/ghcr.io/aquasecurity/trivy-db:2"),
            java_database: name("f/ghcr.io/aquasecurity/trivy-java-db:1"),
            results_max: ScanResult::KIND.limit,
        }
    }
}

/// The name of a database in this registry.
#[derive(Clone, Debug, PartialEq)]
pub struct DatabaseName {
    pub(crate) repo: RepoName,
    pub(crate) reference: Reference,
}

impl FromStr for DatabaseName {
    type Err = String;

    fn from_str(text: &str) -> Result<DatabaseName, String> {
        let expected = "expected a name in this registry, such as f/ghcr.io/aquasecurity/trivy-db:2";
        match names::split(text) {
            Ok((repo, Some(reference))) => Ok(DatabaseName { repo, reference }),
            Ok((_, None)) => Err(format!("{expected}: add the tag")),
            Err(why) => Err(format!("{expected}: {why}")),
        }
    }
}
