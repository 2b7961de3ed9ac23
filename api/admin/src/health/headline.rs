//! The headline of the status and the console: the most severe finding and its recommended action.

use super::remedy::Remedies;
use super::{Severity, nodes};
use crate::text::listed;
use crate::types::status::{MemberDocument, StatusDocument};

/// The headline of a node without a cluster.
pub const NOT_BORN: &str = "This node has not joined a cluster yet: it is waiting for other nodes.";

const NOTHING: &str = "No action is needed.";

/// Builds the headline. `finding` is the first finding with the highest `severity`.
pub(super) fn of(severity: Severity, finding: &str, status: &StatusDocument) -> String {
    match severity {
        Severity::Healthy => healthy(status),
        Severity::TooFew => too_few(status),
        Severity::Counting => format!("The nodes are checking their replicas. {NOTHING}"),
        Severity::Changing | Severity::Repairing => changing(finding, status),
        Severity::Degraded => degraded(finding, status),
        Severity::DataLost => match status.blobs.lost {
            1 => "1 blob is lost: see `trow lost list`.".to_owned(),
            lost => format!("{lost} blobs are lost: see `trow lost list`."),
        },
        Severity::NoQuorum => no_quorum(status),
        Severity::NoCluster => NOT_BORN.to_owned(),
    }
}

fn healthy(status: &StatusDocument) -> String {
    let count = status.members.len() as u64;
    let are = if count == 1 { "is" } else { "are" };
    let copies = if status.rf == 1 { "1 replica".to_owned() } else { format!("{} replicas", status.rf) };
    format!("The cluster is healthy: {} {are} up, and every image has {copies}.", nodes(count))
}

fn too_few(status: &StatusDocument) -> String {
    let count = status.members.len() as u64;
    let disks = if count == 1 { "one disk".to_owned() } else { format!("{count} disks") };
    format!("Each image is on only {disks}: add {}.", nodes(u64::from(status.rf).saturating_sub(count)))
}

/// Names membership changes first, because they cause the replicas to move.
fn changing(finding: &str, status: &StatusDocument) -> String {
    if status.restoring {
        return "A backup is being restored: pushes are rejected until it finishes.".to_owned();
    }
    let lacks = |member: &MemberDocument| member.missing.is_some_and(|missing| missing.blobs > 0);
    let are_moving = status.partitions.moving + status.blobs.away + status.blobs.under_replicated > 0;
    let leaving = Named::of(status, &|member| member.state == "draining");
    let joining = Named::of(status, &|member| member.state == "joining");
    match (leaving, joining, Named::of(status, &lacks)) {
        (Some(who), ..) => who.say(
            "is draining: keep it running until it has left.",
            "are draining: keep them running until they have left.",
        ),
        (_, Some(who), _) => format!("{} {NOTHING}", who.say("is joining.", "are joining.")),
        (_, _, Some(who)) => {
            format!("{} {NOTHING}", who.say("is rebuilding its replicas.", "are rebuilding their replicas."))
        }
        _ if status.members.len() < status.rf as usize => too_few(status),
        _ if are_moving => format!("Replicas are being rebalanced. {NOTHING}"),
        _ => format!("{finding}. {NOTHING}"),
    }
}

fn degraded(finding: &str, status: &StatusDocument) -> String {
    // A problem may be why a member seems unreachable, as when that member belongs to a second cluster.
    if let Some((member, problem)) =
        status.members.iter().find_map(|member| Some((member, member.problems.first()?)))
    {
        return format!("{} {}.", member.name, problem.text);
    }
    match Named::of(status, &MemberDocument::is_down) {
        Some(who) if Remedies::of(status).is_by_hand() => {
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

fn no_quorum(status: &StatusDocument) -> String {
    let is_voter = |member: &&MemberDocument| member.role == "voter";
    let voters = status.members.iter().filter(is_voter).count();
    let why = match Named::of(status, &|member| is_voter(&member) && member.is_down()) {
        Some(who) if voters - who.0.len() <= voters / 2 => who.say("is unreachable.", "are unreachable."),
        _ => match Named::of(status, &MemberDocument::abstains) {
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
struct Named<'s>(Vec<&'s str>);

impl<'s> Named<'s> {
    fn of(status: &'s StatusDocument, is_meant: &dyn Fn(&MemberDocument) -> bool) -> Option<Named<'s>> {
        let meant = status.members.iter().filter(|member| is_meant(member));
        let names: Vec<&str> = meant.map(|member| member.name.as_str()).collect();
        (!names.is_empty()).then_some(Named(names))
    }

    fn say(&self, of_one: &str, of_many: &str) -> String {
        format!("{} {}", listed(&self.0), if self.0.len() == 1 { of_one } else { of_many })
    }
}
