//! Small test images, each with a config, layers and a manifest.

use bytes::Bytes;
use serde_json::json;
use trow_raft_types::Digest;

use crate::client::{Client, Response, Unknown};
use crate::content::Content;

/// The media type of an OCI image manifest.
pub const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// A unique test image.
#[derive(Clone, Debug)]
pub struct Image {
    /// The blobs, the configuration first.
    pub blobs: Vec<(Digest, Content)>,
    /// The manifest's exact bytes.
    pub manifest: Bytes,
    /// The manifest's digest.
    pub digest: Digest,
}

impl Image {
    /// Creates an image with random layers of these lengths.
    pub fn random(layers: &[u64]) -> Self {
        let contents = std::iter::once(64).chain(layers.iter().copied()).map(Content::random);
        let blobs: Vec<(Digest, Content)> = contents.map(|content| (content.digest(), content)).collect();
        Image::of(blobs)
    }

    /// Creates an image from these blobs, the configuration first.
    pub fn of(blobs: Vec<(Digest, Content)>) -> Self {
        let manifest = Bytes::from(manifest(&blobs).to_string());
        Image { digest: Digest::sha256(&manifest), blobs, manifest }
    }

    /// Pushes the blobs and the manifest, and stops at the first response that is not 201.
    ///
    /// # Errors
    /// The outcome of a request is unknown.
    pub async fn push(&self, client: &Client, repo: &str, reference: &str) -> Result<Response, Unknown> {
        for (digest, content) in &self.blobs {
            let response = client.push_blob(repo, *content, digest).await?;
            if response.status != 201 {
                return Ok(response);
            }
        }
        client.put_manifest(repo, reference, MANIFEST, self.manifest.clone()).await
    }
}

fn manifest(blobs: &[(Digest, Content)]) -> serde_json::Value {
    let descriptor = |media: &str, (digest, content): &(Digest, Content)| json!({"mediaType": media, "digest": digest.to_string(), "size": content.len()});
    let layer = "application/vnd.oci.image.layer.v1.tar";
    json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": descriptor("application/vnd.oci.image.config.v1+json", &blobs[0]),
        "layers": blobs[1..].iter().map(|blob| descriptor(layer, blob)).collect::<Vec<_>>(),
    })
}
