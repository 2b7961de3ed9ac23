//! What the status says about the scrub: nothing while all is well.

use trow_api_admin::text::human_duration;
use trow_api_admin::types::status::{MemberDocument, StatusDocument};

/// A line for each member whose rate does not let it keep the interval.
pub(super) fn too_slow(status: &StatusDocument) -> String {
    let line = |member: &MemberDocument| {
        let (name, takes) = (&member.name, human_duration(member.scrub.as_ref()?.too_slow_ms?));
        Some(format!(
            "\nscrub       {name} needs {takes} to read its blobs at scrub.rate, which exceeds scrub.interval: \
             increase either setting"
        ))
    };
    status.members.iter().filter_map(line).collect()
}
