//! Severities and their counts. Each has its own colour, and always its name.

use maud::{Markup, html};
use trow_api_admin::types::scan::ScanSummary;
use trow_api_admin::types::scan::worker::SAMPLE_SCANNER;
use trow_api_policy::vulnerability::{Counts, Severity};

use crate::markup::{self, State, number};

/// The number of severities that a row of a list names.
const BRIEF: usize = 2;

pub(crate) fn label(severity: Severity) -> Markup {
    html! { span class={ "severity " (severity) } { (severity) } }
}

pub(crate) fn sample_mark() -> Markup {
    html! { span.badge title="The demo's findings are made up" { (SAMPLE_SCANNER) } }
}

/// Renders the counts with the reasons to doubt them. Only a complete and recent scan without findings looks healthy.
pub(crate) fn summary(summary: &ScanSummary) -> Markup {
    with_caveats(summary, first(summary.counts, usize::MAX))
}

/// Like [`summary`], but names only the worst severities.
pub(crate) fn brief(summary: &ScanSummary) -> Markup {
    with_caveats(summary, worst(summary.counts))
}

/// Renders the counts of the worst severities, and the number of other findings.
pub(crate) fn worst(counts: Counts) -> Markup {
    first(counts, BRIEF)
}

fn first(counts: Counts, shown: usize) -> Markup {
    let others: u64 = counts.nonzero().skip(shown).map(|(_, count)| count).sum();
    html! {
        @for (severity, count) in counts.nonzero().take(shown) {
            span class={ "severity " (severity) } { (number(count)) " " (severity) } " "
        }
        @if others > 0 { span.soft.others { "+" (number(others)) " more" } }
    }
}

fn with_caveats(summary: &ScanSummary, counts: Markup) -> Markup {
    if summary.counts == Counts::default() {
        return markup::state(if summary.is_clean() { State::Up } else { State::Warn }, summary.to_string());
    }
    let mut notes = summary.caveats();
    notes.extend((!summary.only_for.is_empty()).then(|| format!("for {}", summary.only_for.join(", "))));
    html! { span.counts { (counts) } @if !notes.is_empty() { span.sub { (notes.join(", ")) } } }
}

/// Renders a tile for each severity, with the number of its findings that have a fix.
pub(crate) fn tiles(all: Counts, fixable: Counts) -> Markup {
    let rated = Severity::RATED.into_iter().rev().map(|(_, severity)| severity);
    html! {
        dl.tiles #severities {
            @for severity in rated.chain((all.unknown > 0).then_some(Severity::Unknown)) {
                div {
                    dt { (label(severity)) }
                    dd { b { (number(all.get(severity))) } " " span.soft { (number(fixable.get(severity))) " with a fix" } }
                }
            }
        }
    }
}
