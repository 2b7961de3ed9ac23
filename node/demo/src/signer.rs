//! Signs images as cosign does, with a key that is never stored.

use anyhow::Result;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rcgen::{KeyPair, SigningKey as _};
use serde_json::json;

use crate::content::{Blob, IMAGE_CONFIG, Manifest};

/// An ECDSA P-256 key.
pub(crate) struct Signer(KeyPair);

impl Signer {
    pub(crate) fn new() -> Result<Signer> {
        Ok(Signer(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?))
    }

    /// Returns the public key as PEM.
    pub(crate) fn public_key(&self) -> String {
        self.0.public_key_pem()
    }

    /// Returns the signature of `image` in the repository `name`, and the tag to push it under.
    pub(crate) fn sign(&self, name: &str, image: &Manifest) -> Result<(Manifest, String)> {
        let digest = image.file.digest;
        let critical = json!({
            "identity": { "docker-reference": name },
            "image": { "docker-manifest-digest": digest },
            "type": "cosign container image signature",
        });
        let payload = json!({ "critical": critical, "optional": null }).to_string();
        let signature = BASE64_STANDARD.encode(self.0.sign(payload.as_bytes())?);
        let layer = Blob::new("application/vnd.dev.cosign.simplesigning.v1+json", payload)
            .annotated("dev.cosignproject.cosign/signature", &signature);
        let config = json!({ "architecture": "", "os": "", "rootfs": { "type": "layers", "diff_ids": [layer.digest] } });
        let manifest = Manifest::new(Blob::new(IMAGE_CONFIG, config.to_string()), vec![layer], json!({}));
        Ok((manifest, format!("sha256-{}.sig", digest.hex())))
    }
}
