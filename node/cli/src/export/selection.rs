//! The images selected for export, and the check that all of them were found.

use std::str::FromStr;

use trow_raft_types::{Reference, RepoName};

use crate::failure::Failure;
use crate::transfer::contents::Repositories;

/// `REPOSITORY`, `REPOSITORY:TAG` or `REPOSITORY@DIGEST`.
#[derive(Clone, Debug)]
pub struct Selector {
    /// The repository.
    pub repo: RepoName,
    /// The tag or digest. `None` selects all tags.
    pub reference: Option<Reference>,
}

impl FromStr for Selector {
    type Err = Box<dyn std::error::Error + Send + Sync>;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (repo, reference) = match (text.split_once('@'), text.split_once(':')) {
            (_, Some((_, rest))) if rest.contains('/') => {
                return Err("omit the host and pass it with --server".into());
            }
            (Some((name, _)), _) if name.contains(':') => {
                return Err("specify a tag or a digest, not both".into());
            }
            (Some((repo, digest)), _) => (repo, Some(Reference::Digest(digest.parse()?))),
            (None, Some((repo, tag))) => (repo, Some(Reference::Tag(tag.parse()?))),
            (None, None) => (text, None),
        };
        Ok(Selector { repo: repo.parse()?, reference })
    }
}

/// The images to export.
pub enum Selection {
    /// All tags of all repositories.
    All,
    /// The images that these selectors match.
    Named(Vec<Selector>),
}

impl Selection {
    /// Returns whether `repo`, or anything in it, is selected.
    pub fn includes(&self, repo: &RepoName) -> bool {
        match self {
            Selection::All => true,
            Selection::Named(names) => names.iter().any(|name| name.repo == *repo),
        }
    }

    /// Returns whether all tags of `repo` are selected.
    pub fn includes_all_tags(&self, repo: &RepoName) -> bool {
        match self {
            Selection::All => true,
            Selection::Named(names) => {
                names.iter().any(|name| name.repo == *repo && name.reference.is_none())
            }
        }
    }

    /// Rejects selectors that match nothing, and indexes with a missing child unless they were imported that way.
    /// `found` must have a key for each selected repository.
    pub fn check_complete(&self, found: &Repositories) -> Result<(), Failure> {
        let mut problems = match self {
            Selection::All => Vec::new(),
            Selection::Named(names) => names.iter().filter_map(|name| name.why_missing(found)).collect(),
        };
        for (repo, contents) in found {
            for (digest, index) in contents.manifests.iter().filter(|(_, index)| !index.is_sparse) {
                let missing =
                    index.children.iter().find(|child| !contents.manifests.contains_key(&child.digest));
                problems.extend(missing.map(|child| {
                    format!(
                        "the index {repo}@{digest} refers to the missing manifest {}: push the image again, delete \
                         it, or export only other images",
                        child.digest
                    )
                }));
            }
        }
        if problems.is_empty() { Ok(()) } else { Err(Failure::Failed(problems.join("\n"))) }
    }
}

impl Selector {
    fn why_missing(&self, found: &Repositories) -> Option<String> {
        let (repo, contents) = (&self.repo, &found[&self.repo]);
        let what = match &self.reference {
            None if contents.tags.is_empty() => format!("tag in {repo}"),
            Some(Reference::Tag(tag)) if !contents.tags.contains_key(tag) => format!("{repo}:{tag}"),
            Some(Reference::Digest(digest)) if !contents.manifests.contains_key(digest) => {
                format!("{repo}@{digest}")
            }
            _ => return None,
        };
        Some(format!(
            "the registry has no {what}: check --server and the name, which must not include a host"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_name_is_refused_with_the_reason() {
        for (name, reason) in [
            ("localhost:5000/app", "--server"),
            ("app:v1@sha256:00", "not both"),
            ("app@sha256:00", "hex digits"),
            ("app:", "a tag must have"),
            ("../app", "a repository name"),
        ] {
            assert!(name.parse::<Selector>().unwrap_err().to_string().contains(reason), "{name}");
        }
    }
}
