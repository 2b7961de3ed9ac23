//! The JSON of `POST /-/trow/v1/cache/warm`: the request, and the events that it is answered with, a line each.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which images to pull.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// Names as for `docker pull`.
    pub images: Vec<String>,
    /// As `os/architecture` or `os/architecture/variant`; the node's own platform if there is none.
    #[serde(default)]
    pub platforms: Vec<String>,
    /// Whether to pull the images for all platforms.
    #[serde(default)]
    pub all_platforms: bool,
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", rename_all = "snake_case")]
#[allow(missing_docs, reason = "the fields are the nouns of the variant's sentence")]
pub enum Event {
    /// The manifests of an image are here. These are the number and total size of its blobs.
    Found { image: String, digest: String, blobs: u64, bytes: u64 },
    /// So many bytes of the image have arrived.
    Progress { image: String, bytes: u64 },
    /// The image is here with all its blobs.
    Done {
        image: String,
        digest: String,
        blobs: u64,
        bytes: u64,
        /// Why the image may be out of date.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stale: Option<String>,
    },
    /// The image could not be pulled.
    Failed { image: String, error: String },
}
