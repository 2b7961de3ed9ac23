//! Health checks of a member's disk: free space, inodes and write latency.

use super::remedy::Remedies;
use super::{Severity, Verdict};
use crate::text::{human_bytes, human_duration};
use crate::types::node::{INODES_KEPT, PeerInodes};
use crate::types::status::{MemberDocument, StatusDocument};

/// A disk is nearly full if the free fraction of its bytes or inodes is below this.
const FREE: f64 = 0.1;

/// Checks the member's disk.
pub(super) fn check(verdict: &mut Verdict, status: &StatusDocument, member: &MemberDocument) {
    let (name, Some(disk)) = (&member.name, member.disk) else { return };
    let is_little = |free: u64, total: u64| (free as f64) < total as f64 * FREE;
    let make_room = Remedies::of(status).make_room(name);
    if is_little(disk.free, disk.total) {
        verdict.find(Severity::Degraded, format!("{name} has {} of disk space left", human_bytes(disk.free)));
        verdict.advise(format!("{make_room}: when the disk is full, pushes fail with 507"));
    }
    if let Some(PeerInodes { total, free }) = disk.inodes
        && (is_little(free, total) || free < INODES_KEPT)
    {
        verdict.find(Severity::Degraded, format!("{name} has {free} of {total} inodes left"));
        verdict.advise(format!(
            "{make_room}: each blob uses two inodes, and pushes fail with 507 below {INODES_KEPT}"
        ));
    }
    if let Some(speed) = disk.speed.filter(|speed| speed.slow) {
        let ms = speed.write_us / 1000;
        let what = match speed.has_stalled() {
            true => format!("has stalled: a write takes {}", human_duration(ms)),
            false => format!("is slow: a write takes {ms} ms"),
        };
        verdict.find(Severity::Degraded, format!("the disk of {name} {what}"));
        verdict.advise(format!(
            "check the disk of {name} and other workloads that use it; pushes and pulls use the other nodes' disks \
             in the meantime"
        ));
    }
}
