//! The headline of the status and the console: the most severe finding and its recommended action.

use super::remedy::Remedies;
use super::{Severity, nodes};
use crate::text::join_names;
use crate::types::status::{ClusterStatus, MemberCondition, MemberRole, MemberStatus};
use crate::zones::SharedZones;

/// The headline of a node without a cluster.
pub const NO_CLUSTER_HEADLINE: &str =
    "This node has not joined a cluster yet: it is waiting for other nodes.";

const NO_ACTION: &str = "No action is needed.";

/// Builds the headline. `finding` is the first finding with the highest `severity`.
pub(super) fn of(severity: &Severity, finding: &str, status: &ClusterStatus) -> String {
    match severity {
        Severity::Healthy | Severity::Warning => healthy(status),
        Severity::TooFew => too_few(status),
        Severity::Counting => format!("The nodes are checking their replicas. {NO_ACTION}"),
        Severity::Changing | Severity::Repairing => changing(finding, status),
        Severity::Degraded | Severity::Other(_) => degraded(finding, status),
        Severity::DataLost => match status.blobs.lost {
            1 => "1 blob is lost: see `trow lost list`.".to_owned(),
            lost => format!("{lost} blobs are lost: see `trow lost list`."),
        },
        Severity::NoQuorum => no_quorum(status),
        Severity::NoCluster => NO_CLUSTER_HEADLINE.to_owned(),
    }
}

fn healthy(status: &ClusterStatus) -> String {
    let count = status.members.len() as u64;
    let are = if count == 1 { "is" } else { "are" };
    let copies = if status.rf == 1 { "1 replica".to_owned() } else { format!("{} replicas", status.rf) };
    let zones = status.members.iter().map(|member| (&*member.name, &*member.zone));
    let caveat = SharedZones::from_members(zones, status.rf)
        .map_or("", |_| " However, some nodes share a host or zone, and would fail together.");
    format!("The cluster is healthy: {} {are} up, and every image has {copies}.{caveat}", nodes(count))
}

fn too_few(status: &ClusterStatus) -> String {
    let count = status.members.len() as u64;
    let disks = if count == 1 { "one disk".to_owned() } else { format!("{count} disks") };
    format!("Each image is on only {disks}: add {}.", nodes(u64::from(status.rf).saturating_sub(count)))
}

/// Names membership changes first, because they cause the replicas to move.
fn changing(finding: &str, status: &ClusterStatus) -> String {
    if status.restoring {
        return "A backup is being restored: pushes are rejected until it finishes.".to_owned();
    }
    let lacks = |member: &MemberStatus| member.missing.is_some_and(|missing| missing.blobs > 0);
    let are_moving = status.partitions.moving + status.blobs.away + status.blobs.under_replicated > 0;
    let leaving = MemberNames::of(status, &|member| member.state == MemberCondition::Draining);
    let joining = MemberNames::of(status, &|member| member.state == MemberCondition::Joining);
    match (leaving, joining, MemberNames::of(status, &lacks)) {
        (Some(who), ..) => who.say(
            "is draining: keep it running until it has left.",
            "are draining: keep them running until they have left.",
        ),
        (_, Some(who), _) => format!("{} {NO_ACTION}", who.say("is joining.", "are joining.")),
        (_, _, Some(who)) => {
            format!(
                "{} {NO_ACTION}",
                who.say("is rebuilding its replicas.", "are rebuilding their replicas.")
            )
        }
        _ if status.members.len() < status.rf as usize => too_few(status),
        _ if are_moving => format!("Replicas are being rebalanced. {NO_ACTION}"),
        _ => format!("{finding}. {NO_ACTION}"),
    }
}

fn degraded(finding: &str, status: &ClusterStatus) -> String {
    // A problem may be why a member seems unreachable, as when that member belongs to a second cluster.
    if let Some((member, problem)) =
        status.members.iter().find_map(|member| Some((member, member.problems.first()?)))
    {
        return format!("{} {}.", member.name, problem.text);
    }
    let remedies = Remedies::of(status);
    if let Some(who) = MemberNames::of(status, &|member| remedies.has_departed(member)) {
        let disk = remedies.disk();
        return who.say(
            &format!("stopped before it had left the cluster: keep its {disk}."),
            &format!("stopped before they had left the cluster: keep their {disk}s."),
        );
    }
    match MemberNames::of(status, &MemberStatus::is_down) {
        Some(who) if remedies.is_manual() => {
            who.say("is unreachable: restart it.", "are unreachable: restart them.")
        }
        Some(who) => who.say("is unreachable: check its Pod.", "are unreachable: check their Pods."),
        // The other findings begin with the name of a node, which keeps its case.
        None => match finding.strip_prefix("the ") {
            Some(rest) => format!("The {rest}."),
            None => format!("{finding}."),
        },
    }
}

fn no_quorum(status: &ClusterStatus) -> String {
    let is_voter = |member: &&MemberStatus| member.role == MemberRole::Voter;
    let voters = status.members.iter().filter(is_voter).count();
    let why = match MemberNames::of(status, &|member| is_voter(&member) && member.is_down()) {
        Some(who) if voters - who.0.len() <= voters / 2 => who.say("is unreachable.", "are unreachable."),
        _ => match MemberNames::of(status, &MemberStatus::abstains) {
            Some(who) => who.say(
                "may have lost log entries, and does not vote.",
                "may have lost log entries, and do not vote.",
            ),
            None => "the nodes are electing a leader.".to_owned(),
        },
    };
    format!("No quorum, pushes are rejected: {why}")
}

/// A non-empty list of member names.
struct MemberNames<'s>(Vec<&'s str>);

impl<'s> MemberNames<'s> {
    fn of(status: &'s ClusterStatus, is_meant: &dyn Fn(&MemberStatus) -> bool) -> Option<MemberNames<'s>> {
        let meant = status.members.iter().filter(|member| is_meant(member));
        let names: Vec<&str> = meant.map(|member| member.name.as_str()).collect();
        (!names.is_empty()).then_some(MemberNames(names))
    }

    fn say(&self, of_one: &str, of_many: &str) -> String {
        format!("{} {}", join_names(&self.0), if self.0.len() == 1 { of_one } else { of_many })
    }
}
