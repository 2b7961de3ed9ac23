//! A row for each node, with its state and its partitions.

use maud::{Markup, html};
use trow_api_admin::text::human_duration;
use trow_api_admin::types::cluster::{COPYING, MISSING, PartitionPlacement, STORED};
use trow_api_admin::types::status::{ClusterStatus, MemberCondition, MemberStatus};

use super::charts::{self, count};
use crate::markup::{self, State};

/// With more nodes than this, partitions are drawn as a bar instead of blocks.
const BLOCKS_UP_TO: usize = 12;

pub(super) fn all(status: &ClusterStatus, placement: &PartitionPlacement) -> Markup {
    let has_blocks = status.members.len() <= BLOCKS_UP_TO;
    let state_of = |member: &MemberStatus| {
        placement.nodes.iter().find(|node| node.id == member.id).map_or("", |node| node.state.as_str())
    };
    html! {
        h2 { "Nodes " @if has_blocks { small { "each block is one of " (placement.total) " partitions" } } }
        @for member in &status.members { (row(status, member, state_of(member), has_blocks)) }
        (charts::legend(placement, status.asked_at.as_deref().unwrap_or_default()))
    }
}

fn row(status: &ClusterStatus, member: &MemberStatus, state: &str, has_blocks: bool) -> Markup {
    let (has, own) =
        (count(state, STORED), count(state, STORED) + count(state, COPYING) + count(state, MISSING));
    let label = format!("{} has {has} of its {own} partitions", member.name);
    let leads = status.quorum && status.leader.as_ref() == Some(&member.name);
    let to_come = member.missing.filter(|missing| missing.blobs > 0);
    html! {
        article.node {
            div {
                h3.wrap {
                    (member.name)
                    @if leads { " " small { "leader" } }
                    @if !member.zone.is_empty() { " " small { (member.zone) } }
                }
                p { (condition(status, member, has < own || to_come.is_some())) }
            }
            @if has_blocks { (charts::blocks(state, &label)) } @else { (charts::bar(state, &label)) }
            div.room {
                @if member.is_down() {
                    p { (own) " partitions unreachable" }
                    @if let Some(peer) = &member.peer { p.soft.wrap { "last address " (peer) } }
                } @else {
                    p {
                        @if has < own { (has) " of " (own) " partitions" }
                        @else if let Some(missing) = to_come { "missing " (markup::counted(missing.blobs, "blob", "blobs")) }
                        @else if member.missing.is_none() { "counting replicas" }
                        @else if own == 0 { "no partitions" }
                        @else if own == state.len() as u64 { "all partitions" }
                        @else { "all of its " (own) " partitions" }
                    }
                    @if let Some(missing) = to_come { p.soft { (markup::size(missing.bytes)) " remaining" } }
                    @else if let Some(disk) = member.disk {
                        p.soft { (markup::size(disk.free)) " free of " (markup::size(disk.total)) }
                    }
                }
            }
        }
    }
}

/// Renders a node's state as an icon and a label.
pub(super) fn condition(status: &ClusterStatus, member: &MemberStatus, is_copying: bool) -> Markup {
    if member.is_down() {
        let silent = member.last_seen_ms.map(|ms| format!("unreachable for {}", human_duration(ms)));
        return markup::state(State::Bad, silent.as_deref().unwrap_or("unreachable"));
    }
    let (state, words) = match member.state {
        _ if !status.quorum => (State::Warn, "up, no quorum"),
        MemberCondition::Joining => (State::Working, "joining"),
        MemberCondition::Draining => (State::Working, "draining"),
        _ if is_copying => (State::Working, "up, replicating"),
        _ => (State::Up, "up"),
    };
    markup::state(state, words)
}
