//! Decides which repository an entry is imported into.
//!
//! An image with an upstream name is stored in `f/imported_from/<host>/<repository>`, and served by that name.

use std::collections::BTreeSet;

use clap::Args;
use trow_api_spec::{Host, UpstreamImage, UpstreamName};
use trow_layout::Entry;
use trow_raft_types::{RepoName, Tag};

use crate::client::registry::Login;
use crate::failure::Failure;

/// The flags that say what is imported, and under which names.
#[derive(Clone, Debug, Default, Args)]
pub struct Naming {
    /// Import only this repository and its signatures (repeatable)
    #[arg(long, value_name = "REPOSITORY")]
    pub(super) only: Vec<RepoName>,
    /// Destination repository [default: the names in the source]
    #[arg(long, value_name = "REPOSITORY")]
    pub(super) into: Option<RepoName>,
    /// Tag for the image, if the source has only one [default: the tags in the source]
    #[arg(long, requires = "into")]
    pub(super) tag: Option<Tag>,
    /// Import under upstream names, such as docker.io/library/nginx, for pulls through the mirror (administrators only)
    #[arg(long)]
    pub(super) upstream: bool,
    /// The hosts in the source that are this registry's own.
    #[arg(skip)]
    pub(super) own_hosts: BTreeSet<Host>,
}

impl Naming {
    /// Returns the flags with upstream names replaced by the repositories that store them.
    pub async fn resolve(&self, login: &Login, entries: &[Entry]) -> Result<Naming, Failure> {
        let mut own_hosts = BTreeSet::new();
        if self.upstream {
            let registry = login.connect().await?;
            let hosts: BTreeSet<Host> =
                entries.iter().filter_map(|entry| entry.host()?.parse().ok()).collect();
            for host in hosts {
                own_hosts.extend(registry.is_own_host(&host).await?.then_some(host));
            }
        }
        let resolve = |repo: &RepoName| match repo.as_str().parse::<UpstreamImage>() {
            Ok(image) if own_hosts.contains(image.name.host()) => Ok(image.name.repo().clone()),
            Ok(image) if self.upstream && !is_upstream_name(repo) => imported(&image.name),
            _ => stored(repo),
        };
        let only = self.only.iter().map(resolve).collect::<Result<_, _>>()?;
        let into = self.into.as_ref().map(resolve).transpose()?;
        Ok(Naming { only, into, own_hosts, ..self.clone() })
    }

    /// Returns the repository for an entry that the source names `repo`.
    pub fn destination(&self, repo: &RepoName, entry: &Entry) -> Result<RepoName, Failure> {
        let Some(host) = entry.host().filter(|_| self.upstream && !is_upstream_name(repo)) else {
            return stored(repo);
        };
        let host: Host =
            host.parse().map_err(|why| Failure::Failed(format!("the image host {host:?}: {why}")))?;
        if self.own_hosts.contains(&host) {
            return Ok(repo.clone());
        }
        imported(&UpstreamName::new(host, repo).ok_or_else(|| too_long(repo))?)
    }

    /// Returns whether `repo` is in the plan only because it stores attachments of a selected repository.
    pub fn is_implied(&self, repo: &RepoName) -> bool {
        self.into.is_none() && !self.only.is_empty() && !self.only.contains(repo)
    }
}

fn is_upstream_name(repo: &RepoName) -> bool {
    repo.is_cached() || repo.is_imported()
}

/// Maps `f/<host>/<repository>` to the repository for its imported images. Other names are unchanged.
fn stored(repo: &RepoName) -> Result<RepoName, Failure> {
    UpstreamName::from_stored(repo).map_or_else(|| Ok(repo.clone()), |name| imported(&name))
}

fn imported(name: &UpstreamName) -> Result<RepoName, Failure> {
    name.imported().ok_or_else(|| too_long(name.repo()))
}

fn too_long(repo: &RepoName) -> Failure {
    Failure::Usage(format!("{repo} is too long to import under its upstream name: leave it out with --only"))
}
