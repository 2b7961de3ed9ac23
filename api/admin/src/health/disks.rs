//! Health checks of a member's disk: free space, inodes and write latency.

use super::remedy::Remedies;
use super::{Diagnosis, Severity};
use crate::text::{human_bytes, human_duration};
use crate::types::finding::{LOW_DISK_SPACE, LOW_INODES};
use crate::types::node::{PeerInodes, RESERVED_INODES};
use crate::types::status::{ClusterStatus, MemberStatus};

/// A disk is nearly full if the free fraction of its bytes or inodes is below this.
const FREE_RATIO_MIN: f64 = 0.1;

/// Checks the member's disk.
pub(super) fn check(verdict: &mut Diagnosis, status: &ClusterStatus, member: &MemberStatus) {
    let (name, Some(disk)) = (&member.name, member.disk) else { return };
    let is_little = |free: u64, total: u64| (free as f64) < total as f64 * FREE_RATIO_MIN;
    let make_room = Remedies::of(status).free_space(name);
    if is_little(disk.free, disk.total) {
        verdict.add_finding(
            LOW_DISK_SPACE,
            Severity::Degraded,
            format!("{name} has {} of disk space left", human_bytes(disk.free)),
        );
        verdict.advise(format!("{make_room}: when the disk is full, pushes can fail with 507"));
    }
    if let Some(PeerInodes { total, free }) = disk.inodes
        && (is_little(free, total) || free < RESERVED_INODES)
    {
        verdict.add_finding(
            LOW_INODES,
            Severity::Degraded,
            format!("{name} has {free} of {total} inodes left"),
        );
        verdict.advise(format!(
            "{make_room}: each blob uses two inodes, and pushes can fail with 507 below {RESERVED_INODES}"
        ));
    }
    if let Some(speed) = disk.speed.filter(|speed| speed.slow) {
        let ms = speed.write_us / 1000;
        let what = match speed.has_stalled() {
            true => format!("has stalled: a write takes {}", human_duration(ms)),
            false => format!("is slow: a write takes {ms} ms"),
        };
        verdict.add_finding("slow_disk", Severity::Degraded, format!("the disk of {name} {what}"));
        verdict.advise(format!(
            "check the disk of {name} and other workloads that use it; pushes and pulls use the other nodes' disks \
             in the meantime"
        ));
    }
}
