//! Types for `repos`, `images`, `image` and `search`. Timestamps are RFC 3339.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::access::Verb;
use trow_raft_types::{Digest, RepoName, Tag};

use super::scan::ScanSummary;
use super::target::Target;
use crate::artifact::{self, AttachmentKind};

/// The `type` of a runnable container image.
pub const IMAGE: &str = "image";

/// The response to `GET repos`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RepositoryList {
    /// One page of repositories.
    pub repos: Vec<RepositorySummary>,
    /// The number of repositories on all pages.
    pub total: u64,
    /// The total size of their unique blobs in bytes. Null until counted.
    pub bytes: Option<u64>,
    /// The bytes of those blobs that several repositories share.
    pub shared_bytes: Option<u64>,
    /// The time when sizes were counted (RFC 3339).
    pub counted_at: Option<String>,
    /// The time since which no node restart has lost pull counts (RFC 3339).
    pub pulls_since: Option<String>,
    /// The nodes whose pull counts are missing.
    pub pulls_missing: Vec<String>,
    /// The `after` value for the next page. Null on the last page.
    pub next: Option<String>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// A repository. Statistics are null until counted.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RepositorySummary {
    /// The repository name.
    pub name: RepoName,
    /// The number of tags, excluding signature tags.
    pub tags: Option<u64>,
    /// The number of manifests that those tags point to.
    pub images: Option<u64>,
    /// The most recently set tag.
    pub newest: Option<NewestTag>,
    /// The bytes of blobs not shared with another repository that is visible to the caller.
    pub bytes: Option<u64>,
    /// The bytes of all its blobs, including shared ones.
    #[serde(default)]
    pub total_bytes: Option<u64>,
    /// The number of manifests served in the last 7 days.
    pub pulls_7d: u64,
    /// The approximate time of the last pull of any of its images. See `last_pulled_at` of an image.
    #[serde(default)]
    pub last_pulled_at: Option<String>,
    /// The type and description of the newest tag's image.
    #[serde(default)]
    pub artifact: Option<ArtifactSummary>,
    /// The caller's permissions on the repository.
    pub may: Vec<Verb>,
}

/// What an image or artifact is.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ArtifactSummary {
    /// `image` for a container image, otherwise the artifact type.
    #[serde(rename = "type")]
    pub kind: String,
    /// Up to 512 bytes of its description. Requires pull permission.
    pub description: Option<String>,
}

/// The most recently set tag of a repository.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NewestTag {
    /// The tag name.
    pub tag: Tag,
    /// The time when the tag was set (RFC 3339).
    pub at: Option<String>,
    /// The user who set the tag.
    pub by: String,
    /// Whether that user moved the tag back to one of its earlier images.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rolled_back: bool,
}

/// The response to `GET images`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImageList {
    /// One page of images.
    pub images: Vec<ImageSummary>,
    /// The number of images on all pages.
    pub total: u64,
    /// The number of matching tags on all pages.
    pub tags: u64,
    /// The most recently set tag in the repository.
    pub newest: Option<NewestTag>,
    /// The `after` value for the next page. Null on the last page.
    pub next: Option<String>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// A manifest with its tags.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImageSummary {
    /// The manifest digest.
    pub digest: Digest,
    /// Up to 100 tags, matching tags first.
    pub tags: Vec<Tag>,
    /// The total number of tags.
    pub tag_count: u64,
    /// `image` for a container image, otherwise the artifact type.
    #[serde(rename = "type")]
    pub kind: String,
    /// The manifest itself or, for an index, up to 64 child manifests.
    pub platforms: Vec<PlatformImage>,
    /// The total number of platforms.
    pub platform_count: u64,
    /// The image policy keys that signed the image. Null until the policy has found a signature.
    pub signed_by: Option<Vec<String>>,
    /// The time when the requested or newest tag was set, or when an untagged image was pushed (RFC 3339).
    pub pushed_at: Option<String>,
    /// The user who set the tag or pushed the image.
    pub by: String,
    /// The user who undeleted that tag. `pushed_at` and `by` then describe the first push of the image.
    #[serde(default)]
    pub restored_by: Option<String>,
    /// The first push of the image, if `by` moved the tag back to one of its earlier images.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_push: Option<FirstPush>,
    /// Up to 512 bytes of `org.opencontainers.image.description`, from an annotation or a label. Requires pull permission.
    #[serde(default)]
    pub description: Option<String>,
    /// The kinds of its attachments in this repository. None of them has been verified: see `signed_by`.
    #[serde(default)]
    pub attachments: Vec<AttachmentKind>,
    /// Whether it may have more attachments than the 50 that were examined.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_more_attachments: bool,
    /// The approximate time of the last pull of this digest from any repository (RFC 3339). Pulls are recorded about
    /// once a day, within a minute. Null if none is recorded.
    #[serde(default)]
    pub last_pulled_at: Option<String>,
    /// The results of its vulnerability scan. Absent if scanning is disabled, for an artifact, and without a login and
    /// pull permission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vulnerabilities: Option<ScanSummary>,
}

impl ImageSummary {
    /// Returns when and by whom the image was pushed, and who then undeleted its tag or rolled it back.
    pub fn origin(&self) -> (Option<&str>, &str, Option<&str>) {
        match &self.first_push {
            Some(first) => (first.at.as_deref(), &first.by, Some(&self.by)),
            None => (self.pushed_at.as_deref(), &self.by, self.restored_by.as_deref()),
        }
    }
}

/// The first push of an image to its repository.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FirstPush {
    /// The time (RFC 3339).
    pub at: Option<String>,
    /// The user.
    pub by: String,
}

/// The image for one platform.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlatformImage {
    /// The platform, such as `linux/arm64`. Null if none is declared or the config is currently unreadable.
    pub platform: Option<String>,
    /// The manifest digest.
    pub digest: Digest,
    /// The total size of the config and layers in bytes. Null if the manifest is missing or is an index.
    pub bytes: Option<u64>,
    /// Whether the cache has the manifest and all of its blobs. Only returned by `GET image`, for a cached image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cached: Option<bool>,
    /// Config and layer details. Only returned by `GET image`.
    #[serde(flatten)]
    pub inside: Option<PlatformDetails>,
}

/// The config and layers of the image for one platform.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlatformDetails {
    /// The config digest, which Docker and Podman use as the image ID.
    pub image_id: Option<Digest>,
    /// The build time that the config declares (RFC 3339).
    pub built_at: Option<String>,
    /// The bytes not present in the same platform of `compared_with`.
    pub new_bytes: Option<u64>,
    /// Up to 256 layers, base layer first.
    pub layers: Vec<ImageLayer>,
    /// The total number of layers.
    pub layer_count: u64,
    /// The labels and the runtime settings. Null without pull permission, or if the config is currently unreadable.
    #[serde(default)]
    pub config: Option<ImageConfig>,
}

/// The labels of an image and the defaults for its containers. Lists have up to 128 entries of up to 512 bytes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ImageConfig {
    /// The labels.
    pub labels: BTreeMap<String, String>,
    /// The entrypoint.
    pub entrypoint: Vec<String>,
    /// The command, or the default arguments of the entrypoint.
    pub cmd: Vec<String>,
    /// The environment variables, as `NAME=VALUE`.
    pub env: Vec<String>,
    /// The user. Null if none is set, which means root.
    pub user: Option<String>,
    /// The working directory.
    pub working_dir: Option<String>,
    /// The exposed ports, such as `8080/tcp`.
    pub ports: Vec<String>,
    /// Whether entries were omitted.
    pub truncated: bool,
}

/// An image layer.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImageLayer {
    /// The blob digest.
    pub digest: Digest,
    /// The size in bytes.
    pub bytes: u64,
    /// The build step or file name. Requires pull permission.
    pub made_by: Option<String>,
    /// The media type.
    #[serde(default)]
    pub media_type: Option<String>,
    /// Whether the layer has the annotation `org.opencontainers.image.title`, without which ORAS skips it.
    #[serde(default)]
    pub has_title: bool,
    /// The number of repositories visible to the caller that contain the layer.
    pub repos: Option<u64>,
    /// Whether the layer is absent from the same platform of `compared_with`.
    pub new: Option<bool>,
}

/// The response to `GET image`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImageDetails {
    /// The fields that `GET images` also returns.
    #[serde(flatten)]
    pub image: ImageSummary,
    /// Up to 32 manifest annotations, truncated to 512 bytes. Requires pull permission.
    pub annotations: BTreeMap<String, String>,
    /// The tag's previous target, or otherwise the image that was tagged before this one.
    pub compared_with: Option<ManifestRef>,
    /// Up to 10 indexes that reference the manifest.
    pub listed_by: Vec<ManifestRef>,
    /// The manifest that this one is attached to.
    pub subject: Option<ManifestRef>,
    /// Up to 50 attachments, such as signatures and SBOMs.
    pub attached: Vec<ImageAttachment>,
    /// The tag's previous targets, newest first.
    pub moves: Vec<PreviousTagTarget>,
    /// The nodes assigned to store any of the image's blobs. Empty for anonymous callers, and for a cached image.
    pub nodes: Vec<ImageReplicaStatus>,
    /// The number of the image's blobs and manifests that are missing from the registry. For a cached image, see
    /// `cached` in `platforms` instead.
    pub missing: u64,
    /// The changes that the caller may make.
    pub may: AllowedChanges,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// A reference to another manifest in the same repository.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ManifestRef {
    /// The manifest digest.
    pub digest: Digest,
    /// Up to 5 of the manifest's tags.
    pub tags: Vec<Tag>,
}

/// An artifact attached to an image, such as a signature or an SBOM.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImageAttachment {
    /// The manifest digest.
    pub digest: Digest,
    /// The artifact type.
    #[serde(rename = "type")]
    pub kind: String,
    /// What it claims to contain. Empty for an unknown artifact type.
    #[serde(default)]
    pub contains: Vec<AttachmentKind>,
    /// Up to 8 predicate types, if it contains attestations. Requires pull permission.
    #[serde(default)]
    pub predicate_types: Vec<String>,
    /// The platform that it describes, if it is one of the image's platforms.
    #[serde(default)]
    pub platform: Option<String>,
    /// The total size of the layers in bytes.
    pub bytes: u64,
    /// The user who pushed the artifact.
    pub by: String,
    /// The time of the push (RFC 3339).
    pub at: Option<String>,
}

impl ImageAttachment {
    /// Returns a label such as `SBOM, Provenance of linux/amd64`.
    pub fn label(&self) -> String {
        let kinds: Vec<&str> = self.contains.iter().map(|kind| kind.label()).collect();
        let what = match &kinds[..] {
            [] if self.kind == IMAGE => artifact::OTHER.to_owned(),
            [] => artifact::label(&self.kind).to_owned(),
            kinds => kinds.join(", "),
        };
        self.platform.as_ref().map_or(what.clone(), |platform| format!("{what} of {platform}"))
    }
}

/// A previous target of a tag.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PreviousTagTarget {
    /// The manifest, with its current tags.
    #[serde(flatten)]
    pub place: ManifestRef,
    /// The time when the tag was set to this manifest (RFC 3339).
    pub at: Option<String>,
    /// The user who set the tag.
    pub by: String,
    /// Whether the manifest is still in the repository.
    pub exists: bool,
}

/// The replication status of an image on one node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImageReplicaStatus {
    /// The node name.
    pub node: String,
    /// Whether the node stores all of the image's blobs that are assigned to it. Null if it did not respond.
    pub complete: Option<bool>,
}

/// The changes that the caller may make to an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AllowedChanges {
    /// Whether the caller may move the tag.
    pub move_tag: bool,
    /// Whether the caller may delete the tag.
    pub delete_tag: bool,
    /// Whether the caller may delete the manifest and all its tags.
    pub delete_image: bool,
    /// The reason that a deletion is blocked although the caller has delete permission.
    pub why_not: Option<String>,
}

/// The response to `GET image/name`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ResolvedName {
    /// The name without the registry host.
    #[serde(deserialize_with = "Target::deserialize_any")]
    pub name: Target,
}

/// The response to `GET image/pulls`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImagePulls {
    /// The hours of audit log covered: 168, 24 or 1, depending on how much was read in time. 0 if none was.
    pub hours: u64,
    /// The number of times that the manifest was served.
    pub count: u64,
    /// The number of those requests that used the given tag. Docker and containerd resolve a tag, then fetch
    /// by digest.
    pub by_tag: u64,
    /// The 50 users with the most pulls.
    pub pullers: Vec<ImagePuller>,
    /// The reasons that pulls may be missing.
    pub gaps: Vec<String>,
}

/// A user who pulled an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImagePuller {
    /// The user name.
    pub who: String,
    /// The number of pulls.
    pub count: u64,
    /// The time of the latest pull (RFC 3339).
    pub last: String,
    /// The client address of the latest pull. Null if addresses are not recorded.
    pub from: Option<String>,
    /// The number of distinct client addresses, capped at 1000.
    pub addresses: u64,
}

/// The response to `GET search`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SearchResults {
    /// Repositories whose name, or whose newest image's type or description, contains the search string.
    pub repos: Vec<RepoName>,
    /// The type and description of the newest image in each of `repos`.
    #[serde(default)]
    pub artifacts: BTreeMap<RepoName, ArtifactSummary>,
    /// Tags that contain the search string, as `repository:tag`.
    pub tags: Vec<String>,
    /// Digests that start with the search string.
    pub digests: Vec<DigestMatch>,
    /// False if there may be more results. Each list is limited to 50 entries, and the searches of tags and
    /// descriptions to one second each.
    pub complete: bool,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// A digest that matches a search.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DigestMatch {
    /// The full digest.
    pub digest: Digest,
    /// The kind of content that the digest identifies.
    pub kind: DigestKind,
    /// The repositories that contain the digest.
    pub repos: Vec<RepoName>,
    /// An image that has or references the digest, for each repository that contains one.
    pub images: Vec<String>,
}

/// The kind of content that a digest identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DigestKind {
    /// A manifest or an index.
    Manifest,
    /// An image config.
    ImageId,
    /// Any other blob.
    Layer,
}
