//! The objects that `trow bench run` pushes during setup, and the workload of each round.

use bytes::Bytes;
use http::Method;
use trow_raft_types::{Digest, RepoName};

use super::case::Case;
use super::content::{self, Blob};
use super::error::BenchError;
use super::series::Series;
use super::target::Target;
use super::work::{PUSHES_MAX, Work};

/// The tag of the manifest that is read.
const TAG: &str = "read";
/// The length of a small blob in bytes.
const SMALL: usize = 4 << 10;
/// An upper bound on the size of a manifest in bytes.
const MANIFEST: u64 = 512;
/// The number of the big blob that is pulled.
const PULLED: u64 = 0;

/// The same objects for all registries, so that the comparison is fair.
pub(super) struct Objects {
    repository: String,
    /// The repository for the single-client manifest case, if it runs. Some registries slow down as a repository
    /// grows, so sharing one would make the cases depend on each other.
    second_repository: Option<String>,
    config: Blob,
    small: Blob,
    middle: Blob,
    large: Blob,
    manifest: Bytes,
    small_series: Series,
    /// A series of tiny blobs, unless a case needs the big one.
    big_series: Series,
    pulls_big: bool,
    /// The lowest number that no blob or tag has used yet.
    next_number: u64,
}

/// Returns an upper bound on the bytes that these cases push to a registry.
pub(super) fn max_bytes(cases: &[Case], rounds: u64, big: u64) -> u64 {
    let of_case = |case: &Case| match case {
        Case::PullBigBlob => big,
        Case::PushBigBlob => rounds * big,
        Case::PutManifest | Case::PutManifestOneClient => rounds * PUSHES_MAX * MANIFEST,
        Case::PushBlob4KiB | Case::PushBlob4KiBEightClients | Case::PushBlob4KiBOneClient => {
            rounds * PUSHES_MAX * SMALL as u64
        }
        _ => 0,
    };
    (2 << 20) + cases.iter().map(of_case).sum::<u64>()
}

impl Objects {
    /// Creates the objects for `cases`. `big` is the size of the big blob.
    pub(super) fn new(repository: &RepoName, cases: &[Case], big: usize) -> Objects {
        let seed: u64 = rand::random();
        let (config, small) = (content::config(), Blob::random(SMALL, seed));
        let big = if cases.iter().any(|case| case.is_big()) { big } else { 0 };
        Objects {
            repository: repository.as_str().to_owned(),
            second_repository: cases.contains(&Case::PutManifestOneClient).then(|| format!("{repository}-1")),
            manifest: content::manifest(&config, &small, TAG),
            config,
            small,
            middle: Blob::random(256 << 10, seed ^ 1),
            large: Blob::random(1 << 20, seed ^ 2),
            small_series: Series::new(SMALL, seed ^ 3),
            big_series: Series::new(big, seed ^ 4),
            pulls_big: cases.contains(&Case::PullBigBlob),
            next_number: PULLED + 1,
        }
    }

    /// Returns the big blob, if a case pulls it.
    pub(super) fn to_pull(&self) -> Option<Blob> {
        self.pulls_big.then(|| self.big_series.blob(PULLED))
    }

    /// Pushes everything but the big blob, and verifies the blobs. Adds the paths to `pushed`.
    pub(super) async fn push(&self, target: &Target, pushed: &mut Vec<String>) -> Result<(), BenchError> {
        for blob in [&self.config, &self.small, &self.middle, &self.large] {
            self.push_blob(blob, target, pushed).await?;
            self.check_blob(blob, target).await?;
        }
        if let Some(repository) = &self.second_repository {
            for blob in [&self.config, &self.small] {
                push_blob(blob, repository, target, pushed).await?;
            }
        }
        let mut connection = target.connect_first().await?;
        let put = content::put_manifest(&mut connection, &self.repository, TAG, self.manifest.clone());
        put.await.map_err(failed(target, "push a manifest"))?;
        pushed.push(self.manifest_path(&Digest::sha256(&self.manifest).to_string()));
        Ok(())
    }

    /// Pushes a blob, and adds its path to `pushed`.
    pub(super) async fn push_blob(
        &self,
        blob: &Blob,
        target: &Target,
        pushed: &mut Vec<String>,
    ) -> Result<(), BenchError> {
        push_blob(blob, &self.repository, target, pushed).await
    }

    /// Verifies that every node serves the blob's content.
    pub(super) async fn check_blob(&self, blob: &Blob, target: &Target) -> Result<(), BenchError> {
        for node in 0..target.nodes() {
            let node = target.rotated(node);
            let mut connection = node.connect_first().await?;
            blob.check(&mut connection, &self.repository).await.map_err(failed(&node, "read a blob"))?;
        }
        Ok(())
    }

    /// Returns the workload for one round of `case`. Everything that it pushes is new.
    pub(super) fn work(&mut self, case: Case) -> Work {
        let first = self.next_number;
        self.next_number += PUSHES_MAX;
        let repository = self.repository.clone();
        let manifest = |method: Method, reference: &str| Work::Read {
            method,
            path: self.manifest_path(reference),
            length: self.manifest.len() as u64,
        };
        let blob = |blob: &Blob| Work::Read {
            method: Method::GET,
            path: blob.path(&self.repository),
            length: blob.length(),
        };
        let put = |repository| Work::Put {
            repository,
            config: self.config.clone(),
            layer: self.small.clone(),
            first,
        };
        match case {
            Case::GetManifestByTag => manifest(Method::GET, TAG),
            Case::GetManifestByDigest => manifest(Method::GET, &Digest::sha256(&self.manifest).to_string()),
            Case::HeadManifestByTag => manifest(Method::HEAD, TAG),
            Case::GetBlob4KiB => blob(&self.small),
            Case::GetBlob256KiB => blob(&self.middle),
            Case::GetBlob1MiB | Case::GetBlob1MiBFourClients => blob(&self.large),
            Case::PullBigBlob => blob(&self.big_series.blob(PULLED)),
            Case::PushBigBlob => Work::Push { repository, blobs: self.big_series.batch(first, 1) },
            Case::PutManifest => put(repository),
            Case::PutManifestOneClient => put(self.second_repository.clone().unwrap_or(repository)),
            Case::PushBlob4KiB | Case::PushBlob4KiBEightClients | Case::PushBlob4KiBOneClient => {
                Work::Push { repository, blobs: self.small_series.batch(first, PUSHES_MAX) }
            }
        }
    }

    fn manifest_path(&self, reference: &str) -> String {
        format!("/v2/{}/manifests/{reference}", self.repository)
    }
}

async fn push_blob(
    blob: &Blob,
    repository: &str,
    target: &Target,
    pushed: &mut Vec<String>,
) -> Result<(), BenchError> {
    let mut connection = target.connect_first().await?;
    blob.push(&mut connection, repository).await.map_err(failed(target, "push a blob"))?;
    pushed.push(blob.path(repository));
    Ok(())
}

fn failed(target: &Target, what: &'static str) -> impl FnOnce(String) -> BenchError + use<> {
    let url = target.url();
    move |why| BenchError::Prepare { url, what, why }
}
