//! How an administrator names a repository of this registry, or an image in it.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;
use trow_api_policy::retention::running::resolve;
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::{Digest, Reference, RepoName};

use crate::server::admin::error::AdminError;

/// `REPO`, `REPO:TAG` or `REPO@DIGEST`.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Target {
    /// The repository.
    pub repo: RepoName,
    /// None for all of it.
    pub reference: Option<Reference>,
}

impl Target {
    pub(super) fn of(repo: &RepoName, reference: Reference) -> Target {
        Target { repo: repo.clone(), reference: Some(reference) }
    }

    /// The manifests that it names now.
    pub(super) fn manifests(&self, view: &View) -> Result<Vec<Digest>, StateError> {
        match &self.reference {
            Some(reference) => Ok(resolve(view, &self.repo, reference)?.into_iter().collect()),
            None => Page::all(|from| view.manifests_of(&self.repo, from)).map(|found| Ok(found?.0)).collect(),
        }
    }

    /// The blobs that are linked in it, if it is a whole repository.
    pub(super) fn links(&self, view: &View) -> Result<Vec<Digest>, StateError> {
        match &self.reference {
            Some(_) => Ok(Vec::new()),
            None => Page::all(|from| view.links_of(&self.repo, from)).map(|found| Ok(found?.0)).collect(),
        }
    }

    pub(in crate::server::admin) fn unknown(&self) -> AdminError {
        AdminError::NotFound(format!(
            "{self} not found in this registry; the name must not include the registry host"
        ))
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Target, String> {
        let wrong =
            |why: &dyn fmt::Display| format!("expected REPO, REPO:TAG or REPO@DIGEST without a host: {why}");
        let (name, digest) = text.split_once('@').map_or((text, None), |(name, digest)| (name, Some(digest)));
        let (repo, tag) = name.split_once(':').map_or((name, None), |(repo, tag)| (repo, Some(tag)));
        let repo: RepoName = repo.parse().map_err(|why| wrong(&why))?;
        let tag = tag.map(str::parse).transpose().map_err(|why| wrong(&why))?.map(Reference::Tag);
        let digest = digest.map(str::parse).transpose().map_err(|why| wrong(&why))?.map(Reference::Digest);
        if repo.is_cached() {
            return Err(format!("{repo} is in the pull-through cache: see `trow cache`"));
        }
        Ok(Target { repo, reference: digest.or(tag) })
    }
}

impl TryFrom<String> for Target {
    type Error = String;

    fn try_from(text: String) -> Result<Target, String> {
        text.parse()
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.reference {
            None => write!(f, "{}", self.repo),
            Some(Reference::Tag(tag)) => write!(f, "{}:{tag}", self.repo),
            Some(Reference::Digest(digest)) => write!(f, "{}@{digest}", self.repo),
        }
    }
}
