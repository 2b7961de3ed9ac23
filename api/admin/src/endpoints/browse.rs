//! Lists of repositories and images.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::access::{ClusterPermission, Permissions, Verb};
use trow_raft_types::RepoName;

use crate::endpoint::{Access, Empty, Json, endpoint};
use crate::types::browse::{
    ImageDetails, ImageList, ImagePulls, RepositoryList, ResolvedName, SearchResults,
};
use crate::types::contents::ArtifactContents;
use crate::types::target::Target;

/// Lists repositories with statistics.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListRepositories {
    /// A repository name. `*` matches any text.
    #[serde(rename = "match")]
    pub pattern: Option<String>,
    /// The sort order. The default is `pushed`.
    pub order: Option<RepositoryOrder>,
    /// The page size. The default is 50, and the maximum is 500.
    pub n: Option<usize>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
}
endpoint!(ListRepositories: GET "repos", Access::PerRepository, Empty => Json<RepositoryList>);

/// Lists the images of a repository with their tags.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListImages {
    /// The repository. A cached one is named `f/<host>/<repository>`.
    #[serde(deserialize_with = "Target::deserialize_any")]
    pub repo: Target,
    /// A tag. `*` matches any text.
    pub tag: Option<String>,
    /// The page size. The default is 50, and the maximum is 500.
    pub n: Option<usize>,
    /// The sort order. The default is `newest`.
    pub order: Option<ImageOrder>,
    /// List unreferenced manifests instead. Requires push or delete permission.
    #[serde(default)]
    pub untagged: bool,
    /// The `next` value of the previous page.
    pub after: Option<String>,
}
endpoint!(ListImages: GET "images", Access::PerRepository, Empty => Json<ImageList>);

/// Returns the details of an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetImage {
    /// `REPO:TAG` or `REPO@DIGEST`, without the registry host.
    #[serde(deserialize_with = "Target::deserialize_any")]
    pub name: Target,
}
endpoint!(GetImage: GET "image", Access::PerRepository, Empty => Json<ImageDetails>);

/// Returns the contents of a Helm chart, a model or an SBOM.
///
/// Requires pull permission. Files over 16 MiB and configs over 1 MiB are not read.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetContents {
    /// `REPO:TAG` or `REPO@DIGEST`, without the registry host.
    #[serde(deserialize_with = "Target::deserialize_any")]
    pub name: Target,
    /// List only the packages whose name contains this text.
    pub package: Option<String>,
}
endpoint!(GetContents: GET "image/contents", Access::PerRepository, Empty => Json<ArtifactContents>);

/// Removes this registry's host from an image name.
///
/// The first segment counts as a host if it is `host` or one of `server.hostnames`, unless a repository has the full
/// name. For `host`, only the repositories that the caller can see are considered.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResolveName {
    /// `REPO`, `REPO:TAG` or `REPO@DIGEST`, with or without the registry host.
    pub name: String,
    /// The host under which the client reaches this registry, with the port if it is not the default.
    pub host: Option<String>,
    /// Also accept the names of cached repositories, with or without `f/`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cached: bool,
}
endpoint!(ResolveName: GET "image/name", Access::PerRepository, Empty => Json<ResolvedName>);

/// Lists the clients that pulled an image.
///
/// The field `by_tag` excludes Docker and containerd, which resolve the tag and then pull by digest.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetImagePulls {
    /// `REPO:TAG` or `REPO@DIGEST`, without the registry host.
    #[serde(deserialize_with = "Target::deserialize_any")]
    pub name: Target,
}
endpoint!(GetImagePulls: GET "image/pulls", Access::AUDIT, Empty => Json<ImagePulls>);

/// Returns up to 50 each of matching repositories, tags and digests, including the cached ones that the caller may pull.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Search {
    /// Part of a repository name, a tag, a description or an artifact type, or a digest.
    pub q: String,
}
endpoint!(Search: GET "search", Access::PerRepository, Empty => Json<SearchResults>);

/// The order of a list of repositories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum RepositoryOrder {
    /// Most recently pushed first.
    #[default]
    Pushed,
    /// By name.
    Name,
    /// Largest first, excluding shared blobs.
    Size,
    /// Largest first, including shared blobs.
    #[serde(rename = "total_size")]
    TotalSize,
    /// Most tags first.
    Tags,
    /// Most pulls first.
    Pulls,
    /// Most recently pulled first.
    Pulled,
}

/// The order of a list of images.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum ImageOrder {
    /// Most recently pushed first.
    #[default]
    Newest,
    /// By tag.
    Name,
}

/// Returns whether the caller may see the digests of untagged images. `/v2` does not list them, so removing
/// a tag hides an accidental push from pull-only users.
pub fn sees_untagged(permissions: &Permissions, repo: &RepoName) -> bool {
    let may_change = [Verb::Create, Verb::Delete].into_iter().any(|verb| permissions.may(verb, repo));
    may_change || permissions.decide_cluster(ClusterPermission::View).is_some()
}
