//! Finds example names that both a rule and other patterns cover, for warnings.
//!
//! Examples are guessed and then checked. Each is therefore real, but an overlap of intricate patterns may be missed.

use std::collections::BTreeSet;

use trow_raft_types::RepoName;

use super::Rule;

/// The number of wildcard patterns on each side that are combined with each other.
const COMBINED_MAX: usize = 32;

impl Rule {
    /// Returns patterns that match at least the local names of the rule's repositories.
    pub fn local_patterns(&self) -> Vec<String> {
        let (source, target) = &self.prefix;
        let local = |pattern: String| {
            let segments: Vec<&str> = pattern.split('/').collect();
            let replaced = segments
                .iter()
                .take(source.split_terminator('/').count())
                .take_while(|one| **one != "**")
                .count();
            target
                .split_terminator('/')
                .chain(segments[replaced..].iter().copied())
                .collect::<Vec<_>>()
                .join("/")
        };
        self.patterns().map(local).collect()
    }

    /// Returns local names that the rule covers, chosen so that some match `others` if any name does.
    pub fn examples(&self, others: &[String]) -> BTreeSet<RepoName> {
        let own = self.local_patterns();
        let wildcards = |patterns: &[String]| -> Vec<String> {
            patterns.iter().filter(|pattern| pattern.contains('*')).take(COMBINED_MAX).cloned().collect()
        };
        let mut names: Vec<String> =
            own.iter().chain(others).map(|one| one.replace("**", "*").replace('*', "x")).collect();
        for a in wildcards(&own) {
            for b in wildcards(others) {
                let lengths = [&a, &b].map(|pattern| pattern.split('/').count());
                names.extend(
                    [lengths[0].max(lengths[1]), lengths[0] + lengths[1]]
                        .map(|length| combine(&a, &b, length)),
                );
            }
        }
        names
            .iter()
            .filter_map(|name| name.parse().ok())
            .filter(|name| self.source_name(name).is_some())
            .collect()
    }
}

/// Returns a name that has the literal parts of both patterns, with `length` segments if their `**` allow that.
fn combine(a: &str, b: &str, length: usize) -> String {
    let expand = |pattern: &str| {
        let added = length - pattern.split('/').count();
        pattern.replacen("**", &format!("{}*", "*/".repeat(added)), 1).replace("**", "*")
    };
    let (a, b) = (expand(a), expand(b));
    let segment = |(a, b): (&str, &str)| match (split(a), split(b)) {
        (None, _) => a.to_owned(),
        (_, None) => b.to_owned(),
        (Some(a), Some(b)) => {
            let longer = |at: usize| if a[at].len() > b[at].len() { a[at] } else { b[at] };
            format!("{}{}x{}{}", longer(0), a[1], b[1], longer(2)).replace('*', "x")
        }
    };
    a.split('/').zip(b.split('/')).map(segment).collect::<Vec<_>>().join("/")
}

/// Splits a segment into the parts before its first `*`, between that and the last, and after the last.
fn split(segment: &str) -> Option<[&str; 3]> {
    let (start, rest) = segment.split_once('*')?;
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    Some([start, middle, end])
}
