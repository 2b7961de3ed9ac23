//! Replication charts: a block for each partition of a node, and the replica lines at the top of every page.

use std::fmt::Write as _;

use maud::{Markup, html};
use trow_api_admin::types::cluster::{COPYING, MISSING, PartitionPlacement, STORED};

use crate::markup;

/// The number of blocks per column.
const ROWS: usize = 8;
/// The distance between blocks.
const STEP: usize = 7;
/// The maximum number of replica lines.
const LINES_MAX: usize = 5;

/// The partition states that are drawn, with their CSS classes and legend labels.
const KINDS: [(u8, &str, &str); 3] = [
    (STORED, "held", "complete"),
    (COPYING, "coming", "replicating"),
    (MISSING, "absent", "node unreachable"),
];

/// Counts the partitions in `state` that have this letter.
pub(super) fn count(state: &str, letter: u8) -> u64 {
    state.bytes().filter(|other| *other == letter).count() as u64
}

/// Renders the SVG patterns that fill [`blocks`].
pub(super) fn patterns() -> Markup {
    html! {
        svg.off aria-hidden="true" {
            defs {
                @for (letter, class, _) in KINDS {
                    pattern id=(class) width=(STEP) height=(STEP) patternUnits="userSpaceOnUse" { (block(letter, class, 5.5)) }
                }
            }
        }
    }
}

fn block(letter: u8, class: &str, side: f32) -> Markup {
    // A hollow block is inset so that its stroke stays inside.
    let inset = if letter == MISSING { 0.5 } else { 0.0 };
    html! { rect class=(class) x=(inset) y=(inset) width=(side - 2.0 * inset) height=(side - 2.0 * inset) rx="0.8" {} }
}

/// Renders the partitions of one node as blocks.
pub(super) fn blocks(state: &str, label: &str) -> Markup {
    let size = format!("0 0 {} {}", (state.len().div_ceil(ROWS) * STEP).saturating_sub(1), ROWS * STEP - 1);
    html! {
        svg.blocks viewBox=(size) role="img" aria-label=(label) {
            @for (letter, class, _) in KINDS {
                @if count(state, letter) > 0 { path fill={ "url(#" (class) ")" } d=(outline(state.as_bytes(), letter)) {} }
            }
        }
    }
}

/// Renders the partitions of one node as a bar, for large clusters.
pub(super) fn bar(state: &str, label: &str) -> Markup {
    let parts =
        [("b", count(state, STORED)), ("coming", count(state, COPYING)), ("rest", count(state, MISSING))];
    markup::bar(label, &parts, state.len() as u64)
}

/// Renders the legend for the states in use, and the time of the status.
pub(super) fn legend(placement: &PartitionPlacement, asked_at: &str) -> Markup {
    html! {
        p.key {
            @for (letter, class, words) in KINDS {
                @if placement.nodes.iter().any(|node| count(&node.state, letter) > 0) {
                    span { svg viewBox="0 0 9 9" aria-hidden="true" { (block(letter, class, 9.0)) } (words) }
                }
            }
            span data-asked=(asked_at) { "updated at " (markup::time_of(asked_at)) }
        }
    }
}

/// Returns an SVG path that covers all blocks with this letter. Adjacent equal columns share rectangles.
fn outline(state: &[u8], letter: u8) -> String {
    let columns: Vec<Vec<bool>> =
        state.chunks(ROWS).map(|column| column.iter().map(|other| *other == letter).collect()).collect();
    let (mut path, mut x) = (String::new(), 0);
    for same in columns.chunk_by(|a, b| a == b) {
        let (width, mut y) = (same.len() * STEP, 0);
        for run in same[0].chunk_by(|a, b| a == b) {
            let height = run.len() * STEP;
            if run[0] {
                let _ = write!(path, "M{x} {y}h{width}v{height}h-{width}z");
            }
            y += height;
        }
        x += width;
    }
    path
}

/// Renders a line per replica, whose length is the share of partitions with at least that many replicas.
/// Without permission to view the cluster, renders a neutral line.
pub(crate) fn replica_lines(placement: Option<&PartitionPlacement>) -> Markup {
    let Some(placement) = placement.filter(|placement| placement.total > 0) else {
        return html! { div.copies.unknown {} };
    };
    let has = |at: usize| {
        placement.nodes.iter().filter(|node| node.state.as_bytes().get(at) == Some(&STORED)).count()
    };
    let copies: Vec<usize> = (0..placement.total).map(has).collect();
    let (total, wanted) = (placement.total, placement.rf as usize);
    // If lines must be omitted, omit the first ones, which are the last to show a gap.
    let lines = wanted.saturating_sub(LINES_MAX)..wanted;
    html! {
        svg.copies #copies data-live viewBox={ "0 0 " (total) " " (lines.len().max(3) * 3 - 1) } preserveAspectRatio="none"
            aria-hidden="true" {
            @for (row, line) in lines.enumerate() {
                path d={ "M0 " (row * 3) "h" (total) "v2H0z" } {}
                rect y=(row * 3) width=(copies.iter().filter(|count| **count > line).count()) height="2" {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_node_is_one_rectangle_and_a_gap_is_left_out() {
        assert_eq!(outline(&[STORED; 1024], STORED), "M0 0h896v56h-896z");
        assert_eq!(outline(b"hhhhhhhhhhcchhhh", STORED), "M0 0h7v56h-7zM7 0h7v14h-7zM7 28h7v28h-7z");
        assert_eq!(outline(b"hhhhhhhhhhcchhhh", COPYING), "M7 14h7v14h-7z");
    }
}
