//! The JSON types of `POST /-/trow/v1/cache/warm`: the request, and the events in the response, one per line.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to warm the cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WarmRequest {
    /// Image references, as for `docker pull`.
    pub images: Vec<String>,
    /// Platforms, as `os/architecture` or `os/architecture/variant`. Defaults to the node's own platform.
    #[serde(default)]
    pub platforms: Vec<String>,
    /// Whether to pull the images for all platforms.
    #[serde(default)]
    pub all_platforms: bool,
    /// Whether to put the images on every node. They may then also be images that were pushed to this registry: a
    /// name without a registry host is looked up here before it is looked up on Docker Hub.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_nodes: bool,
}

/// A progress event from warming the cache.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", rename_all = "snake_case")]
#[allow(missing_docs, reason = "the fields are the nouns of the variant's sentence")]
pub enum WarmEvent {
    /// The image's manifests have been fetched. Reports the number of blobs and their total size in bytes.
    Found { image: String, digest: String, blobs: u64, bytes: u64 },
    /// The number of bytes of the image received so far.
    Progress { image: String, bytes: u64 },
    /// The image and all its blobs have been pulled.
    Done {
        image: String,
        digest: String,
        blobs: u64,
        bytes: u64,
        /// The reason why the image may be out of date.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stale: Option<String>,
    },
    /// The image could not be pulled.
    Failed { image: String, error: String },
}
