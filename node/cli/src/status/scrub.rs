//! The scrub warnings in `trow cluster status`.

use trow_api_admin::text::human_duration;
use trow_api_admin::types::status::{ClusterStatus, MemberStatus};

/// Returns a line for each member whose `scrub.rate` is too low for `scrub.interval`.
pub(super) fn too_slow(status: &ClusterStatus) -> String {
    let line = |member: &MemberStatus| {
        let (name, takes) = (&member.name, human_duration(member.scrub.as_ref()?.too_slow_ms?));
        Some(format!(
            "\nscrub       {name} needs {takes} to read its blobs at scrub.rate, which exceeds scrub.interval: \
             increase either setting"
        ))
    };
    status.members.iter().filter_map(line).collect()
}
