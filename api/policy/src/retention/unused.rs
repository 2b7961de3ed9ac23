//! Finds the manifests that count towards a quota although no tag or index uses them.
//!
//! Deleting a multi-platform image by digest deletes only its index. Its platforms remain, and most clients cannot list
//! them. They are never deleted automatically, because clients may pull them by digest.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::{Digest, RepoName};

/// The number of manifests that one search reads.
const READ_MAX: usize = 2_000;
/// The number of manifests that are named. Clients print the message that contains them.
const NAMED_MAX: usize = 8;
/// Platform names are not read from larger indexes.
const INDEX_MAX: usize = 64 << 10;

/// Some of the manifests that no tag or index uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnusedManifests {
    /// Up to 8 manifests, starting with the platforms of recently deleted images.
    pub named: Vec<UnusedManifest>,
    /// Whether there may be others.
    pub more: bool,
}

/// A manifest that no tag or index uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnusedManifest {
    /// `REPO@DIGEST`.
    pub image: String,
    /// The platform, if a recently deleted index declared one.
    pub platform: Option<String>,
}

impl UnusedManifests {
    /// Searches `repos` in order.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn find(view: &View, repos: &[RepoName]) -> Result<UnusedManifests, StateError> {
        let (mut found, mut budget) = (UnusedManifests::default(), READ_MAX);
        'deleted: for repo in repos {
            for (digest, _) in view.deleted_in(repo)? {
                if budget == 0 || found.more {
                    break 'deleted;
                }
                budget -= 1;
                let Some(index) = view.deleted(repo, &digest)? else { continue };
                let children = &index.manifest.children[..index.manifest.children.len().min(budget)];
                budget -= children.len();
                found.add_children(view, repo, children, &index.body)?;
            }
        }
        let mut budget = READ_MAX;
        for repo in repos {
            for row in Page::all(|from| view.manifests_of(repo, from)) {
                if budget == 0 || found.more {
                    return Ok(UnusedManifests { more: true, ..found });
                }
                budget -= 1;
                found.add(view, repo, row?.0, None)?;
            }
        }
        Ok(found)
    }

    /// Returns the children of the deleted index `digest` that are now unused.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn left_by(view: &View, repo: &RepoName, digest: &Digest) -> Result<UnusedManifests, StateError> {
        let mut found = UnusedManifests::default();
        if let Some(index) = view.deleted(repo, digest)? {
            found.add_children(view, repo, &index.manifest.children, &index.body)?;
        }
        Ok(found)
    }

    fn add_children(
        &mut self,
        view: &View,
        repo: &RepoName,
        children: &[Digest],
        index: &[u8],
    ) -> Result<(), StateError> {
        let mut platforms = if children.is_empty() || self.more { BTreeMap::new() } else { platforms(index) };
        children.iter().try_for_each(|child| self.add(view, repo, *child, platforms.remove(child)))
    }

    /// Adds the manifest if it is unused. An attachment is used by its subject, which may be in another repository.
    fn add(
        &mut self,
        view: &View,
        repo: &RepoName,
        digest: Digest,
        platform: Option<String>,
    ) -> Result<(), StateError> {
        let image = format!("{repo}@{digest}");
        let is_unused = !self.more
            && view.tag_count(repo, &digest)? == 0
            && view.manifest(repo, &digest)?.is_some_and(|row| row.subject.is_none())
            && view.parents(repo, &digest)?.is_empty()
            && self.named.iter().all(|other| other.image != image);
        match is_unused {
            true if self.named.len() < NAMED_MAX => self.named.push(UnusedManifest { image, platform }),
            true => self.more = true,
            false => {}
        }
        Ok(())
    }

    /// Returns the command that deletes the named manifests.
    pub fn command(&self) -> String {
        self.named.iter().fold("trow delete".to_owned(), |command, one| format!("{command} {}", one.image))
    }

    /// Describes the manifests without the command. Returns `None` if there are none.
    pub fn summary(&self) -> Option<String> {
        let platforms: Vec<&str> = self.named.iter().filter_map(|one| one.platform.as_deref()).collect();
        let others = match self.named.len() - platforms.len() {
            0 => None,
            1 => Some("1 untagged manifest".to_owned()),
            count => Some(format!("{count} untagged manifests")),
        };
        let noun = if platforms.len() == 1 { "platform" } else { "platforms" };
        let platforms = (!platforms.is_empty())
            .then(|| format!("the {noun} {} of a deleted image", platforms.join(", ")));
        let all: Vec<String> = platforms.into_iter().chain(others).collect();
        let more = if self.more { " (see `trow ls REPO --untagged` for any others)" } else { "" };
        (!all.is_empty()).then(|| format!("no tag or index uses {}{more}", all.join(" and ")))
    }

    /// Describes the manifests and how to delete them. Returns `None` if there are none.
    pub fn advice(&self) -> Option<String> {
        Some(format!(
            "{}: unless they are pulled by digest, free their space with `{}`",
            self.summary()?,
            self.command()
        ))
    }
}

/// Returns the platforms that an index declares. Names that could be mistaken for other text are omitted.
fn platforms(index: &[u8]) -> BTreeMap<Digest, String> {
    let index: Value =
        (index.len() <= INDEX_MAX).then(|| serde_json::from_slice(index).ok()).flatten().unwrap_or_default();
    let platform = |child: &Value| {
        let parts: Vec<&str> = ["os", "architecture", "variant"]
            .iter()
            .filter_map(|key| child["platform"][key].as_str())
            .collect();
        let is_plain = |part: &&str| {
            (1..=16).contains(&part.len())
                && *part != "unknown"
                && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'.')
        };
        let digest = child["digest"].as_str()?.parse().ok()?;
        (!parts.is_empty() && parts.iter().all(is_plain)).then(|| (digest, parts.join("/")))
    };
    index["manifests"].as_array().into_iter().flatten().filter_map(platform).collect()
}
