//! Adapts a table to a terminal: relative times, abbreviated digests and findings, and fewer columns.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use trow_api_admin::text::pluralize;

use super::{GAP, Table};
use crate::ls::short_digest;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// The header of every column that contains a [`ScanSummary`](trow_api_admin::types::scan::ScanSummary).
const FINDINGS: &str = "VULNERABILITIES";

/// The headers of the columns that may be adapted.
#[derive(Clone, Copy, Default)]
pub(super) struct Columns {
    pub(super) times: &'static [&'static str],
    pub(super) digests: &'static [&'static str],
    pub(super) droppable: &'static [&'static str],
}

/// Makes all tables of this process fit standard output, if that is a terminal.
pub fn fit_to_terminal() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

pub(super) fn terminal_width() -> Option<usize> {
    let size = console::Term::stdout().size_checked().filter(|_| IS_ENABLED.load(Ordering::Relaxed));
    size.map(|(_, columns)| columns.into())
}

impl Table {
    /// Formats the table for a terminal. No cell is cut, so the essential columns may still exceed `width`.
    pub(crate) fn fitted(mut self, width: usize, now: SystemTime) -> String {
        let Columns { times, digests, droppable } = self.columns;
        self.rewrite(times, |cell| each_word(cell, |word| relative(word, now)));
        let is_too_wide =
            |table: &Table| table.widths().iter().map(|it| it + GAP.len()).sum::<usize>() > width + GAP.len();
        if is_too_wide(&self) {
            self.rewrite(digests, |cell| {
                each_word(cell, |word| word.parse().ok().as_ref().map(short_digest))
            });
            self.rewrite(&[FINDINGS], |cell| most_severe(cell).unwrap_or_else(|| cell.to_owned()));
        }
        // Columns without content go first.
        let mut order = droppable.to_vec();
        order.sort_by_key(|head| self.column(head).is_some_and(|at| self.has_content(at)));
        let mut omitted = 0;
        for head in order {
            if let Some(at) = self.column(head).filter(|_| is_too_wide(&self)) {
                omitted += u64::from(self.has_content(at));
                self.rows.iter_mut().for_each(|row| drop(row.remove(at)));
            }
        }
        match omitted {
            0 => self.aligned(),
            _ => format!("{}\n({} omitted: use -o wide)", self.aligned(), pluralize(omitted, "column")),
        }
    }

    fn column(&self, head: &str) -> Option<usize> {
        self.rows.first()?.iter().position(|other| other == head)
    }

    fn has_content(&self, column: usize) -> bool {
        self.rows.iter().skip(1).any(|row| !matches!(&*row[column], "" | "-"))
    }

    fn rewrite(&mut self, heads: &[&str], new: impl Fn(&str) -> String) {
        for at in Vec::from_iter(heads.iter().filter_map(|head| self.column(head))) {
            for cell in self.rows.iter_mut().skip(1).map(|row| &mut row[at]) {
                *cell = new(cell);
            }
        }
    }
}

fn each_word(cell: &str, new: impl Fn(&str) -> Option<String>) -> String {
    Vec::from_iter(cell.split(' ').map(|word| new(word).unwrap_or_else(|| word.to_owned()))).join(" ")
}

/// Abbreviates `1 high, 2 medium, 3 low` to `1 high, 5 more`, and keeps the caveats that follow.
fn most_severe(summary: &str) -> Option<String> {
    let end = [" (", " for "].iter().filter_map(|start| summary.find(start)).min();
    let (counts, caveats) = summary.split_at(end.unwrap_or(summary.len()));
    let (first, others) = counts.split_once(", ").filter(|(_, others)| others.contains(", "))?;
    let count = |text: &str| text.split_once(' ')?.0.parse::<u32>().ok().map(u64::from);
    Some(format!("{first}, {} more{caveats}", others.split(", ").map(count).sum::<Option<u64>>()?))
}

/// Formats an RFC 3339 time as `5 min ago` or `in 3 days`, rounded towards now.
fn relative(time: &str, now: SystemTime) -> Option<String> {
    let age = now.duration_since(humantime::parse_rfc3339(time).ok()?);
    let span = match age.clone().unwrap_or_else(|ahead| ahead.duration()).as_secs() {
        seconds @ ..60 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    };
    Some(if age.is_ok() { format!("{span} ago") } else { format!("in {span}") })
}

#[cfg(test)]
mod tests {
    use trow_raft_types::Digest;

    use super::*;

    fn now() -> SystemTime {
        humantime::parse_rfc3339("2027-01-10T12:00:00Z").unwrap()
    }

    #[test]
    fn times_are_relative_in_both_directions() {
        for (time, expected) in [
            ("2027-01-10T11:59:15Z", Some("45 s ago")),
            ("2027-01-10T10:30:00.500Z", Some("89 min ago")),
            ("2027-01-09T12:00:00Z", Some("24 h ago")),
            ("2027-04-10T12:00:00Z", Some("in 90 days")),
            ("never", None),
        ] {
            assert_eq!(relative(time, now()).as_deref(), expected);
        }
    }

    #[test]
    fn abbreviated_findings_keep_the_worst_severity_and_every_caveat() {
        for (summary, expected) in [
            ("1 critical, 2 high, 3 low", Some("1 critical, 5 more")),
            ("1 high, 2 medium, 3 low (outdated, incomplete)", Some("1 high, 5 more (outdated, incomplete)")),
            ("1 high, 2 medium, 3 low for amd64, arm64", Some("1 high, 5 more for amd64, arm64")),
            ("1 high, 2 low", None),
            ("not scanned, failed, outdated", None),
        ] {
            assert_eq!(most_severe(summary).as_deref(), expected);
        }
    }

    #[test]
    fn a_narrow_terminal_loses_only_as_much_as_necessary_and_says_so() {
        let digest = Digest::sha256(b"").to_string();
        let mut table = Table::new(["TAG", "DIGEST", "PUSHED", "BY", "PULLED"])
            .times(&["PUSHED"])
            .digests(&["DIGEST"])
            .droppable(&["BY", "PULLED", "DIGEST"]);
        table.row(["v1", &digest, "2027-01-10T11:55:00Z", "robot+ci", "-"].map(str::to_owned));
        let last_lines =
            |width| Vec::from_iter(table.clone().fitted(width, now()).lines().skip(1)).join("\n");
        assert_eq!(last_lines(200), format!("v1   {digest}  5 min ago  robot+ci  -"));
        assert_eq!(last_lines(45), "v1   sha256:e3b0c44298fc  5 min ago  robot+ci");
        assert_eq!(last_lines(44), "v1   sha256:e3b0c44298fc  5 min ago\n(1 column omitted: use -o wide)");
        assert_eq!(last_lines(1), "v1   5 min ago\n(2 columns omitted: use -o wide)");
        assert!(table.to_string().contains("2027-01-10T11:55:00Z"));
    }
}
