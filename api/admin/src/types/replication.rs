//! The status and verification of replication rules.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::replication::Mode;

use crate::text::human_duration;

/// The reason why all rules of a cluster are held.
pub const RESTORED: &str = "the cluster was restored or recovered";
/// The maximum number of names in a [`RunRequest`].
pub const RUN_NAMES_MAX: usize = 100;

/// The response to `GET replication/status`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReplicationStatus {
    /// The revision of the replication policy, or 0 if there is none.
    pub revision: u64,
    /// The rules, in the order of the policy.
    pub rules: Vec<RuleStatus>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// The progress of one rule.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RuleStatus {
    /// The rule's name.
    pub name: String,
    /// `copy`, `migrate` or `secondary`.
    pub mode: String,
    /// The remote that it copies from or to.
    pub remote: String,
    /// Whether it copies to the remote.
    #[serde(default)]
    pub pushes: bool,
    /// Whether the rule is running.
    pub phase: Phase,
    /// The reason why it is held, if it is.
    #[serde(default)]
    pub held_because: Option<String>,
    /// The reason why it makes no progress, if any.
    pub problem: Option<String>,
    /// Whether a pass is due or is still listing the source.
    pub listing: bool,
    /// The start of the last pass whose images have all arrived (RFC 3339). Null until there is one.
    pub caught_up_at: Option<String>,
    /// The time since then, in milliseconds. Until there is one, it counts from when the rule was set, or for a
    /// secondary from 1970.
    pub lag_ms: u64,
    /// The lag above which an alert fires, in milliseconds.
    pub max_lag_ms: u64,
    /// The time of the last pull that was relayed to the source (RFC 3339), to within a minute.
    pub last_relayed_at: Option<String>,
    /// The number of repositories found so far.
    pub repositories: u64,
    /// The number of those that were listed, and whose images were each tried once.
    pub repositories_done: u64,
    /// The number of tags, manifests and repository listings that are waiting.
    pub waiting: u64,
    /// The number of those that have failed and will be retried.
    pub failed: u64,
    /// The number of tags that were copied.
    pub copied_tags: u64,
    /// The number of manifests that were copied.
    pub copied_manifests: u64,
    /// The number of blob bytes that were downloaded or uploaded.
    pub copied_bytes: u64,
    /// The number of times that a tag was changed on both sides, and the local one was kept.
    pub conflicts: u64,
    /// The failures that are retried next.
    pub failures: Vec<RuleFailure>,
    /// Warnings about repositories that belong to an earlier rule, about tags that the remote has deleted since they
    /// were pushed, and about what a secondary has not copied or deleted.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Whether a rule is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// It copies.
    Active,
    /// It has `paused: true`.
    Paused,
    /// It waits for approval.
    Held,
    /// It has no effect any more.
    Finished,
}

/// An image or repository that failed to copy.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RuleFailure {
    /// The local name.
    pub image: String,
    /// The cause of the last failure.
    pub reason: String,
    /// The number of attempts.
    pub attempts: u32,
}

/// The body of `POST replication/rules/{rule}/run`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RunRequest {
    /// Up to 100 repositories and images of the source. If there are none, a pass starts.
    #[serde(default)]
    pub names: Vec<String>,
}

/// The response to `POST replication/rules/{rule}/run`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RunResponse {
    /// The names that were not queued because neither the source nor this registry has them.
    pub absent: Vec<String>,
}

/// A line of the response to `POST replication/rules/{rule}/verify`. The last one is `done`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum VerifyEvent {
    /// The counts so far. It is sent every second.
    Progress(VerifyCounts),
    /// A reference that is not the same on both sides, or could not be checked.
    Finding(Finding),
    /// Something that the verification does not cover.
    Note {
        /// The message.
        text: String,
    },
    /// The final counts.
    Done(VerifyCounts),
}

/// The result for one reference or repository.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The local name, or the source's name if there is no local one.
    pub image: String,
    /// The result.
    pub result: VerifyResult,
    /// The details.
    pub reason: String,
}

/// The state of a reference, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VerifyResult {
    /// It has the same digest here, with all its manifests and blobs.
    Same,
    /// It was handled, and has been changed or deleted here.
    ChangedHere,
    /// A secondary has it, although the primary does not.
    Extra,
    /// It, or a part of it, has not been copied.
    Missing,
    /// The source lacks a part of it.
    BrokenAtSource,
    /// This registry cannot store it.
    Unsupported,
    /// A request failed, so its state is unknown.
    Failed,
}

/// The number of references with each result.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs, reason = "the fields are the variants of `VerifyResult`")]
pub struct VerifyCounts {
    pub same: u64,
    pub changed_here: u64,
    #[serde(default)]
    pub extra: u64,
    pub missing: u64,
    pub broken_at_source: u64,
    pub unsupported: u64,
    pub failed: u64,
    /// The size of the blobs that remain to be copied.
    pub bytes_to_copy: u64,
}

impl RuleStatus {
    /// Returns whether the rule makes the cluster a read-only secondary, or did until it was finished.
    pub fn is_secondary(&self) -> bool {
        self.mode == Mode::Secondary.as_str()
    }

    /// Returns the lag for display, unless it has no meaning.
    pub fn lag(&self) -> Option<String> {
        match self.phase {
            Phase::Finished => None,
            // The site may lack images of any age.
            _ if self.is_secondary() && self.caught_up_at.is_none() => Some("unknown".to_owned()),
            _ => Some(human_duration(self.lag_ms)),
        }
    }

    /// Returns the reason why the rule is held. Earlier versions have only one, and omit it.
    pub fn hold_reason(&self) -> &str {
        self.held_because.as_deref().unwrap_or(RESTORED)
    }
}

impl Phase {
    /// Returns the name that is shown to users.
    pub fn as_str(self) -> &'static str {
        match self {
            Phase::Active => "active",
            Phase::Paused => "paused",
            Phase::Held => "held",
            Phase::Finished => "finished",
        }
    }
}

impl VerifyResult {
    /// Returns the name that is shown to users.
    pub fn as_str(self) -> &'static str {
        match self {
            VerifyResult::Same => "same",
            VerifyResult::ChangedHere => "changed here",
            VerifyResult::Extra => "extra",
            VerifyResult::Missing => "missing",
            VerifyResult::BrokenAtSource => "broken at source",
            VerifyResult::Unsupported => "unsupported",
            VerifyResult::Failed => "failed",
        }
    }
}

impl VerifyCounts {
    /// Counts one result.
    pub fn add(&mut self, result: VerifyResult) {
        *match result {
            VerifyResult::Same => &mut self.same,
            VerifyResult::ChangedHere => &mut self.changed_here,
            VerifyResult::Extra => &mut self.extra,
            VerifyResult::Missing => &mut self.missing,
            VerifyResult::BrokenAtSource => &mut self.broken_at_source,
            VerifyResult::Unsupported => &mut self.unsupported,
            VerifyResult::Failed => &mut self.failed,
        } += 1;
    }

    /// Returns the number of results that make the verification fail.
    pub fn problems(&self) -> u64 {
        self.extra + self.missing + self.broken_at_source + self.unsupported + self.failed
    }
}
