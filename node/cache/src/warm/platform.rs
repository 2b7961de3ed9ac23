//! Image platforms, and selection of an index's images by platform.

use std::fmt;

use serde::Deserialize;
use trow_api_admin::types::platform::Platform;
use trow_raft_types::Digest;

/// Marks the entries of an index that CRI-O and Podman prefer to others of the same platform.
pub(crate) const ZSTD_ANNOTATION: &str = "io.github.containers.compression.zstd";

/// The platforms for which images are pulled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Platforms {
    /// All platforms in an index.
    All,
    /// Only the listed platforms.
    Only(Vec<Platform>),
}

/// An entry of an index.
pub(crate) struct Child {
    pub(crate) digest: Digest,
    pub(crate) platform: Option<Platform>,
    /// Whether it has [`ZSTD_ANNOTATION`].
    pub(crate) is_zstd: bool,
}

impl Platforms {
    /// Returns the `children` that match these platforms, or the compatible one of a platform that has none. A child
    /// without a platform always matches.
    pub(super) fn select(&self, children: &[Child]) -> Vec<Digest> {
        let Platforms::Only(platforms) = self else { return children.iter().map(|it| it.digest).collect() };
        let listed = || children.iter().filter_map(|child| Some(child.platform.clone()?.normalized()));
        let wanted = platforms.iter().filter_map(|wanted| match wanted.clone().normalized() {
            wanted if listed().any(|platform| wanted.matches(&platform)) => Some(wanted),
            wanted => wanted.compatible(),
        });
        let wanted: Vec<Platform> = wanted.collect();
        let is_wanted = |child: &&Child| {
            let platform = child.platform.clone().map(Platform::normalized);
            platform.is_none_or(|platform| wanted.iter().any(|wanted| wanted.matches(&platform)))
        };
        children.iter().filter(is_wanted).map(|child| child.digest).collect()
    }
}

impl fmt::Display for Platforms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Platforms::All => f.write_str("any platform"),
            Platforms::Only(platforms) => {
                let names: Vec<String> = platforms.iter().map(ToString::to_string).collect();
                f.write_str(&names.join(" or "))
            }
        }
    }
}

/// Parses the entries of an index, or returns `None` if it is invalid.
pub(crate) fn children(index: &[u8]) -> Option<Vec<Child>> {
    #[derive(Deserialize)]
    struct Index {
        #[serde(default)]
        manifests: Vec<Entry>,
    }
    #[derive(Deserialize)]
    struct Entry {
        digest: String,
        #[serde(default)]
        platform: Option<Platform>,
        #[serde(default)]
        annotations: serde_json::Value,
    }
    let index: Index = serde_json::from_slice(index).ok()?;
    let child = |entry: Entry| {
        let is_zstd = entry.annotations[ZSTD_ANNOTATION] == "true";
        Some(Child { digest: entry.digest.parse().ok()?, platform: entry.platform, is_zstd })
    };
    index.manifests.into_iter().map(child).collect()
}
