//! Signatures, attestations, SBOMs and other artifacts that are attached to a manifest.
//!
//! | Form | Written by |
//! |---|---|
//! | a manifest with a `subject` | cosign 3, oras, notation |
//! | the tag `[PREFIX]sha256-HEX.sig`, `.att` or `.sbom` | cosign 2, and cosign 3 in its older format; the prefix is `--attachment-tag-prefix` |
//! | the tag `sha256-HEX`, an index of referrers | clients that follow the distribution-spec's "Referrers Tag Schema" |
//!
//! With `COSIGN_REPOSITORY`, cosign writes these forms to another repository than the image's.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::{Algorithm, Digest, Reference, RepoName, Tag};

/// The suffixes of cosign's tags for signatures, attestations and SBOMs.
const COSIGN_SUFFIXES: [&str; 3] = ["sig", "att", "sbom"];
/// Media type prefixes of the layers in those attachments, from cosign's `pkg/types`.
const COSIGN_LAYERS: [&str; 5] = [
    "application/vnd.dev.cosign.simplesigning.",
    "application/vnd.dsse.envelope.",
    "application/vnd.cyclonedx",
    "application/vnd.syft",
    "text/spdx",
];
/// Artifact type prefixes of the referrers that cosign writes.
const COSIGN_ARTIFACTS: [&str; 2] = ["application/vnd.dev.cosign.", "application/vnd.dev.sigstore."];
/// The referrers tag schema truncates a digest to 64 hex digits.
const SUBJECT_BYTES: usize = 32;
/// The length of `sha256-HEX` and of `sha512-HEX`.
const SUBJECT_LEN: usize = "sha256-".len() + 2 * SUBJECT_BYTES;

/// The manifest that an attachment refers to, identified by its digest truncated to fit in a tag. Its string
/// form is the referrers tag.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Subject {
    algorithm: Algorithm,
    bytes: Vec<u8>,
}

/// The error for a string that is not a referrers tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a subject must be sha256- or sha512- followed by 64 hex digits")]
pub struct InvalidSubject;

/// An attachment that may belong to an image in another repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detached {
    /// The attachment's repository.
    pub repository: RepoName,
    /// The attachment's tag, unless it is attached by its `subject` field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag: Option<Tag>,
    /// The digest of the attachment's manifest.
    pub digest: Digest,
    /// The manifest that it is attached to.
    pub subject: Subject,
    /// Whether the attachment's own repository also has the subject, or can undelete it. If so, the attachment
    /// belongs to that copy of the subject, and is not exported or restored with any other copy.
    #[serde(default)]
    pub shared: bool,
}

impl Subject {
    /// Returns the subject that identifies the manifest `digest`.
    pub fn of(digest: &Digest) -> Subject {
        Subject { algorithm: digest.algorithm(), bytes: digest.as_bytes()[..SUBJECT_BYTES].to_vec() }
    }

    /// Parses the subject from a tag's name, regardless of the tag's target.
    pub fn from_tag_name(tag: &Tag) -> Option<Subject> {
        let text = tag.as_str();
        let prefixed = || {
            let (stem, _) = text.rsplit_once('.').filter(|(_, suffix)| COSIGN_SUFFIXES.contains(suffix))?;
            stem.get(stem.len().checked_sub(SUBJECT_LEN)?..)?.parse().ok()
        };
        // Other tools follow cosign's convention with their own suffixes.
        text.split('.').next()?.parse().ok().or_else(prefixed)
    }

    /// Returns the subject to which `tag` attaches `target`. An image tagged with its own digest, as oc-mirror
    /// does, is not an attachment.
    pub fn of_tag(tag: &Tag, target: &Digest) -> Option<Subject> {
        Subject::from_tag_name(tag).filter(|subject| !subject.matches(target))
    }

    /// Returns the digest, unless it was truncated.
    pub fn digest(&self) -> Option<Digest> {
        Digest::new(self.algorithm, &self.bytes).ok()
    }

    /// Returns whether this subject identifies the manifest `digest`.
    pub fn matches(&self, digest: &Digest) -> bool {
        digest.algorithm() == self.algorithm && digest.as_bytes().starts_with(&self.bytes)
    }

    /// Returns whether any repository has the manifest.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn exists(&self, view: &View) -> Result<bool, StateError> {
        self.is_stored(view, |_| true)
    }

    /// Returns whether `repo` has the manifest.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn is_in(&self, view: &View, repo: &RepoName) -> Result<bool, StateError> {
        self.is_stored(view, |name| name == repo.as_str())
    }

    /// Returns whether a repository other than `repo` has the manifest.
    pub(super) fn is_outside(&self, view: &View, repo: &RepoName) -> Result<bool, StateError> {
        self.is_stored(view, |name| name != repo.as_str())
    }

    fn is_stored(&self, view: &View, is_wanted: impl Fn(&str) -> bool) -> Result<bool, StateError> {
        let mut found = false;
        view.manifests_with_prefix(&self.bytes, &mut |digest, repo| {
            found = self.matches(&digest) && is_wanted(repo);
            Ok(!found)
        })?;
        Ok(found)
    }
}

impl Detached {
    /// Returns the tag or digest by which the attachment is pulled.
    pub fn reference(&self) -> Reference {
        self.tag.clone().map_or(Reference::Digest(self.digest), Reference::Tag)
    }
}

/// Returns the default tags that cosign uses for a manifest's attachments.
pub fn cosign_tags(digest: &Digest) -> impl Iterator<Item = Tag> + use<> {
    let subject = Subject::of(digest);
    COSIGN_SUFFIXES.iter().filter_map(move |suffix| format!("{subject}.{suffix}").parse().ok())
}

/// Returns whether all layers of a manifest are cosign signatures, attestations or SBOMs. Such a manifest has an
/// image config and no `subject`, so only its layers distinguish it from an image once its tag has moved.
pub fn has_only_cosign_layers(manifest: &[u8]) -> bool {
    let manifest: serde_json::Value = serde_json::from_slice(manifest).unwrap_or_default();
    let is_cosign = |layer: &serde_json::Value| {
        layer["mediaType"]
            .as_str()
            .is_some_and(|kind| COSIGN_LAYERS.iter().any(|known| kind.starts_with(known)))
    };
    manifest["layers"].as_array().is_some_and(|layers| !layers.is_empty() && layers.iter().all(is_cosign))
}

/// Returns whether a referrer in the same repository as its subject may be intended for a copy of the subject in
/// another repository. Only cosign writes attachments to a repository other than the image's.
fn may_be_shared(artifact_type: Option<&str>) -> bool {
    artifact_type.is_some_and(|kind| COSIGN_ARTIFACTS.iter().any(|known| kind.starts_with(known)))
}

/// Returns the attachments in `repo` whose subject is not in `repo`, or that may be shared with a copy of their
/// subject in another repository for which `is_visible` is true. The result is sorted by reference. Scans the
/// whole repository.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn detached(
    view: &View,
    repo: &RepoName,
    is_visible: impl Fn(&RepoName) -> bool,
) -> Result<Vec<Detached>, StateError> {
    let is_other = |name: &str| name != repo.as_str() && name.parse().is_ok_and(|name| is_visible(&name));
    let deleted: BTreeSet<_> = view.deleted_in(repo)?.iter().map(|(digest, _)| Subject::of(digest)).collect();
    let mut found = Vec::new();
    let mut note = |tag, digest, subject: Option<Subject>, is_shareable: bool| -> Result<(), StateError> {
        let Some(subject) = subject else { return Ok(()) };
        let shared = deleted.contains(&subject) || subject.is_in(view, repo)?;
        if !shared || (is_shareable && subject.is_stored(view, is_other)?) {
            found.push(Detached { repository: repo.clone(), tag, digest, subject, shared });
        }
        Ok(())
    };
    for manifest in Page::all(|from| view.manifests_of(repo, from)) {
        let (digest, row) = manifest?;
        note(
            None,
            digest,
            row.subject.as_ref().map(Subject::of),
            may_be_shared(row.artifact_type.as_deref()),
        )?;
    }
    for tag in Page::all(|from| view.tag_rows(repo, from)) {
        let (tag, row) = tag?;
        let subject = Subject::of_tag(&tag, &row.digest);
        note(Some(tag), row.digest, subject, true)?;
    }
    found.sort_by_cached_key(Detached::reference);
    Ok(found)
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-", self.algorithm.as_str())?;
        self.bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for Subject {
    type Err = InvalidSubject;

    fn from_str(text: &str) -> Result<Subject, InvalidSubject> {
        let (algorithm, hex) = match text.split_once('-') {
            Some(("sha256", hex)) => (Algorithm::Sha256, hex),
            Some(("sha512", hex)) => (Algorithm::Sha512, hex),
            _ => return Err(InvalidSubject),
        };
        // The truncated digest has the length of SHA-256.
        let digits: Digest = format!("sha256:{hex}").parse().map_err(|_| InvalidSubject)?;
        Ok(Subject { algorithm, bytes: digits.as_bytes().to_vec() })
    }
}

impl TryFrom<String> for Subject {
    type Error = InvalidSubject;

    fn try_from(text: String) -> Result<Subject, InvalidSubject> {
        text.parse()
    }
}

impl From<Subject> for String {
    fn from(subject: Subject) -> String {
        subject.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_attachment_tag_names_its_subject() {
        let target = Digest::sha256(b"signature");
        for image in [Digest::sha256(b"image"), Digest::of(Algorithm::Sha512, b"image")] {
            let stem = format!("{}-{}", image.algorithm().as_str(), &image.hex()[..64]);
            let subject = |tag: &str| Subject::of_tag(&tag.replace('@', &stem).parse().unwrap(), &target);
            for tag in ["@", "@.sig", "@.att", "@.sbom", "@.other", "team-@.sig", "v1.2@.att"] {
                assert!(subject(tag).is_some_and(|subject| subject.matches(&image)), "{tag}");
            }
            for tag in ["v1", "v1.sig", "sha256-abc.sig", "@-amd64", "@0", "app-@"] {
                assert_eq!(subject(tag), None, "{tag}");
            }
            assert_eq!(Subject::of_tag(&stem.parse().unwrap(), &image), None, "its own digest");
            assert_eq!(Subject::of(&image).to_string(), stem);
        }
    }
}
