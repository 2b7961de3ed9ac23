//! Types for `audit?count_by=…` and `audit?order=newest`. Times are RFC 3339.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to `GET audit?count_by=…`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditCounts {
    /// The counts, highest first.
    pub counts: Vec<AuditCount>,
    /// The number of events omitted from `counts` because there are too many distinct keys.
    pub others: u64,
    /// Known gaps in the audit log.
    pub gaps: Vec<AuditGap>,
    /// False if the query timed out before counting the newest records.
    pub complete: bool,
}

/// The number of audit events with one key.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditCount {
    /// The user, repository or event type. Empty for records without that field.
    pub key: String,
    /// The number of events, including repeats.
    pub count: u64,
    /// The time of the latest event (RFC 3339).
    pub last: String,
}

/// A gap in the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditGap {
    /// The time when the gap was last recorded (RFC 3339).
    pub time: String,
    /// The node whose records are missing. Null if the gap affects all nodes.
    pub node: Option<String>,
    /// The cause of the gap.
    pub reason: String,
}

/// The response to `GET audit?order=newest`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditEventList {
    /// The audit records, newest first, excluding gap records.
    pub events: Vec<serde_json::Value>,
    /// The `after` value for the next page, which may be empty. Null if there are no older records.
    pub next: Option<String>,
    /// Known gaps in the searched time range.
    pub gaps: Vec<AuditGap>,
    /// False if the query timed out before the page was full.
    pub complete: bool,
}

/// The response to an audit query with `count_by` or `order`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum AuditResult {
    /// The response with `count_by`.
    Counts(AuditCounts),
    /// The response with `order`.
    Page(AuditEventList),
}
