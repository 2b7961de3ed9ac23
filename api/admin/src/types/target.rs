//! The name of a repository or an image in this registry.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};
use trow_api_spec::UpstreamName;
use trow_raft_types::name::{CACHED_PREFIX, IMPORTED_PREFIX};
use trow_raft_types::{Reference, RepoKind, RepoName};

/// `REPO`, `REPO:TAG` or `REPO@DIGEST`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
pub struct Target {
    /// The repository.
    pub repo: RepoName,
    /// The tag or digest. `None` selects the whole repository.
    pub reference: Option<Reference>,
}

impl Target {
    /// Returns the name of one image.
    pub fn of(repo: &RepoName, reference: Reference) -> Target {
        Target { repo: repo.clone(), reference: Some(reference) }
    }

    /// Parses a name that may be in the pull-through cache, which only the requests that browse accept.
    pub fn parse_any(text: &str) -> Result<Target, String> {
        let wrong = |why: &dyn fmt::Display| format!("expected REPO, REPO:TAG or REPO@DIGEST: {why}");
        if let Some((host, _)) = text.split_once('/').filter(|(first, _)| first.contains(':')) {
            return Err(wrong(&format_args!("omit the host {host:?}")));
        }
        let (name, digest) = text.split_once('@').map_or((text, None), |(name, digest)| (name, Some(digest)));
        let (repo, tag) = name.split_once(':').map_or((name, None), |(repo, tag)| (repo, Some(tag)));
        let repo: RepoName = repo.parse().map_err(|why| wrong(&why))?;
        let tag = tag.map(str::parse).transpose().map_err(|why| wrong(&why))?.map(Reference::Tag);
        let digest = digest.map(str::parse).transpose().map_err(|why| wrong(&why))?.map(Reference::Digest);
        if repo.kind() == RepoKind::ScanResults {
            return Err(format!(
                "{repo} stores the results of vulnerability scans: see `trow scan` and `trow vulns`"
            ));
        }
        let repo = UpstreamName::from_stored(&repo)
            .filter(|_| repo.is_cached())
            .map_or(repo, |it| it.as_stored().clone());
        Ok(Target { repo, reference: digest.or(tag) })
    }

    /// Deserializes with [`Target::parse_any`].
    pub(crate) fn deserialize_any<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Target, D::Error> {
        Target::parse_any(&String::deserialize(deserializer)?).map_err(de::Error::custom)
    }

    /// Rejects a name in the pull-through cache.
    pub fn unless_cached(self) -> Result<Target, String> {
        match self.repo.as_str().strip_prefix(CACHED_PREFIX).filter(|_| self.repo.is_cached()) {
            None => Ok(self),
            Some(rest) => Err(format!(
                "{} is in the pull-through cache: see `trow cache`, or use {IMPORTED_PREFIX}{rest} for imported images",
                self.repo
            )),
        }
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Target, String> {
        Target::parse_any(text)?.unless_cached()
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

impl From<Target> for String {
    fn from(target: Target) -> String {
        target.to_string()
    }
}
