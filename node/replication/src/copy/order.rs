//! The push order of copies, which retention uses to find the newest images.
//!
//! The order in which images are copied means nothing, so their build times are used. Images without one tie.

use futures::TryStreamExt as _;
use serde::Deserialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trow_api_spec::manifest::parse::ParsedManifest;
use trow_raft_types::{ClusterId, Digest, SourceOrder};

use crate::error::CopyError;
use crate::repository::Repo;

/// The start of 2013, before which there were no images. Reproducible builds claim earlier times.
const EARLIEST: i64 = 1_356_998_400;
/// The size of the largest config that is read, in bytes.
const CONFIG_MAX: u64 = 1 << 20;

#[derive(Deserialize)]
struct Image {
    config: Descriptor,
    annotations: Option<Annotations>,
}

#[derive(Deserialize)]
struct Annotations {
    #[serde(rename = "org.opencontainers.image.created")]
    created: Option<String>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: Digest,
    size: u64,
}

#[derive(Deserialize)]
struct Config {
    created: String,
}

/// Returns the order of a manifest whose parts are stored. An index is as new as its newest child.
pub(super) async fn of_manifest(repo: &Repo, parsed: &ParsedManifest) -> Result<SourceOrder, CopyError> {
    let mut position = created(repo, &parsed.manifest.bytes).await.unwrap_or(0);
    for child in &parsed.manifest.children {
        position = position.max(of_tag(repo, child)?.position);
    }
    Ok(SourceOrder { position, ..batch(repo) })
}

/// Returns the order of a tag that is about to point to a stored manifest.
pub(super) fn of_tag(repo: &Repo, manifest: &Digest) -> Result<SourceOrder, CopyError> {
    let batch = batch(repo);
    let order = repo.view().manifest(&repo.local, manifest)?.and_then(|row| row.push_order().source);
    Ok(order.filter(|order| order.id == batch.id).unwrap_or(batch))
}

fn batch(repo: &Repo) -> SourceOrder {
    // The stored orders of earlier copies have the ID of exactly this text.
    let hash = Digest::sha256(format!("{} 0", repo.rule.rule.remote).as_bytes());
    let id = hash.as_bytes().first_chunk().copied().map_or(0, u64::from_be_bytes);
    SourceOrder { id: ClusterId(id), position: 0 }
}

/// Returns an image's build time in Unix milliseconds, if it has a plausible one. Helm charts and other artifacts have
/// it only in an annotation.
async fn created(repo: &Repo, manifest: &[u8]) -> Option<u64> {
    let Image { config, annotations } = serde_json::from_slice(manifest).ok()?;
    let from_config = read_config(repo, config).await.and_then(|config| plausible(&config.created));
    from_config.or_else(|| plausible(&annotations?.created?))
}

async fn read_config(repo: &Repo, Descriptor { digest, size }: Descriptor) -> Option<Config> {
    repo.local_blob(&digest).ok()?.filter(|_| size <= CONFIG_MAX)?;
    let chunks: Vec<_> =
        repo.rule.cx.blobs.open(&digest, size, 0..size).await.ok()?.try_collect().await.ok()?;
    serde_json::from_slice(&chunks.concat()).ok()
}

fn plausible(time: &str) -> Option<u64> {
    let time = OffsetDateTime::parse(time, &Rfc3339).ok()?;
    let is_plausible = time.unix_timestamp() >= EARLIEST && time <= OffsetDateTime::now_utc();
    is_plausible.then(|| (time.unix_timestamp_nanos() / 1_000_000) as u64)
}
