//! The replicated state of scanning. Times are milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};
use trow_api_admin::types::scan::worker::{ScanInProgress, WorkerState};
use trow_api_oci::records::{Record, UnknownFields};
use trow_api_policy::vulnerability::{Counts, Gap};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordClass, RecordKind, RecordName, RepoName};

use crate::artifact;

pub(crate) const MINUTE: u64 = 60_000;
pub(crate) const DAY: u64 = 24 * 60 * MINUTE;
/// The delay after a first temporary failure. It doubles with each further one.
const RETRY_DELAY: u64 = 10_000;
/// How long after its release a Java archive may be missing from the index.
const JAVA_INDEX_LAG: u64 = 7 * DAY;

/// What is known about one manifest. The key is its digest.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ScanResult {
    /// The last successful scan.
    pub(crate) scan: Option<Scan>,
    /// The last scan, if it failed.
    pub(crate) failure: Option<Failure>,
    /// The number of consecutive scans during which the worker stopped.
    pub(crate) interruptions: u32,
    #[serde(flatten)]
    pub(crate) unknown: UnknownFields,
}

/// A successful scan.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Scan {
    /// The manifest that keeps the blobs from garbage collection.
    pub(crate) artifact: Digest,
    pub(crate) sbom: Digest,
    pub(crate) report: Digest,
    pub(crate) database: u64,
    pub(crate) scanner: String,
    pub(crate) counts: Counts,
    pub(crate) fixable: Counts,
    pub(crate) gaps: Vec<Gap>,
    /// The scanner's own data, which has details that the SBOM lacks. `None` if the report was derived from the SBOM.
    #[serde(default)]
    pub(crate) analysis: Option<Digest>,
    /// The repository from which the layers were read, if that is known.
    #[serde(default)]
    pub(crate) repo: Option<RepoName>,
    /// Without `repo`: when a result from that SBOM was stored, if the artifact is a later one.
    #[serde(default)]
    pub(crate) stored_at: Option<u64>,
    /// Set if the Java index did not identify every archive.
    #[serde(default)]
    pub(crate) java: Option<UnidentifiedJars>,
}

impl Scan {
    /// Returns a time by which the unknown repository of its layers had the manifest.
    pub(crate) fn read_before(&self, view: &View) -> Result<Option<u64>, StateError> {
        Ok(self.stored_at.or(view.manifest(&artifact::REPO, &self.artifact)?.map(|row| row.pushed_at)))
    }
}

/// The dates that decide whether a newer Java index could identify more archives.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct UnidentifiedJars {
    /// The date of the index that was used.
    pub(crate) index: u64,
    /// When the manifest was first stored. Its archives were released before that.
    pub(crate) stored_at: u64,
}

impl UnidentifiedJars {
    /// Returns whether a later index may know the archives. Most images have one that no index knows, so this must end.
    pub(crate) fn may_be_newer(self) -> bool {
        self.index < self.stored_at.saturating_add(JAVA_INDEX_LAG)
    }
}

/// What the worker must do for a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// Match the stored analysis or SBOM against its database.
    Rescan,
    /// Pull the image, and create its SBOM.
    ReadLayers,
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
    /// The scanner and the date of its database.
    #[serde(default)]
    pub(crate) with: Option<(String, u64)>,
    /// Whether a rescan failed. Layers that cannot be read do not prevent one.
    #[serde(default)]
    pub(crate) is_rescan: bool,
}

impl Record for ScanResult {
    const KIND: RecordKind =
        RecordKind { name: RecordName::ScanResult, class: RecordClass::BackedUp, limit: 50_000 };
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

    /// Returns whether a failure postpones this work.
    pub(crate) fn must_wait(&self, work: Work, worker: &WorkerState, now: u64) -> bool {
        let applies = |failure: &Failure| {
            let has_changed = |(scanner, database): &(String, u64)| {
                *scanner != worker.scanner || Some(*database) != worker.database
            };
            (failure.is_rescan || work == Work::ReadLayers)
                && !(failure.attempts == 0 && failure.with.as_ref().is_some_and(has_changed))
        };
        self.failure.as_ref().is_some_and(applies) && self.is_backing_off(now)
    }

    /// Returns the worker's next step. A rescan comes first, because it is quick and needs no upstream registry.
    pub(crate) fn work(&self, worker: &WorkerState) -> Option<Work> {
        match &self.scan {
            _ if self.is_current(worker) => self.needs_sbom(worker).then_some(Work::ReadLayers),
            Some(scan) if scan.scanner == worker.scanner => Some(Work::Rescan),
            Some(scan) if Some(scan.database) < worker.database && self.has_failed_to_read(worker) => {
                Some(Work::Rescan)
            }
            _ => Some(Work::ReadLayers),
        }
    }

    /// Returns whether the worker's scanner has failed with the layers. It then matches the SBOM of an earlier one.
    fn has_failed_to_read(&self, worker: &WorkerState) -> bool {
        let failure = self.failure.as_ref().filter(|failure| !failure.is_rescan);
        failure.and_then(|it| it.with.as_ref()).is_some_and(|(scanner, _)| *scanner == worker.scanner)
    }

    /// Returns whether the worker could find more by reading the layers again.
    pub(crate) fn needs_sbom(&self, worker: &WorkerState) -> bool {
        self.scan.as_ref().zip(worker.java_database).is_some_and(|(scan, index)| {
            worker.database >= Some(scan.database)
                && (scan.analysis.is_none()
                    || scan.java.is_some_and(|jars| jars.index < index && jars.may_be_newer()))
        })
    }

    /// Returns whether the result is from the worker's scanner and database, or from a newer database.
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
    /// Whether the layers must be read even if there is an SBOM.
    #[serde(default)]
    pub(crate) recreate: bool,
}

impl Record for ScanRequest {
    const KIND: RecordKind =
        RecordKind { name: RecordName::ScanRequest, class: RecordClass::ClusterLocal, limit: 1000 };
}

impl ScanRequest {
    /// Returns the request that is waiting for the manifest.
    pub(crate) fn waiting(view: &View, manifest: &Digest) -> Result<Option<ScanRequest>, StateError> {
        match ScanRequest::get(view, &manifest.to_string())? {
            Some(stored) if stored.value.is_valid(view, manifest)? => Ok(Some(stored.value)),
            _ => Ok(None),
        }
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
    pub(crate) scanning: Option<ScanInProgress>,
}

impl Record for Worker {
    const KIND: RecordKind =
        RecordKind { name: RecordName::ScanWorker, class: RecordClass::ClusterLocal, limit: 1 };
}

impl Worker {
    /// Returns the last report, if a worker has ever connected.
    pub(crate) fn read(view: &View) -> Result<Option<Worker>, StateError> {
        Ok(Worker::get(view, "")?.map(|stored| stored.value))
    }
}
