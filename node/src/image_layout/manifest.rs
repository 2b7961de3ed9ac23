//! What a manifest refers to, read by the same rules as a push.

use bytes::Bytes;
use trow_api_spec::manifest::kind;
use trow_api_spec::manifest::parse::{ParsedManifest, parse};
use trow_raft_types::Digest;

/// A file of a layout as a descriptor names it. It may be a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct Blob {
    /// Its digest.
    pub digest: Digest,
    /// Its size in bytes.
    pub size: u64,
}

/// A manifest or an index, without its bytes.
#[derive(Clone, Debug)]
pub struct Manifest {
    /// The manifest's own digest and size.
    pub file: Blob,
    /// Its media type.
    pub media_type: String,
    /// Its configuration and layers.
    pub blobs: Vec<Blob>,
    /// Layers that may be missing, because clients can get them elsewhere.
    pub foreign_layers: Vec<Blob>,
    /// The manifests that an index lists.
    pub children: Vec<Blob>,
    /// The manifest that a referrer is about.
    pub subject: Option<Digest>,
}

impl Manifest {
    /// Reads `bytes`, which are known to have `digest`. `media_type` counts if they state none.
    ///
    /// # Errors
    /// Why a node would refuse them.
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
        })
    }
}
