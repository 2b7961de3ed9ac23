//! The replicated state of scanning. Times are milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};
use trow_api_admin::types::scan::worker::WorkerState;
use trow_api_oci::records::{Record, UnknownFields};
use trow_api_policy::vulnerability::{Counts, Gap};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordClass, RecordKind, RepoName};

use crate::artifact;

pub(crate) const MINUTE: u64 = 60_000;
pub(crate) const DAY: u64 = 24 * 60 * MINUTE;
/// The delay after a first temporary failure. It doubles with each further one.
const RETRY_DELAY: u64 = 10_000;

/// What is known about one manifest. The key is its digest.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ScanResult {
    /// The last successful scan.
    pub(crate) scan: Option<Scan>,
    /// The last scan, if it failed.
    pub(crate) failure: Option<Failure>,
    #[serde(flatten)]
    pub(crate) unknown: UnknownFields,
}

/// A successful scan.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Scan {
    /// The manifest that keeps the two blobs from garbage collection.
    pub(crate) artifact: Digest,
    pub(crate) sbom: Digest,
    pub(crate) report: Digest,
    pub(crate) database: u64,
    pub(crate) scanner: String,
    pub(crate) counts: Counts,
    pub(crate) fixable: Counts,
    pub(crate) gaps: Vec<Gap>,
}

/// A failed scan.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Failure {
    /// The repository that the worker pulled from, which `why` may name.
    pub(crate) repo: RepoName,
    pub(crate) at: u64,
    pub(crate) why: String,
    /// The number of consecutive temporary failures, or 0 if this one is not temporary.
    pub(crate) attempts: u32,
}

impl Record for ScanResult {
    const KIND: RecordKind = RecordKind { name: "scan-result", class: RecordClass::BackedUp, limit: 50_000 };
}

impl ScanResult {
    /// Returns the result for a manifest. A scan whose artifact is lost is omitted, so that it is repeated.
    pub(crate) fn of(view: &View, manifest: &Digest) -> Result<ScanResult, StateError> {
        let mut result = ScanResult::get(view, &manifest.to_string())?.unwrap_or_default().value;
        if let Some(scan) = &result.scan
            && !artifact::is_intact(view, scan)?
        {
            result.scan = None;
        }
        Ok(result)
    }

    /// Returns whether the last failure is too recent for an automatic retry.
    pub(crate) fn is_backing_off(&self, now: u64) -> bool {
        self.failure.as_ref().is_some_and(|Failure { at, attempts, .. }| {
            let delay =
                attempts.checked_sub(1).map_or(DAY, |earlier| (RETRY_DELAY << earlier.min(16)).min(DAY));
            now.abs_diff(*at) < delay
        })
    }

    /// Returns whether the worker could not improve on this result.
    pub(crate) fn is_current(&self, worker: &WorkerState) -> bool {
        self.scan.as_ref().is_some_and(|scan| match worker.database {
            Some(database) if database == scan.database => scan.scanner == worker.scanner,
            Some(database) => database < scan.database,
            None => true,
        })
    }
}

/// A request to scan a manifest. The key is its digest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ScanRequest {
    pub(crate) repo: RepoName,
    pub(crate) at: u64,
}

impl Record for ScanRequest {
    const KIND: RecordKind =
        RecordKind { name: "scan-request", class: RecordClass::ClusterLocal, limit: 1000 };
}

impl ScanRequest {
    /// Returns whether a request for the manifest is waiting.
    pub(crate) fn exists(view: &View, manifest: &Digest) -> Result<bool, StateError> {
        ScanRequest::get(view, &manifest.to_string())?
            .map_or(Ok(false), |stored| stored.value.is_valid(view, manifest))
    }

    /// Returns whether the repository still has the manifest, or a cached index that lists it. Otherwise the scan
    /// would fail, or would cache a purged image again.
    pub(crate) fn is_valid(&self, view: &View, manifest: &Digest) -> Result<bool, StateError> {
        Ok(view.manifest(&self.repo, manifest)?.is_some()
            || self.repo.is_cached() && !view.parents(&self.repo, manifest)?.is_empty())
    }
}

/// The worker's last report. The key is empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Worker {
    pub(crate) contact: u64,
    pub(crate) state: WorkerState,
}

impl Record for Worker {
    const KIND: RecordKind = RecordKind { name: "scan-worker", class: RecordClass::ClusterLocal, limit: 1 };
}

impl Worker {
    /// Returns the last report, if a worker has ever connected.
    pub(crate) fn read(view: &View) -> Result<Option<Worker>, StateError> {
        Ok(Worker::get(view, "")?.map(|stored| stored.value))
    }
}
