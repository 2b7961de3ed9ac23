//! The images that the model's source has.

use anyhow::Result;
use bytes::Bytes;
use chaos_tests::image::Image;
use chaos_tests::upstream::Upstream;
use rand::RngExt as _;
use rand::rngs::StdRng;
use trow_raft_types::Digest;

use crate::replication::rules::{add_referrer, index};

/// An image or an index, which may be signed.
#[derive(Clone)]
pub struct SourceImage {
    pub digest: Digest,
    pub manifest: Bytes,
    pub platforms: Vec<Digest>,
    /// A referrer.
    pub signature: Option<Digest>,
}

impl SourceImage {
    /// Adds a new image to the source, without a tag.
    pub fn add(old: &Upstream, repo: &str, rng: &mut StdRng) -> Result<SourceImage> {
        let (images, is_index) = ([Image::random(&[100]), Image::random(&[100])], rng.random_ratio(1, 2));
        let images = &images[..if is_index { 2 } else { 1 }];
        for image in images {
            for (_, content) in &image.blobs {
                old.add_blob(repo, *content);
            }
            old.add_manifest(repo, None, image.manifest.clone());
        }
        let manifest = if is_index { index(&[&images[0], &images[1]]) } else { images[0].manifest.clone() };
        let signature = rng.random_ratio(1, 2).then(|| add_referrer(old, repo, &images[0])).transpose()?;
        Ok(SourceImage {
            digest: old.add_manifest(repo, None, manifest.clone()),
            manifest,
            platforms: images.iter().filter(|_| is_index).map(|image| image.digest).collect(),
            signature: signature.map(|signature| signature.digest),
        })
    }

    /// Returns all its manifests.
    pub fn parts(&self) -> impl Iterator<Item = Digest> {
        self.platforms.iter().copied().chain(self.signature).chain([self.digest])
    }
}
