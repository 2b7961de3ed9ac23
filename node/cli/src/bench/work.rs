//! The benchmarked operations.
//!
//! An operation is determined by its number, which is unique within its round. It succeeds only if the response
//! has the expected status and length.

use http::{Method, StatusCode};
use trow_raft_types::Digest;

use super::connection::{Call, Connection, transfer_timeout};
use super::content::{self, Blob, expect_status};
use super::dataset::Dataset;
use super::series::Batch;

/// The page size for listing tags.
pub(super) const PAGE: u64 = 100;
/// The maximum number of pushes per round, which bounds the disk space of a run.
pub(super) const PUSHES_MAX: u64 = 50_000;

/// A kind of operation.
#[derive(Debug)]
pub(super) enum Work {
    /// Reads the same path every time, and expects `length` bytes.
    Read { method: Method, path: String, length: u64 },
    /// Puts a new manifest with a new tag; the tags are numbered from `first`.
    Put { repository: String, config: Blob, layer: Blob, first: u64 },
    /// Pushes each of these blobs once.
    Push { repository: String, blobs: Batch },
    /// Deletes each of these paths once.
    Delete { paths: Vec<String> },
    /// Puts the manifest of a fill with the operation's number.
    Fill(Dataset),
    /// Mounts the config and the layer of a fill from the first repository into the one with the operation's number.
    Mount(Dataset),
    /// Reads a random manifest of a fill by its tag. The number is the seed, here and below.
    AnyByTag(Dataset, u64),
    /// Reads a random manifest of a fill by its digest.
    AnyByDigest(Dataset, u64),
    /// Reads a random page of the tags of a random repository of a fill.
    AnyPage(Dataset, u64),
}

impl Work {
    /// Returns the maximum number of operations per round.
    pub(super) fn limit(&self) -> u64 {
        match self {
            Work::Put { .. } => PUSHES_MAX,
            Work::Push { blobs, .. } => blobs.count(),
            _ => u64::MAX,
        }
    }

    /// Returns whether the workload pushes data.
    pub(super) fn writes(&self) -> bool {
        matches!(self, Work::Put { .. } | Work::Push { .. })
    }

    /// Returns the size of the blob that each operation pushes, if any.
    pub(super) fn stored_length(&self) -> Option<u64> {
        if let Work::Push { blobs, .. } = self { Some(blobs.length()) } else { None }
    }

    /// Returns the path that deletes the object pushed by operation `number`.
    pub(super) fn pushed_path(&self, number: u64) -> Option<String> {
        match self {
            Work::Put { repository, config, layer, first } => {
                let digest = Digest::sha256(&content::manifest(config, layer, &new_tag(first + number)));
                Some(format!("/v2/{repository}/manifests/{digest}"))
            }
            Work::Push { repository, blobs } => Some(blobs.get(number)?.path(repository)),
            _ => None,
        }
    }

    /// Runs operation `number`.
    pub(super) async fn run(&self, connection: &mut Connection, number: u64) -> Result<(), String> {
        match self {
            Work::Read { method, path, length } => {
                let length = if *method == Method::HEAD { 0 } else { *length };
                get(connection, method.clone(), path, Some(length)).await
            }
            Work::Put { repository, config, layer, first } => {
                let tag = new_tag(first + number);
                let manifest = content::manifest(config, layer, &tag);
                content::put_manifest(connection, repository, &tag, manifest).await
            }
            Work::Push { repository, blobs } => {
                blobs.get(number).ok_or("no blob is left to push")?.push(connection, repository).await
            }
            Work::Delete { paths } => {
                let Some(path) = paths.get(number as usize) else { return Ok(()) };
                let reply = connection.send(Call::new(Method::DELETE, path)).await;
                expect_status(&reply.map_err(|error| error.to_string())?, StatusCode::ACCEPTED)
            }
            Work::Fill(filled) => {
                let (repository, tag) = (filled.repository(number), filled.tag(number));
                content::put_manifest(connection, &repository, &tag, filled.manifest(number)).await
            }
            Work::Mount(filled) => {
                let (from, to) = (filled.repository(0), filled.repository(number));
                for blob in filled.blobs() {
                    let path = format!("/v2/{to}/blobs/uploads/?mount={}&from={from}", blob.digest);
                    let reply = connection.send(Call::new(Method::POST, &path)).await;
                    expect_status(&reply.map_err(|error| error.to_string())?, StatusCode::CREATED)?;
                }
                Ok(())
            }
            Work::AnyByTag(filled, seed) => {
                let i = random(seed.wrapping_add(number), filled.manifests());
                let length = filled.manifest(i).len() as u64;
                get(connection, Method::GET, &filled.path_by_tag(i), Some(length)).await
            }
            Work::AnyByDigest(filled, seed) => {
                let i = random(seed.wrapping_add(number), filled.manifests());
                let length = filled.manifest(i).len() as u64;
                get(connection, Method::GET, &filled.path_by_digest(i), Some(length)).await
            }
            Work::AnyPage(filled, seed) => {
                let i = random(seed.wrapping_add(number), filled.manifests());
                get(connection, Method::GET, &page(filled, i), None).await
            }
        }
    }
}

/// Returns the path of a page of tags near manifest `i`. The page is full if the repository has enough tags.
fn page(filled: &Dataset, i: u64) -> String {
    let repository = filled.repository(i);
    let latest = filled.tag_count(i).saturating_sub(PAGE + 1) * filled.repositories();
    let last = filled.tag(i.min(latest));
    format!("/v2/{repository}/tags/list?n={PAGE}&last={last}")
}

/// Returns the tag that [`Work::Put`] assigns to this manifest number.
fn new_tag(number: u64) -> String {
    format!("n{number}")
}

async fn get(
    connection: &mut Connection,
    method: Method,
    path: &str,
    length: Option<u64>,
) -> Result<(), String> {
    let call = Call { timeout: transfer_timeout(length.unwrap_or(0)), ..Call::new(method, path) };
    let reply = connection.send(call).await.map_err(|error| error.to_string())?;
    expect_status(&reply, StatusCode::OK)?;
    match length {
        Some(length) if reply.length != length => Err(format!("{} bytes instead of {length}", reply.length)),
        _ => Ok(()),
    }
}

/// Returns a deterministic pseudo-random number below `count`, using SplitMix64.
fn random(number: u64, count: u64) -> u64 {
    let mut z = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (z ^ (z >> 31)) % count.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_spread_evenly() {
        let mut hits = [0_u32; 10];
        for number in 0..10_000 {
            hits[random(number, 10) as usize] += 1;
        }
        assert!(hits.iter().all(|hits| (900..1100).contains(hits)), "{hits:?}");
    }

    #[test]
    fn a_page_is_full_where_there_are_tags_enough() {
        let filled = Dataset::new("a".parse().unwrap(), 1000, 2);
        for i in 0..1000 {
            let path = page(&filled, i);
            let last: u64 = path.rsplit_once("last=t").unwrap().1.parse().unwrap();
            assert!(last + PAGE < filled.tag_count(i), "{path}");
        }
    }
}
