//! The pull-through cache.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Access, Empty, Json, JsonLines, endpoint};
use crate::types::cache::{CachePurgeResponse, CachedImageList, PinResponse, UpstreamList};
use crate::types::cache_check::CacheCheck;
use crate::types::warm;

/// Lists cached images.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListCachedImages {
    /// The sort order. The default is `name`.
    pub order: Option<CacheOrder>,
    /// The page size. The default is 100, and the maximum is 500.
    pub n: Option<usize>,
    /// List only the images of this upstream registry.
    pub host: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
}
endpoint!(ListCachedImages: GET "cache", Access::VIEW, Empty => Json<CachedImageList>);

/// Returns the bytes fetched and served for each upstream registry.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ListUpstreams {}
endpoint!(ListUpstreams: GET "cache/registries", Access::VIEW, Empty => Json<UpstreamList>);

/// Lists the upstream images in use that are missing or incomplete.
///
/// The leader compares its current list of Kubernetes workloads with the blobs on the nodes. Requires a quorum.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct CheckCache {}
endpoint!(CheckCache: GET "cache/check", Access::VIEW, Empty => Json<CacheCheck>);

/// Purges cached images.
///
/// Specify one of `image`, `host` and `all`.
/// Repeat the request with `after` while the response has `next`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PurgeCache {
    /// Purge this upstream image.
    pub image: Option<String>,
    /// Purge all images of this upstream registry.
    pub host: Option<String>,
    /// Purge all images.
    #[serde(default)]
    pub all: bool,
    /// The `next` value of the previous page.
    pub after: Option<String>,
}
endpoint!(PurgeCache: DELETE "cache", Access::ADMIN, Empty => Json<CachePurgeResponse>);

/// Pins an image, which protects it from eviction.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PinImage {
    /// An upstream image, such as `docker.io/library/nginx:1.29`.
    pub image: String,
}
endpoint!(PinImage: PUT "cache/pins", Access::ADMIN, Empty => Json<PinResponse>);

/// Unpins an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UnpinImage {
    /// An upstream image, such as `docker.io/library/nginx:1.29`.
    pub image: String,
}
endpoint!(UnpinImage: DELETE "cache/pins", Access::ADMIN, Empty => Json<PinResponse>);

/// Prefetches images, and streams the progress.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct WarmCache {}
endpoint!(WarmCache: POST "cache/warm", Access::ADMIN, Json<warm::WarmRequest> => JsonLines<warm::WarmEvent>);

/// The order of a list of cached images.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum CacheOrder {
    /// All manifests, by repository. Requires a quorum.
    #[default]
    Name,
    /// Most recently requested first, with child manifests folded into their index. Works without a quorum.
    Recent,
}
