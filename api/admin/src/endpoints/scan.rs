//! Vulnerability scanning.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::Digest;

use crate::endpoint::{Access, Binary, Empty, Json, JsonLines, endpoint};
use crate::types::contents::Sbom;
use crate::types::scan::search::{ScanOverview, SearchLine};
use crate::types::scan::worker::{Accepted, Poll, ScanQueue, Submission};
use crate::types::scan::{ImageScan, ScanDecision, ScanStatus};

/// Returns the vulnerabilities of an image.
///
/// Requires a login and pull permission. An upstream image is resolved as in a pull.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetImageScan {
    /// A pushed or upstream image, with a tag or a digest.
    pub name: String,
    /// The host under which the client reaches this registry, which `name` may start with.
    pub host: Option<String>,
    /// The sort order of the findings. The default is `severity`.
    pub order: Option<FindingOrder>,
    /// Return only the findings that have a fix.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fixable: bool,
    /// The number of findings to return. The default is all.
    pub n: Option<usize>,
    /// The number of findings to skip.
    pub after: Option<usize>,
}
endpoint!(GetImageScan: GET "scan/image", Access::Authenticated, Empty => Json<ImageScan>);

/// Requests a scan of an image, unless it has a result from the current database.
///
/// Requires a login and pull permission. The response has no findings.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RequestScan {
    /// A pushed or upstream image, with a tag or a digest.
    pub name: String,
    /// The host under which the client reaches this registry, which `name` may start with.
    pub host: Option<String>,
    /// Read the layers again and recreate the SBOM, even if the result is current.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recreate: bool,
}
endpoint!(RequestScan: POST "scan/image", Access::Authenticated, Empty => Json<ImageScan>);

/// Applies the image policy's `vulnerabilities` condition to an image, with its exceptions and its grace period.
///
/// Requires a login and pull permission. No other part of the policy is checked.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetScanDecision {
    /// A pushed or upstream image, with a tag or a digest.
    pub name: String,
    /// The host under which the client reaches this registry, which `name` may start with.
    pub host: Option<String>,
    /// The digest to evaluate, in case the tag has moved.
    pub digest: Option<Digest>,
    /// The namespace in which the image would run. The default is `default`.
    pub namespace: Option<String>,
}
endpoint!(GetScanDecision: GET "scan/decision", Access::Authenticated, Empty => Json<ScanDecision>);

/// Returns the SBOM of a scanned image as CycloneDX JSON, compressed with gzip.
///
/// Requires a login and pull permission.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetScanSbom {
    /// A pushed or upstream image, with a tag or a digest.
    pub name: String,
    /// The host under which the client reaches this registry, which `name` may start with.
    pub host: Option<String>,
    /// The platform of an index, such as `linux/arm64`. Required if several are scanned.
    pub platform: Option<String>,
}
endpoint!(GetScanSbom: GET "scan/sbom", Access::Authenticated, Empty => Binary);

/// Lists the images that have a vulnerability or a package, or else all images with findings.
///
/// Covers the repositories that the caller may pull from. Workloads and `running` also require `view`. The response
/// is incomplete unless its last line has `is_complete`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SearchVulnerabilities {
    /// The ID of a vulnerability, such as `CVE-2021-44228`, or a URL with one. Without `package`, any other word also
    /// matches like that parameter.
    pub id: Option<String>,
    /// Part of the name of a package, its source package or its file.
    pub package: Option<String>,
    /// List only the images of Kubernetes workloads that run or will run.
    #[serde(default)]
    pub running: bool,
    /// Consider only the findings that have a fix.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fixable: bool,
    /// List each vulnerability with its numbers of images and workloads, instead of the images. Cannot be combined with
    /// `id` or `package`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_id: bool,
    /// The number of images or vulnerabilities to list. Further ones are only counted. The default is all.
    pub n: Option<usize>,
}
endpoint!(SearchVulnerabilities: GET "scan/search", Access::Authenticated, Empty => JsonLines<SearchLine>);

/// Counts the images with critical findings, and lists the worst five.
///
/// Covers the running images if they are tracked and the caller has `view`, and otherwise all images. Either are limited
/// to the repositories that the caller may pull from. Above 1,000 images, it returns the previous count and starts a new one.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetScanOverview {}
endpoint!(GetScanOverview: GET "scan/overview", Access::Authenticated, Empty => Json<ScanOverview>);

/// Lists the packages that the scanner found in an image.
///
/// Requires a login and pull permission. It has no licenses: see `GET scan/sbom` for the whole document.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetScanPackages {
    /// A pushed or upstream image, with a tag or a digest.
    pub name: String,
    /// List only the packages whose name contains this text.
    pub package: Option<String>,
}
endpoint!(GetScanPackages: GET "scan/packages", Access::Authenticated, Empty => Json<Sbom>);

/// Returns the state of the scan worker, its queue and its failures.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GetScanStatus {}
endpoint!(GetScanStatus: GET "scan/status", Access::VIEW, Empty => Json<ScanStatus>);

/// Reports the worker's state, and returns the next images to scan.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct PollScanQueue {}
endpoint!(PollScanQueue: POST "scan/queue", Access::SCAN, Json<Poll> => Json<ScanQueue>);

/// Stores the result or the failure of a scan.
///
/// A result is rejected if its manifest no longer exists, or if the stored result has a newer database.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SubmitScan {
    /// The digest of the scanned manifest.
    pub digest: Digest,
}
endpoint!(SubmitScan: PUT "scan/results/{digest}", Access::SCAN, Json<Submission> => Json<Accepted>);

/// Returns the analysis that was submitted with the SBOM of a manifest.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetScanAnalysis {
    /// The digest of the scanned manifest.
    pub digest: Digest,
}
endpoint!(GetScanAnalysis: GET "scan/results/{digest}/analysis", Access::SCAN, Empty => Binary);

/// The order of a list of findings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum FindingOrder {
    /// Most severe first.
    #[default]
    Severity,
    /// By the vulnerability's ID.
    Id,
    /// By the package's name.
    Package,
    /// Findings with a fix first.
    Fix,
    /// Most recently published first.
    Published,
}
