//! Stores an SBOM, a report and an analysis as the layers of an untagged artifact, so that they are replicated,
//! repaired and backed up like any blob.

use std::io::{self, Read as _, Write as _};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use futures::{TryStreamExt as _, stream};
use serde_json::json;
use tokio::sync::Semaphore;
use trow_api_admin::types::scan::worker::DOCUMENT_MAX;
use trow_api_oci::ByteStream;
use trow_api_oci::records::UpdateError;
use trow_api_policy::vulnerability::Report;
use trow_api_spec::manifest::parse::parse;
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::name::SCAN_RESULTS_REPO;
use trow_raft_types::{Applied, Command, Digest, Outcome, RepoName};

use crate::records::Scan;
use crate::{ScanError, Scans};

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const REPORT_TYPE: &str = "application/vnd.trow.scan.report.v1+json+gzip";
/// The config that all artifacts share if an earlier version stored them.
pub(crate) const SHARED_CONFIG: Bytes = Bytes::from_static(br#"{"io.trow.scan":1}"#);

/// The repository of the artifacts.
pub(crate) static REPO: LazyLock<RepoName> =
    LazyLock::new(|| SCAN_RESULTS_REPO.parse().expect("the reserved name is valid"));

/// Compresses an SBOM or a report. Equal input gives equal output.
pub fn compress(document: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(document).and_then(|()| encoder.finish()).expect("writing to memory succeeds")
}

/// Decompresses an SBOM or a report.
///
/// # Errors
/// Fails if the data is not gzip, or if it expands beyond the limit.
pub fn decompress(data: &[u8]) -> io::Result<Vec<u8>> {
    let mut document = Vec::new();
    GzDecoder::new(data).take(DOCUMENT_MAX as u64 + 1).read_to_end(&mut document)?;
    match document.len() <= DOCUMENT_MAX {
        true => Ok(document),
        false => Err(io::Error::other(format!("it exceeds {} MiB", DOCUMENT_MAX >> 20))),
    }
}

/// Returns whether the artifact of a scan can still be read.
pub(crate) fn is_intact(view: &View, scan: &Scan) -> Result<bool, StateError> {
    let has = |blob| Ok::<_, StateError>(view.blob(blob)?.is_some_and(|row| !row.lost));
    let has_analysis = scan.analysis.as_ref().map_or(Ok(true), has)?;
    Ok(has(&scan.report)?
        && has(&scan.sbom)?
        && has_analysis
        && view.manifest(&REPO, &scan.artifact)?.is_some())
}

/// Returns the config of a manifest's artifacts. Its digest leads to all of them, including the replaced ones.
pub(crate) fn config_for(manifest: &Digest) -> Bytes {
    format!(r#"{{"io.trow.scan":1,"manifest":"{manifest}"}}"#).into()
}

pub(crate) fn accepted(applied: Applied) -> Result<(), ScanError> {
    match applied.outcome {
        Outcome::Done => Ok(()),
        Outcome::Rejected(why) => Err(UpdateError::from(why).into()),
    }
}

impl Scans {
    /// Stores a blob in the repository, unless a manifest there already references it.
    pub(crate) async fn store_blob(&self, bytes: Bytes) -> Result<Digest, ScanError> {
        let (blobs, view, digest) = (&self.parts.blobs, self.parts.metadata.local(), Digest::sha256(&bytes));
        if view.in_use(&REPO, &digest)? && view.blob(&digest)?.is_some_and(|row| !row.lost) {
            return Ok(digest);
        }
        let failed = |error| ScanError::Unavailable(format!("failed to store the result: {error}"));
        let token = blobs.start(&REPO, Some(digest.algorithm())).await.map_err(failed)?;
        let stored =
            blobs.finish(&REPO, &token, &digest, Some(0), Box::pin(stream::iter([Ok(bytes)])), SYSTEM).await;
        if stored.is_err() {
            let _ = blobs.cancel(&REPO, &token).await;
        }
        accepted(stored.map_err(failed)?).map(|()| digest)
    }

    /// Stores the artifact of the manifest `of` for its stored blobs, and returns its digest.
    pub(crate) async fn store_artifact(
        &self,
        of: &Digest,
        [sbom, report]: [Digest; 2],
        analysis: Option<Digest>,
    ) -> Result<Digest, ScanError> {
        let config = self.store_blob(config_for(of)).await?;
        let descriptor = |media_type: &str, digest: Digest| {
            Ok::<_, ScanError>(
                json!({ "mediaType": media_type, "digest": digest, "size": self.size(&digest)? }),
            )
        };
        let mut layers =
            vec![descriptor("application/vnd.cyclonedx+json+gzip", sbom)?, descriptor(REPORT_TYPE, report)?];
        if let Some(analysis) = analysis {
            layers.push(descriptor("application/vnd.trow.scan.analysis.v1.tar+gzip", analysis)?);
        }
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST_TYPE,
            "artifactType": "application/vnd.trow.scan.v1",
            "config": descriptor("application/vnd.trow.scan.config.v1+json", config)?,
            "layers": layers,
        });
        let bytes = Bytes::from(manifest.to_string());
        let digest = Digest::sha256(&bytes);
        if self.parts.metadata.local().manifest(&REPO, &digest)?.is_none() {
            let parsed = parse(digest, Some(MANIFEST_TYPE), bytes);
            let manifest = parsed.map_err(|error| ScanError::Invalid(error.message().to_owned()))?.manifest;
            let (repo, tags) = (REPO.clone(), Vec::new());
            let put = Command::PutManifest { repo, manifest, tags, condition: None, sparse: false };
            accepted(self.parts.metadata.propose(SYSTEM, put).await?)?;
        }
        Ok(digest)
    }

    fn size(&self, blob: &Digest) -> Result<u64, ScanError> {
        Ok(self.parts.metadata.local().blob(blob)?.ok_or_else(|| unreadable("it was deleted"))?.size)
    }

    /// Opens a compressed SBOM or report.
    pub(crate) async fn open(&self, blob: &Digest) -> Result<ByteStream, ScanError> {
        let size = self.size(blob)?;
        self.parts.blobs.open(blob, size, 0..size).await.map_err(unreadable)
    }

    /// Returns a report's JSON, converted by `convert` in a blocking thread once one of `readers` is free.
    pub(crate) async fn read_report<T: Send + 'static>(
        &self,
        blob: &Digest,
        readers: &Arc<Semaphore>,
        convert: impl FnOnce(&[u8]) -> serde_json::Result<T> + Send + 'static,
    ) -> Result<T, ScanError> {
        let chunks: Vec<Bytes> = self.open(blob).await?.try_collect().await.map_err(unreadable)?;
        let turn = readers.clone().acquire_owned().await;
        blocking(move || {
            // The thread keeps its turn even if the caller has timed out.
            let _turn = turn;
            convert(&decompress(&chunks.concat()).map_err(unreadable)?).map_err(unreadable)
        })
        .await
    }

    /// Returns a report, once one of the node's few readers is free.
    pub(crate) async fn report(&self, blob: &Digest) -> Result<Report, ScanError> {
        self.read_report(blob, &self.readers, |json| serde_json::from_slice(json)).await
    }
}

fn unreadable(why: impl std::fmt::Display) -> ScanError {
    ScanError::Unavailable(format!("failed to read the scan result: {why}"))
}
