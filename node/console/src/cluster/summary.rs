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
    let supported: Vec<_> =
        status.members.iter().map(|member| (member.name.as_str(), member.max_level)).collect();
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
            (feature_level(status.level, status.level_rise, &supported))
        }
    }
}

/// Renders the feature level, but only during an upgrade. `supported` has each member's name and highest level.
fn feature_level(level: u32, rise: Option<PendingFeatureLevel>, supported: &[(&str, u32)]) -> Markup {
    let lagging = supported.iter().filter(|(_, highest)| *highest <= level);
    let lagging: Vec<&str> = lagging.map(|(name, _)| *name).collect();
    let progress = match rise {
        Some(rise) => format!("rising to {} in {}", rise.level, human_duration(rise.in_ms)),
        None if lagging.len() == supported.len() => return html! {},
        None if lagging.is_empty() => "waiting to be raised".to_owned(),
        None => format!("waiting for the upgrade of {}", markup::list(&lagging)),
    };
    html! { div { dt { "Feature level" } dd.wrap { (level) ", " (progress) } } }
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
        let shown = |rise, [a, b, c]: [u32; 3]| {
            feature_level(13, rise, &[("n1", a), ("n2", b), ("n3", c)]).into_string()
        };
        assert_eq!(shown(None, [13, 13, 13]), "");
        assert!(shown(None, [13, 14, 13]).contains(">13, waiting for the upgrade of n1 and n3<"));
        assert!(shown(None, [14, 14, 14]).contains(">13, waiting to be raised<"));
        let rise = PendingFeatureLevel { level: 14, in_ms: 45_000 };
        assert!(shown(Some(rise), [14, 14, 14]).contains(">13, rising to 14 in 45 s<"));
    }
}
