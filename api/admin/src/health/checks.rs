//! The cluster health checks.
//!
//! Every finding has a recommended action, even if it is to do nothing.

use std::time::Duration;

use trow_raft_types::member::write_quorum;

use super::remedy::Remedies;
use super::{Diagnosis, LOST_BLOBS_ADVICE, Severity, members, nodes};
use crate::text::{human_duration, join_names, pluralize};
use crate::types::finding::RecommendedAction;
use crate::types::status::{ClusterStatus, MemberCondition, MemberRole, MemberStatus};

/// Reports that the node has not joined a cluster yet.
pub(super) fn no_cluster(verdict: &mut Diagnosis, status: &ClusterStatus) {
    verdict.add_finding(
        "no_cluster",
        Severity::NoCluster,
        "this node has not joined a cluster yet".to_owned(),
    );
    verdict.advise(Remedies::of(status).bootstrap());
}

/// Runs all checks.
pub(super) fn run(verdict: &mut Diagnosis, status: &ClusterStatus) {
    quorum(verdict, status);
    restore(verdict, status);
    lost(verdict, status);
    status.members.iter().filter(|member| member.is_down()).for_each(|member| down(verdict, status, member));
    replicas(verdict, status);
    status.members.iter().for_each(|member| members::check(verdict, status, member));
    too_few_nodes(verdict, status);
}

fn quorum(verdict: &mut Diagnosis, status: &ClusterStatus) {
    if status.quorum {
        return;
    }
    let voters: Vec<&MemberStatus> = status.members.iter().filter(|m| m.role == MemberRole::Voter).collect();
    let silent: Vec<&str> = voters.iter().filter(|m| m.is_down()).map(|m| m.name.as_str()).collect();
    let answer = voters.len() - silent.len();
    verdict.add_finding(
        "no_quorum",
        Severity::NoQuorum,
        format!("{answer} of {} voters are reachable from this node", voters.len()),
    );
    if voters.iter().any(|voter| voter.abstains()) {
        verdict.advise("a voter abstains from elections until the others have responded, see below");
    } else if answer > voters.len() / 2 {
        verdict.advise(
            "a leader election is in progress: try again in a moment, and see the nodes' logs if this persists",
        );
    } else {
        let start = Remedies::of(status).start(&silent);
        verdict.advise(format!(
            "{start}, or fix the network between the nodes; the cluster then recovers automatically"
        ));
    }
    verdict.advise(
        "until then, writes are rejected, pulls by digest work, and tags and this status may be stale",
    );
    let may_be_gone = |member: &&MemberStatus| {
        member.is_down()
            && member.last_seen_ms.is_none_or(|ago| Duration::from_millis(ago) >= POSSIBLY_LOST_AFTER)
    };
    if voters.iter().copied().filter(may_be_gone).count() * 2 >= voters.len() {
        verdict.advise(
            "only if they are permanently lost: run `trow recover --dry-run`, see docs/operations/lost-quorum.md",
        );
    }
}

fn restore(verdict: &mut Diagnosis, status: &ClusterStatus) {
    if status.restoring {
        verdict.add_finding(
            "restoring",
            Severity::Changing,
            "a backup is being restored, and pushes are rejected".to_owned(),
        );
        verdict.advise(
            "if `trow restore` is no longer running, run it again or abort with `trow restore --cancel`",
        );
    }
}

fn lost(verdict: &mut Diagnosis, status: &ClusterStatus) {
    let lost = status.blobs.lost;
    if lost > 0 {
        let are = if lost == 1 { "blob is" } else { "blobs are" };
        verdict.add_finding("lost_blobs", Severity::DataLost, format!("{lost} {are} missing from all nodes"));
        verdict.advise("run `trow lost list` to see the images that cannot be pulled");
        verdict.advise(LOST_BLOBS_ADVICE);
    }
}

fn down(verdict: &mut Diagnosis, status: &ClusterStatus, member: &MemberStatus) {
    let name = &member.name;
    verdict.add_finding(
        "node_unreachable",
        Severity::Degraded,
        match member.last_seen_ms {
            Some(ms) => format!("{name} has been unreachable for {}", human_duration(ms)),
            None => format!("{name} has been unreachable since this node started"),
        },
    );
    if !status.quorum {
        return;
    }
    let may_be_lost = member
        .silent_ms
        .or(member.last_seen_ms)
        .is_some_and(|ms| Duration::from_millis(ms) >= POSSIBLY_LOST_AFTER);
    let remedies = Remedies::of(status);
    if remedies.has_departed(member) {
        verdict.advise(format!(
            "keep the {} of {name} until it has left the cluster, because it may have the only replica of some blobs",
            remedies.disk()
        ));
        verdict.advise(format!("if its drain makes no progress, {}", remedies.start(&[name])));
        if may_be_lost {
            verdict.advise(format!(
                "only if its {} is permanently lost: `trow cluster remove {name}`",
                remedies.disk()
            ));
        }
        return;
    }
    let start = remedies.restart(name);
    let up = status.members.iter().filter(|member| member.state == MemberCondition::Up).count() as u64;
    let room = up >= u64::from(status.rf);
    verdict.advise(match (room, member.repair_in_ms) {
        (true, Some(0)) => format!("{start}; its replicas are being rebuilt on other nodes"),
        (true, Some(ms)) => {
            format!("{start}; otherwise its replicas are rebuilt on other nodes in {}", human_duration(ms))
        }
        (true, None) => start,
        (false, _) => {
            let are = if up == 1 { "remaining node is" } else { &format!("{up} remaining nodes are") };
            let copies = status.rf;
            format!("{start}, or add a node: the {are} not enough for {copies} replicas of each blob")
        }
    });
    // Removing a node that was only slow would discard its replicas.
    if may_be_lost {
        let down = status.members.iter().filter(|member| member.is_down()).count();
        // A new blob has only this many replicas when it is acknowledged.
        let may_have_last_replica = down >= write_quorum(status.rf, status.members.len());
        verdict.advise(match may_have_last_replica {
            true => format!(
                "keep the disk of {name}, which may have the last replica of some blobs; only {}",
                Remedies::of(status).replace(name)
            ),
            false => Remedies::of(status).replace(name),
        });
    }
}

fn replicas(verdict: &mut Diagnosis, status: &ClusterStatus) {
    let blobs = &status.blobs;
    let members =
        status.members.iter().filter(|member| member.state != MemberCondition::Joining).count() as u64;
    let goal = u64::from(status.rf).min(members);
    let down = status.members.iter().any(MemberStatus::is_down);
    let worst = if down { Severity::Degraded } else { Severity::Repairing };
    let moving = status.partitions.moving;
    if blobs.under_replicated == 0 && blobs.counted && blobs.away == 0 && moving == 0 {
        return;
    }
    let first = verdict.findings.len();
    if !blobs.counted {
        uncounted(verdict, status);
    }
    if blobs.under_replicated > 0 {
        let copies = if goal == 1 { "1 replica".to_owned() } else { format!("{goal} replicas") };
        verdict.add_finding(
            "under_replicated",
            worst,
            format!("{} below {copies}", count_with_verb(blobs.under_replicated, "blob")),
        );
    }
    if blobs.away > 0 {
        verdict.add_finding(
            "misplaced_blobs",
            Severity::Repairing,
            format!("{} waiting to be rebalanced", count_with_verb(blobs.away, "blob")),
        );
    }
    if moving > 0 {
        verdict.add_finding(
            "moving_partitions",
            Severity::Repairing,
            format!("{} moving", count_with_verb(moving, "partition")),
        );
    }
    // Waiting may not help while a node is down, and that node's own advice says what does.
    if !down {
        let nothing = if verdict.has_advice() { "nothing else" } else { "nothing" };
        let advice = format!(
            "{nothing}: replication is automatic; use `trow cluster wait --for settled` to wait for it"
        );
        verdict.recommend(first, RecommendedAction::automatic(advice));
    }
    let longest = status.members.iter().filter_map(|member| member.missing?.done_in_ms).max();
    if let Some(ms) = longest.filter(|_| moving > 0 && status.stateful_set.is_some()) {
        // Add 50 percent, plus Helm's default of five minutes.
        let (takes, minutes) = (human_duration(ms), ms / 40_000 + 5);
        verdict.advise(format!(
            "replication will finish in about {takes}: run `helm upgrade --wait` with at least `--timeout \
             {minutes}m`"
        ));
    }
}

/// Reports members that are still checking their files, so that the replication status is unknown.
fn uncounted(verdict: &mut Diagnosis, status: &ClusterStatus) {
    let answer = status.members.iter().filter(|member| !member.is_down());
    let counting: Vec<&str> =
        answer.filter(|member| member.missing.is_none()).map(|member| member.name.as_str()).collect();
    let who = match counting.as_slice() {
        [] => "this node is".to_owned(),
        [one] => format!("{one} is"),
        more => format!("{} are", join_names(more)),
    };
    let what = "still checking local files, so the replication status is not known yet";
    verdict.add_finding("counting_replicas", Severity::Counting, format!("{who} {what}"));
}

/// Checks for fewer members than the replication factor.
fn too_few_nodes(verdict: &mut Diagnosis, status: &ClusterStatus) {
    let members =
        status.members.iter().filter(|member| member.state != MemberCondition::Joining).count() as u64;
    let wanted = u64::from(status.rf);
    // Members that are down have findings of their own.
    if members >= wanted || status.members.iter().any(MemberStatus::is_down) {
        return;
    }
    let (on, more) = (nodes(members), wanted - members);
    verdict.add_finding(
        "too_few_nodes",
        Severity::TooFew,
        format!("each blob is on {on}, but replication.factor is {wanted}"),
    );
    let meanwhile = match members {
        1 => "until then, a disk failure loses data",
        2 => "until then, pushes fail while either node is down",
        _ => "until then, fault tolerance is lower than configured",
    };
    verdict.advise(format!("{}; {meanwhile}", Remedies::of(status).add(more, wanted)));
}

/// `1 blob is` or `3 blobs are`.
fn count_with_verb(count: u64, what: &str) -> String {
    format!("{} {}", pluralize(count, what), if count == 1 { "is" } else { "are" })
}

/// A member that is unreachable for this long may be permanently lost, since a restart takes less time.
/// Removing it is not recommended any earlier.
pub const POSSIBLY_LOST_AFTER: Duration = Duration::from_secs(30);
