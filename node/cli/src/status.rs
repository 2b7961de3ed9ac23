//! The text output of `trow cluster status`: the health summary and recommended actions, then the details.
//!
//! As in the console, the first line says whether anything is wrong. Every finding has a recommended action,
//! even if it is to do nothing.

#[cfg(test)]
mod tests;

use trow_api_admin::health::Diagnosis;
use trow_api_admin::text::{human_bytes, human_duration};
use trow_api_admin::types::status::{ClusterStatus, MissingReplicas, PendingFeatureLevel};
use trow_api_admin::warnings;

use super::escape::escape;
use super::table::Table;

/// Formats the health summary on one line.
pub(crate) fn summary(status: &ClusterStatus) -> String {
    Diagnosis::of(status).summary(status)
}

/// Formats the full status.
pub(crate) fn report(status: &ClusterStatus) -> String {
    let blobs = &status.blobs;
    let quorum = if status.quorum { "yes" } else { "NO" };
    let stale = if status.stale { " (stale: last known state)" } else { "" };
    let level: String = level(status).iter().map(|what| format!("\nlevel       {what}")).collect();
    let notes: String = warnings::of(status)
        .iter()
        .map(|warning| format!("\n  note: {}", escape(&warning.with_action())))
        .collect();
    let backup = status
        .last_backup_at
        .as_ref()
        .map_or("none recorded".to_owned(), |at| format!("last succeeded at {at}"));
    let verdict = Diagnosis::of(status);
    // The headline of a healthy cluster says it all.
    let findings =
        if verdict.is_empty() { String::new() } else { format!("\n{}", verdict.with_advice(status)) };
    let state = match status.state_hash_at {
        0 => String::new(),
        at => format!(", state {} at {at}", status.state_hash),
    };
    format!(
        "{}{findings}{notes}\n\n{}\n\ncluster     {}{stale}\nquorum      {quorum}, leader {}, term {}, level {}, applied \
         {}{state}{level}\npartitions  {} of {} ready, {} moving\nblobs       {} durable ({}), replication \
         factor {}, {}, {} misplaced, {} lost\nbackup      {backup}\npolicy      {}",
        verdict.headline(status),
        members(status),
        status.cluster_id.as_deref().unwrap_or("(none yet)"),
        status.leader.as_deref().unwrap_or("-"),
        status.term,
        status.level,
        status.applied,
        status.partitions.ready,
        status.partitions.total,
        status.partitions.moving,
        blobs.durable,
        human_bytes(blobs.bytes),
        status.rf,
        match (blobs.under_replicated, blobs.counted) {
            (count, true) => format!("{count} under-replicated"),
            (0, false) => "under-replicated count pending".to_owned(),
            (count, false) => format!("at least {count} under-replicated"),
        },
        blobs.away,
        blobs.lost,
        match status.policy_revision {
            Some(revision) => format!("revision {revision}"),
            None => "no policy is set: every image is allowed".to_owned(),
        },
    )
}

fn members(status: &ClusterStatus) -> Table {
    let none = || "-".to_owned();
    let mut members = Table::new([
        "NAME", "ID", "ZONE", "ROLE", "STATE", "CLIENT", "PEER", "APPLIED", "SEEN", "MISSING", "FREE",
        "UPLOADS",
    ])
    .droppable(&["UPLOADS", "PEER", "ID", "APPLIED", "ZONE", "CLIENT", "SEEN"]);
    for member in &status.members {
        members.row([
            member.name.clone(),
            member.id.clone(),
            if member.zone.is_empty() { none() } else { member.zone.clone() },
            if status.leader.as_ref() == Some(&member.name) {
                format!("leader,{}", member.role.as_str())
            } else {
                member.role.as_str().to_owned()
            },
            member.state.as_str().to_owned(),
            member.client.clone().unwrap_or_else(none),
            member.peer.clone().unwrap_or_else(none),
            member.applied.map_or_else(none, |applied| applied.to_string()),
            member.last_seen_ms.map_or_else(none, |ms| match ms {
                0 => "now".to_owned(),
                ms => format!("{} ago", human_duration(ms)),
            }),
            member.missing.map_or_else(none, missing),
            member.disk.map_or_else(none, |disk| {
                format!("{} of {}", human_bytes(disk.free), human_bytes(disk.total))
            }),
            member.uploads.map_or_else(none, |uploads| {
                format!("{} ({})", uploads.sessions, human_bytes(uploads.bytes))
            }),
        ]);
    }
    members
}

/// Formats the replicas that a member has yet to fetch, with the estimated time.
fn missing(missing: MissingReplicas) -> String {
    let MissingReplicas { blobs, bytes, done_in_ms } = missing;
    let rest = done_in_ms.map_or_else(String::new, |ms| format!(", about {}", human_duration(ms)));
    match blobs {
        0 => "0".to_owned(),
        blobs => format!("{blobs} ({}){rest}", human_bytes(bytes)),
    }
}

/// Describes the pending feature level increase, and the members that block a further one.
pub(crate) fn level(status: &ClusterStatus) -> Vec<String> {
    let rises = status.level_rise.map(|PendingFeatureLevel { level, in_ms }| {
        let left = human_duration(in_ms);
        format!(
            "the feature level rises to {level} in {left}, and rollback is possible until then; `trow cluster \
             upgrade --finish` raises it now"
        )
    });
    let highest = status.members.iter().map(|member| member.max_level).max().unwrap_or_default();
    let lagging = status.members.iter().filter(|member| member.max_level < highest);
    let lagging: Vec<&str> = lagging.map(|member| member.name.as_str()).collect();
    let stays = (!lagging.is_empty()).then(|| {
        let (names, level) = (lagging.join(", "), status.level_rise.map_or(status.level, |rise| rise.level));
        format!("the feature level stays at {level} until a version that supports {highest} runs on {names}")
    });
    rises.into_iter().chain(stays).collect()
}
