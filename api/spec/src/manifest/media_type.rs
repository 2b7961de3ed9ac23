//! The manifest media types that can be pushed, and the structure of each.

/// The structure of a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A config and layers.
    Image,
    /// A list of manifests.
    Index,
    /// A list of blobs: the artifact manifest of image-spec 1.1's release candidates.
    Artifact,
}

const KNOWN: [(&str, Kind); 5] = [
    ("application/vnd.oci.image.manifest.v1+json", Kind::Image),
    (INDEX, Kind::Index),
    ("application/vnd.docker.distribution.manifest.v2+json", Kind::Image),
    ("application/vnd.docker.distribution.manifest.list.v2+json", Kind::Index),
    ("application/vnd.oci.artifact.manifest.v1+json", Kind::Artifact),
];

/// The OCI image index, also the type of a list of referrers.
pub const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// Looks up a supported media type and its kind.
pub(super) fn known(text: &str) -> Option<(&'static str, Kind)> {
    KNOWN.iter().copied().find(|(name, _)| *name == text)
}

/// Returns whether a descriptor of this media type may reference a manifest. True for an empty type.
pub fn may_be_manifest(text: &str) -> bool {
    text.is_empty() || known(text).is_some()
}

/// Returns whether this is the media type of a non-distributable layer, which a registry need not store.
pub(crate) fn is_nondistributable(text: &str) -> bool {
    text.starts_with("application/vnd.oci.image.layer.nondistributable.")
        || text == "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip"
}
