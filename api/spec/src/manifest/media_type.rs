//! The media types of manifests that can be pushed, and the shape that each has.

/// What shape a manifest has.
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

/// The supported type that `text` names, and its shape.
pub(super) fn known(text: &str) -> Option<(&'static str, Kind)> {
    KNOWN.iter().copied().find(|(name, _)| *name == text)
}

/// Whether a descriptor of this type may name a manifest; one without a type may.
pub(super) fn may_be_manifest(text: &str) -> bool {
    text.is_empty() || known(text).is_some()
}

/// Layers that a registry need not have.
pub(crate) fn is_nondistributable(text: &str) -> bool {
    text.starts_with("application/vnd.oci.image.layer.nondistributable.")
        || text == "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip"
}
