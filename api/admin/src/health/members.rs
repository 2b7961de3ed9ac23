//! Health checks of one member: membership state, log lag, readiness and reported problems.

use super::{Diagnosis, Severity, disks};
use crate::types::node::{LOG_DIVERGED, PeerScrub};
use crate::types::scrub::RESYNC_REMEDY;
use crate::types::status::{ClusterStatus, Lag, MemberCondition, MemberRole, MemberStatus};

/// Earlier versions do not report lag. A member counts as lagging if it is more than this many entries behind.
const LAG_THRESHOLD: u64 = 1024;

pub(super) fn check(verdict: &mut Diagnosis, status: &ClusterStatus, member: &MemberStatus) {
    let findings_before = verdict.findings.len();
    for problem in &member.problems {
        verdict.add_finding(&problem.kind, Severity::Degraded, format!("{} {}", member.name, problem.text));
        verdict.advise(&problem.remedy);
    }
    membership(verdict, member);
    if !member.problems.iter().any(|problem| problem.kind == LOG_DIVERGED) {
        log(verdict, status, member);
    }
    if let Some(PeerScrub { problem: Some(problem), remedy: Some(remedy), .. }) = &member.scrub {
        verdict.add_finding("metadata_problem", Severity::Degraded, format!("{} {problem}", member.name));
        if remedy == RESYNC_REMEDY { verdict.advise_waiting(remedy) } else { verdict.advise(remedy) }
    }
    let is_explained = verdict.findings.len() > findings_before;
    disks::check(verdict, status, member);
    if !is_explained {
        readiness(verdict, status, member);
    }
}

fn membership(verdict: &mut Diagnosis, member: &MemberStatus) {
    let name = &member.name;
    match member.state {
        MemberCondition::Joining => {
            verdict.add_finding("node_joining", Severity::Changing, format!("{name} is joining"));
            verdict.advise_waiting("nothing: it becomes a full member when it has caught up");
        }
        MemberCondition::Draining if !member.is_down() => {
            verdict.add_finding("node_draining", Severity::Changing, format!("{name} is draining"));
            verdict.advise(format!(
                "keep {name} running until it has left; use `trow cluster drain {name}` to wait for that"
            ));
        }
        _ => {}
    }
}

fn log(verdict: &mut Diagnosis, status: &ClusterStatus, member: &MemberStatus) {
    let name = &member.name;
    let behind = member.applied.map_or(0, |applied| status.applied.saturating_sub(applied));
    if member.lag == Some(Lag::Stalled) && member.state != MemberCondition::Joining {
        // The node that responds may be the stalled one.
        let leader = status.members.iter().find(|member| status.leader.as_ref() == Some(&member.name));
        let lead = leader.and_then(|leader| leader.applied?.checked_sub(member.applied?));
        let behind = if behind > 0 { behind } else { lead.unwrap_or(0).max(1) };
        verdict.add_finding(
            "log_stalled",
            Severity::Degraded,
            format!("{name} is not applying log entries, and is {behind} behind"),
        );
        verdict.advise(format!(
            "this is normal while {name} receives a snapshot; otherwise see its log and the leader's, and replace \
             it if it was restored from an older copy"
        ));
    } else if member.lag.is_some() || behind > LAG_THRESHOLD {
        verdict.add_finding(
            "log_lagging",
            Severity::Changing,
            format!("{name} is {behind} log entries behind"),
        );
        verdict.advise_waiting(format!(
            "nothing while it catches up; if this persists, check the disk and the log of {name}"
        ));
    }
}

fn readiness(verdict: &mut Diagnosis, status: &ClusterStatus, member: &MemberStatus) {
    let (name, Some(reason)) = (&member.name, &member.not_ready) else { return };
    // A new node is not ready until it has its replicas, and that has a finding of its own.
    let is_copying = status.partitions.moving > 0 || member.missing.is_some_and(|missing| missing.blobs > 0);
    let is_new = reason.starts_with("joining") || reason.starts_with("starting");
    if member.role == MemberRole::Voter && !(is_copying && is_new) {
        verdict.add_finding("node_not_ready", Severity::Degraded, format!("{name} is not ready: {reason}"));
        verdict.advise(format!("if {name} does not become ready, see its log"));
    }
}
