//! Warnings: conditions that need attention, but never change the cluster's health or a health check.
//!
//! `trow cluster status` and the console show every warning in the status, whatever its kind.

use trow_raft_state::{StateError, View};

use crate::text::human_duration;
use crate::types::finding::Finding;
use crate::types::status::{ClusterStatus, MemberStatus};
use crate::zones::SharedZones;

/// A component that adds warnings to the cluster status.
///
/// Any node may serve the status. A condition that only the leader sees must therefore be stored in the
/// metadata, or reported in that node's own status. Everyone with the `view` permission can read the warnings.
pub trait WarningSource: Send + Sync {
    /// Returns the current warnings. Runs on a blocking thread for each status, so it must not use the network.
    ///
    /// # Errors
    /// The metadata store cannot be read.
    fn warnings(&self, view: &View, status: &ClusterStatus) -> Result<Vec<Finding>, StateError>;
}

/// Warns about members that share a zone, or whose scrub is too slow.
pub struct MemberWarnings;

impl WarningSource for MemberWarnings {
    fn warnings(&self, _: &View, status: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        Ok(of_members(status))
    }
}

/// Returns the warnings of a status. For a node of an earlier version, they are derived from its members.
pub fn of(status: &ClusterStatus) -> Vec<Finding> {
    status.warnings.clone().unwrap_or_else(|| of_members(status))
}

fn of_members(status: &ClusterStatus) -> Vec<Finding> {
    let zones = status.members.iter().map(|member| (&*member.name, &*member.zone));
    let shared = SharedZones::from_members(zones, status.rf).map(|shared| shared.warning());
    shared.into_iter().chain(status.members.iter().filter_map(slow_scrub)).collect()
}

fn slow_scrub(member: &MemberStatus) -> Option<Finding> {
    let takes = human_duration(member.scrub.as_ref()?.too_slow_ms?);
    let text = format!(
        "{} needs {takes} to read its blobs at scrub.rate, which exceeds scrub.interval",
        member.name
    );
    Some(Finding::warning("slow_scrub", text, "increase either setting"))
}
