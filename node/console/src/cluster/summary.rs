//! The summary section of the cluster page.

use std::collections::BTreeMap;

use maud::{Markup, html};
use trow_api_admin::text::human_duration;
use trow_api_admin::types::cluster::HealthSummary;
use trow_api_admin::types::status::{ClusterStatus, PendingFeatureLevel};

use crate::markup::{self, counted, number};

/// Renders the summary. `policy` is the link to the policy page.
pub(super) fn all(status: &ClusterStatus, verdict: &HealthSummary, policy: &str) -> Markup {
    let blobs = &status.blobs;
    let each = u64::from(status.rf).min(status.members.len() as u64);
    let some = |count: u64| if count == 0 { "none".to_owned() } else { number(count) };
    html! {
        h2 { "Summary" }
        dl.facts {
            div {
                dt { "Fault tolerance" }
                dd { @if verdict.spare == 0 { "none" } @else { (counted(verdict.spare, "node", "nodes")) } }
            }
            div {
                dt { "Blobs, on " (counted(each, "node", "nodes")) " each" }
                dd { (some(blobs.durable)) @if blobs.durable > 0 { ", totalling " (markup::size(blobs.bytes)) } }
            }
            div {
                dt { "Under-replicated" }
                dd {
                    @match (blobs.under_replicated, blobs.counted) {
                        (count, true) => { (some(count)) }
                        (0, false) => { (markup::counting()) }
                        (count, false) => { "at least " (number(count)) }
                    }
                }
            }
            div { dt { "Lost" } dd { (some(blobs.lost)) } }
            div { dt { "Raft log" } dd { (log_progress(status)) } }
            div {
                dt { "Image policy" }
                dd {
                    @match status.policy_revision {
                        Some(revision) => { a href=(policy) { "revision " (number(revision)) } }
                        None => { a href=(policy) { "none" } ": all images are allowed" }
                    }
                }
            }
            div { dt { "Version" } dd.wrap { (versions(status)) } }
            (feature_level(status.level, status.level_rise, status.members.iter().map(|member| member.max_level)))
        }
    }
}

/// Renders the feature level, but only during an upgrade: while a member supports a higher one.
fn feature_level(
    level: u32,
    rise: Option<PendingFeatureLevel>,
    mut supported: impl Iterator<Item = u32>,
) -> Markup {
    html! {
        @if rise.is_some() || supported.any(|highest| highest > level) {
            div {
                dt { "Feature level" }
                dd {
                    (level)
                    @match rise {
                        Some(rise) => { ", rising to " (rise.level) " in " (human_duration(rise.in_ms)) }
                        None => { ", until all nodes are upgraded" }
                    }
                }
            }
        }
    }
}

fn log_progress(status: &ClusterStatus) -> String {
    let has_it = status.members.iter().filter(|member| member.applied >= Some(status.applied)).count();
    match status.members.len() {
        all if has_it == all => format!("entry {} on all nodes", number(status.applied)),
        all => format!("entry {} on {has_it} of {all} nodes", number(status.applied)),
    }
}

/// Describes the versions of the reachable nodes.
fn versions(status: &ClusterStatus) -> String {
    let mut nodes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in status.members.iter().filter(|member| !member.is_down()) {
        nodes
            .entry(member.version.as_deref().unwrap_or("an earlier version"))
            .or_default()
            .push(&member.name);
    }
    let said = nodes.iter().map(|(version, names)| match names.len() == status.members.len() {
        true => format!("{version} on all nodes"),
        false => format!("{version} on {}", markup::list(names)),
    });
    said.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_feature_level_is_shown_only_during_an_upgrade() {
        let shown = |rise, supported: [u32; 3]| feature_level(13, rise, supported.into_iter()).into_string();
        assert_eq!(shown(None, [13, 13, 13]), "");
        assert!(shown(None, [13, 14, 13]).contains("<dd>13, until all nodes are upgraded</dd>"));
        let rise = PendingFeatureLevel { level: 14, in_ms: 45_000 };
        assert!(shown(Some(rise), [14, 14, 14]).contains("<dd>13, rising to 14 in 45 s</dd>"));
    }
}
