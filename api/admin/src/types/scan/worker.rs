//! The messages between the scan worker and a node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::vulnerability::Report;
use trow_raft_types::{Digest, RepoName};

/// The maximum size of an uncompressed SBOM, and of a report, in bytes.
pub const DOCUMENT_MAX: usize = 64 << 20;
/// The maximum size of a compressed analysis in bytes.
pub const ANALYSIS_MAX: usize = 32 << 20;

/// The scanner whose results are the made-up findings of `trow dev --demo`.
pub const SAMPLE_SCANNER: &str = "sample data";

/// The request body of `POST scan/queue`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ScanPoll")]
pub struct Poll {
    /// The worker's state.
    #[serde(flatten)]
    pub state: WorkerState,
    /// The image that the worker begins or continues to scan. The response then has no images.
    #[serde(default)]
    pub scanning: Option<ScanInProgress>,
    /// Whether this is the first request of the process. A scan that was in progress then counts as interrupted.
    #[serde(default)]
    pub is_first: bool,
}

/// A scan that has begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScanInProgress {
    /// The repository that the image is pulled from.
    pub repo: RepoName,
    /// The manifest's digest.
    pub digest: Digest,
}

/// The state of the scan worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ScanWorkerState")]
pub struct WorkerState {
    /// The scanner's name and version.
    pub scanner: String,
    /// The date of its vulnerability database in milliseconds since the Unix epoch. Null until it can scan.
    pub database: Option<u64>,
    /// The date of its Java index in milliseconds since the Unix epoch. Null from a worker that creates no analyses.
    #[serde(default)]
    pub java_database: Option<u64>,
    /// Why a database could not be updated.
    pub error: Option<String>,
}

/// The response to `POST scan/queue`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScanQueue {
    /// The next images, most urgent first.
    pub images: Vec<QueuedImage>,
    /// The vulnerability database.
    pub database: DatabaseSource,
    /// The index of Java packages.
    pub java_database: DatabaseSource,
}

/// A manifest to scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueuedImage {
    /// The repository to pull it from.
    pub repo: RepoName,
    /// The manifest's digest.
    pub digest: Digest,
    /// Whether this scanner version has stored an SBOM, so that the layers need not be read.
    pub has_sbom: bool,
    /// Whether it has also stored an analysis, which the worker prefers.
    #[serde(default)]
    pub has_analysis: bool,
}

/// Where the worker pulls a database from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DatabaseSource {
    /// The repository.
    pub repo: RepoName,
    /// The tag or digest.
    pub reference: String,
    /// The digest that this registry currently has for it. A change makes the worker update its copy.
    pub digest: Option<Digest>,
}

/// The request body of `PUT scan/results/{digest}`. It has either `report` or `error`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ScanSubmission")]
pub struct Submission {
    /// The repository that the image was pulled from.
    pub repo: RepoName,
    /// The scanner's name and version.
    pub scanner: String,
    /// The date of the vulnerability database in milliseconds since the Unix epoch.
    pub database: u64,
    /// The report, of up to 64 MiB.
    #[serde(default)]
    pub report: Option<Report>,
    /// A new SBOM of up to 64 MiB, compressed with gzip and encoded in base64. Null keeps the stored one.
    #[serde(default)]
    pub sbom: Option<String>,
    /// With a new SBOM, the scanner's own data about the layers, in base64. It has up to 32 MiB.
    #[serde(default)]
    pub analysis: Option<String>,
    /// Without a new SBOM, whether the report was derived from the stored analysis, and not from the SBOM.
    #[serde(default)]
    pub used_analysis: bool,
    /// With a new SBOM, the date of the Java index if that did not identify every archive.
    #[serde(default)]
    pub incomplete_java_database: Option<u64>,
    /// Why the scan failed.
    #[serde(default)]
    pub error: Option<String>,
    /// Whether the failure is probably temporary, so that the scan is retried soon.
    #[serde(default)]
    pub is_temporary: bool,
}

/// The response to `PUT scan/results/{digest}`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ScanAccepted")]
pub struct Accepted {
    /// The log index of the change.
    pub log_id: u64,
}
