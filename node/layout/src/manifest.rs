//! Parses a manifest's references, using the same rules as a push.

use bytes::Bytes;
use trow_api_spec::manifest::kind;
use trow_api_spec::manifest::parse::{ParsedManifest, parse};
use trow_raft_types::Digest;

/// The digest and size of a file in a layout, which may be a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct Blob {
    /// The file's digest.
    pub digest: Digest,
    /// The file's size in bytes.
    pub size: u64,
}

/// A manifest or an index, without its bytes.
#[derive(Clone, Debug)]
pub struct Manifest {
    /// The manifest's own digest and size.
    pub file: Blob,
    /// The manifest's media type.
    pub media_type: String,
    /// The config and layers.
    pub blobs: Vec<Blob>,
    /// Layers that may be missing, because clients can download them from elsewhere.
    pub foreign_layers: Vec<Blob>,
    /// The manifests that an index lists.
    pub children: Vec<Blob>,
    /// The subject of a referrer.
    pub subject: Option<Digest>,
    /// Whether this is an index that is transferred without some of its children.
    pub is_sparse: bool,
}

impl Manifest {
    /// Parses `bytes`, which must already match `digest`. `media_type` is used if the manifest declares none.
    ///
    /// # Errors
    /// Returns the reason why a node would reject the manifest.
    pub fn parse(digest: Digest, media_type: Option<&str>, bytes: Bytes) -> Result<Self, String> {
        let file = Blob { digest, size: bytes.len() as u64 };
        let media_type = kind::detect(&bytes, media_type);
        let ParsedManifest { manifest, sizes } =
            parse(digest, media_type.as_deref(), bytes).map_err(|error| error.message().to_owned())?;
        let with_size = |digest: &Digest| Blob { digest: *digest, size: sizes[digest] };
        let blobs = manifest.blobs.iter().map(with_size).collect();
        let children = manifest.children.iter().map(with_size).collect();
        let foreign_layers = manifest.foreign_layers.iter().flatten().map(with_size).collect();
        Ok(Manifest {
            file,
            media_type: manifest.media_type,
            blobs,
            foreign_layers,
            children,
            subject: manifest.subject,
            is_sparse: false,
        })
    }
}
