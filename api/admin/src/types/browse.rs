//! The documents of `repos`, `images`, `image` and `search`. Times of day are RFC 3339.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::access::Verb;
use trow_raft_types::{Digest, RepoName, Tag};

/// The `type` of what a container runtime runs.
pub const IMAGE: &str = "image";

/// `GET repos`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReposDocument {
    /// One page.
    pub repos: Vec<RepoDocument>,
    /// How many there are on all pages.
    pub total: u64,
    /// The bytes of the blobs of all of them, each counted once; null until they are counted.
    pub bytes: Option<u64>,
    /// The bytes of their blobs that several repositories have.
    pub shared_bytes: Option<u64>,
    /// When the bytes were counted.
    pub counted_at: Option<String>,
    /// Since when no pull is missing for a restart of a node.
    pub pulls_since: Option<String>,
    /// The nodes whose pulls are missing.
    pub pulls_missing: Vec<String>,
    /// What to send as `after` for the next page; null with the last.
    pub next: Option<String>,
    /// Whether no quorum confirmed it.
    pub stale: bool,
}

/// A repository. Figures are null until they are counted.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RepoDocument {
    /// Its name.
    pub name: RepoName,
    /// How many tags it has, without those under which signatures are attached.
    pub tags: Option<u64>,
    /// How many manifests they name.
    pub images: Option<u64>,
    /// The tag that was set last.
    pub newest: Option<NewestDocument>,
    /// The bytes of the blobs that no other repository has, among those that the caller sees.
    pub bytes: Option<u64>,
    /// How many manifests were sent from it in the last 7 days.
    pub pulls_7d: u64,
    /// What the caller may do to it.
    pub may: Vec<Verb>,
}

/// The tag that was set last.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NewestDocument {
    /// Its name.
    pub tag: Tag,
    /// When.
    pub at: Option<String>,
    /// By whom.
    pub by: String,
}

/// `GET images`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImagesDocument {
    /// One page.
    pub images: Vec<ImageDocument>,
    /// How many there are on all pages.
    pub total: u64,
    /// How many of their tags match.
    pub tags: u64,
    /// The tag of the repository that was set last.
    pub newest: Option<NewestDocument>,
    /// What to send as `after` for the next page; null with the last.
    pub next: Option<String>,
    /// Whether no quorum confirmed it.
    pub stale: bool,
}

/// A manifest with its tags.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImageDocument {
    /// The manifest.
    pub digest: Digest,
    /// At most 100, those that match first.
    pub tags: Vec<Tag>,
    /// How many it has.
    pub tag_count: u64,
    /// [`IMAGE`], or the type of the artifact.
    #[serde(rename = "type")]
    pub kind: String,
    /// The manifest itself, or at most 64 of those that it lists.
    pub platforms: Vec<PlatformDocument>,
    /// How many there are.
    pub platform_count: u64,
    /// The keys of the policy that signed it; null while the policy has found no signature.
    pub signed_by: Option<Vec<String>>,
    /// When its tag was set, or the newest of them; without a tag, when it was pushed.
    pub pushed_at: Option<String>,
    /// By whom.
    pub by: String,
}

/// The image for one platform.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlatformDocument {
    /// Such as `linux/arm64`; null if it names none, or its configuration cannot be read now.
    pub platform: Option<String>,
    /// Its manifest.
    pub digest: Digest,
    /// Its configuration and layers together; null if the manifest is not here, or is an index.
    pub bytes: Option<u64>,
    /// Only in `GET image`.
    #[serde(flatten)]
    pub inside: Option<InsideDocument>,
}

/// What the image for one platform consists of.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct InsideDocument {
    /// The digest of its configuration, by which Docker and Podman know it.
    pub image_id: Option<Digest>,
    /// When it was built, by its own word.
    pub built_at: Option<String>,
    /// The bytes that the same platform of `compared_with` does not have.
    pub new_bytes: Option<u64>,
    /// At most 256, the lowest first.
    pub layers: Vec<LayerDocument>,
    /// How many it has.
    pub layer_count: u64,
}

/// A layer.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LayerDocument {
    /// The blob.
    pub digest: Digest,
    /// Its size.
    pub bytes: u64,
    /// The step of the build, or the name of the file; only for who may pull.
    pub made_by: Option<String>,
    /// How many of the repositories that the caller sees have it.
    pub repos: Option<u64>,
    /// Whether the same platform of `compared_with` lacks it.
    pub new: Option<bool>,
}

/// `GET image`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DetailDocument {
    /// As in a list.
    #[serde(flatten)]
    pub image: ImageDocument,
    /// Those of the manifest: at most 32, cut to 512 bytes; only for who may pull.
    pub annotations: BTreeMap<String, String>,
    /// Where the tag pointed before, or else the image that was tagged before this one.
    pub compared_with: Option<NamedDocument>,
    /// At most 10 indexes that list it.
    pub listed_by: Vec<NamedDocument>,
    /// What it is attached to.
    pub subject: Option<NamedDocument>,
    /// Signatures, SBOMs and the like; at most 50.
    pub attached: Vec<AttachedDocument>,
    /// Where the tag pointed before, the newest first.
    pub moves: Vec<MoveDocument>,
    /// The nodes that should have some of its blobs; only for callers with a name.
    pub nodes: Vec<HoldingDocument>,
    /// How many of its blobs and manifests the registry does not have.
    pub missing: u64,
    /// Which changes would be accepted from the caller.
    pub may: ChangesDocument,
    /// Whether no quorum confirmed it.
    pub stale: bool,
}

/// Another manifest of the same repository.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NamedDocument {
    /// The manifest.
    pub digest: Digest,
    /// At most 5 of its tags.
    pub tags: Vec<Tag>,
}

/// A manifest that says something about an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AttachedDocument {
    /// The manifest.
    pub digest: Digest,
    /// The type of the artifact.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its layers together.
    pub bytes: u64,
    /// Who pushed it.
    pub by: String,
    /// When.
    pub at: Option<String>,
}

/// An earlier place of a tag.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MoveDocument {
    /// The manifest, with the tags that it has now.
    #[serde(flatten)]
    pub place: NamedDocument,
    /// When the tag was put there.
    pub at: Option<String>,
    /// By whom.
    pub by: String,
    /// Whether the manifest is still in the repository.
    pub exists: bool,
}

/// A node that should have blobs of an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HoldingDocument {
    /// Its name.
    pub node: String,
    /// Whether it has all of them; null if it does not answer.
    pub complete: Option<bool>,
}

/// Which changes of an image would be accepted.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChangesDocument {
    /// Pointing the tag elsewhere.
    pub move_tag: bool,
    /// Deleting the tag.
    pub delete_tag: bool,
    /// Deleting the manifest with all its tags.
    pub delete_image: bool,
    /// Why somebody with the right to delete cannot do one of the two.
    pub why_not: Option<String>,
}

/// `GET image/pulls`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PullersDocument {
    /// How far back the trail could be read in time: 168, 24 or 1; 0 if not at all.
    pub hours: u64,
    /// How often the manifest was sent.
    pub count: u64,
    /// How often it was fetched by the tag in the name. Docker and containerd look a tag up and fetch by digest.
    pub by_tag: u64,
    /// The 50 who pulled it most.
    pub pullers: Vec<PullerDocument>,
    /// Why pulls may be missing.
    pub gaps: Vec<String>,
}

/// Somebody who pulled an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PullerDocument {
    /// The name.
    pub who: String,
    /// How often.
    pub count: u64,
    /// When last.
    pub last: String,
    /// From which address last; null if addresses are not recorded.
    pub from: Option<String>,
    /// From how many, counted up to 1000.
    pub addresses: u64,
}

/// `GET search`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SearchDocument {
    /// Repositories whose name has the text in it.
    pub repos: Vec<RepoName>,
    /// Tags that have it in them, as `repository:tag`.
    pub tags: Vec<String>,
    /// Digests that begin with it.
    pub digests: Vec<FoundDigest>,
    /// False if there may be more: a list has at most 50, and tags are searched for a second.
    pub complete: bool,
    /// Whether no quorum confirmed it.
    pub stale: bool,
}

/// A digest that was found.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FoundDigest {
    /// All of it.
    pub digest: Digest,
    /// What it is.
    pub kind: DigestKind,
    /// The repositories that have it.
    pub repos: Vec<RepoName>,
    /// For each of them in which there is one, an image that is or has it.
    pub images: Vec<String>,
}

/// What a digest stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DigestKind {
    /// A manifest or an index.
    Manifest,
    /// The configuration of an image.
    ImageId,
    /// Any other blob.
    Layer,
}
