//! The response to `GET cache/check`: whether the workloads could start during an outage of the upstream registries.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::images::InUseTracking;
use crate::text::pluralize;

/// The upstream images in use that a new Kubernetes node could not pull during an outage.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CacheCheck {
    /// Whether the list of workloads is current, and the Kubernetes nodes could pull all of their upstream images.
    pub complete: bool,
    /// The state of the list of workloads. Unless it is `fresh`, no image was checked.
    pub running: InUseTracking,
    /// Why the check is inconclusive, if it is.
    pub unknown: Option<String>,
    /// The number of upstream images that were checked.
    pub checked: u64,
    /// The number of further images that `cache.check_ignore` excludes.
    pub ignored: u64,
    /// The number of checked images that Trow serves only after a login.
    pub need_login: u64,
    /// Whether some Trow nodes did not respond. They may have blobs that are reported as missing.
    pub has_unreachable_nodes: bool,
    /// The images that could not be pulled, sorted by name.
    pub images: Vec<IncompleteImage>,
}

/// An image in use that could not be pulled during an outage.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct IncompleteImage {
    /// The upstream name, with a tag or digest.
    pub image: String,
    /// What is wrong.
    pub problem: CacheProblem,
    /// A description of the problem.
    pub reason: String,
    /// The platforms that need the image and lack it.
    pub platforms: Vec<String>,
    /// Up to ten of the workloads that use it, each as its kind, namespace and name.
    pub workloads: Vec<String>,
}

/// Why an image could not be pulled during an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CacheProblem {
    /// The tag or digest is not cached.
    Missing,
    /// The manifest or some blobs of a platform are not cached.
    Incomplete,
    /// The image, or a part of it, was removed from the cache while it was in use.
    Purged,
    /// The upstream settings or a minimum release age deny pulls.
    Denied,
    /// The image is cached, but the Kubernetes nodes lack permission to pull it.
    Unauthorized,
    /// The image has none of the platforms.
    NoPlatform,
    /// A problem that a later version reports.
    #[serde(other)]
    Other,
}

impl CacheCheck {
    /// Returns the result in one sentence, without a full stop.
    pub fn summary(&self) -> String {
        let images = pluralize(self.checked, "upstream image");
        let ignored =
            if self.ignored > 0 { format!(" ({} more ignored)", self.ignored) } else { String::new() };
        match (self.images.len(), &self.unknown) {
            (0, Some(why)) => format!("it is unknown whether the images in use are cached: {why}"),
            (0, None) if self.checked == 0 => format!("no workload uses an upstream image{ignored}"),
            (0, None) => format!(
                "complete: {} of {images} in use can be pulled during an outage{ignored}",
                self.checked
            ),
            (count, _) => format!("{count} of {images} in use could not be pulled during an outage{ignored}"),
        }
    }
}
