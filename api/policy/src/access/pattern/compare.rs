//! Compares the sets of names that two patterns match. The patterns must have no placeholders.
//!
//! Each comparison errs on the side of denying access, and takes time proportional to the product of the lengths.

use trow_raft_types::request::wildcard_match;

use super::{RepoPattern, Segment};

impl RepoPattern {
    /// Returns whether this pattern matches every name that `inner` matches. May be false although it does.
    pub(in crate::access) fn contains(&self, inner: &RepoPattern) -> bool {
        let (outer, inner) = (&self.0, &inner.0);
        // `later[j]` is whether the outer segments after the current one contain `inner[j..]`.
        let mut later: Vec<bool> = (0..=inner.len()).map(|j| j == inner.len()).collect();
        for (at, segment) in outer.iter().enumerate().rev() {
            let mut row = vec![false; inner.len() + 1];
            for j in (0..inner.len()).rev() {
                row[j] = match (segment, &inner[j]) {
                    (Segment::Any, _) => at + 1 == outer.len() || later[j] || row[j + 1],
                    // Only a `*` of the outer segment matches a `*` of the inner one.
                    (Segment::Text(outer), Segment::Text(inner)) => {
                        later[j + 1] && wildcard_match(outer, inner)
                    }
                    _ => false,
                };
            }
            later = row;
        }
        later[0]
    }

    /// Returns whether some name may match both patterns. May be true although none does.
    pub(in crate::access) fn overlaps(&self, other: &RepoPattern) -> bool {
        let (a, b) = (self.globs(), other.globs());
        // `later[j]` is whether `a[i + 1..]` and `b[j..]` overlap.
        let mut later = vec![false; b.len() + 1];
        for i in (0..=a.len()).rev() {
            let mut row = vec![false; b.len() + 1];
            for j in (0..=b.len()).rev() {
                row[j] = match (a.get(i), b.get(j)) {
                    (None, None) => true,
                    (Some(None), _) | (_, Some(None)) => later[j] || j < b.len() && row[j + 1],
                    (Some(Some(a)), Some(Some(b))) => later[j + 1] && segments_overlap(a, b),
                    _ => false,
                };
            }
            later = row;
        }
        later[0]
    }

    /// Returns the pattern of the names that match both patterns. May be `None` although there is one.
    pub(in crate::access) fn intersection(&self, other: &RepoPattern) -> Option<RepoPattern> {
        if self.contains(other) || other.contains(self) {
            return Some(if self.contains(other) { other.clone() } else { self.clone() });
        }
        let (mut a, mut b, mut common) = (&self.0[..], &other.0[..], Vec::new());
        loop {
            match (a, b) {
                ([], []) => return Some(RepoPattern(common)),
                ([Segment::Any], rest @ [_, ..]) | (rest @ [_, ..], [Segment::Any]) => {
                    return Some(RepoPattern([&common[..], rest].concat()));
                }
                ([Segment::Text(one), ..], [Segment::Text(two), ..]) if wildcard_match(one, two) => {
                    common.push(b[0].clone())
                }
                ([Segment::Text(one), ..], [Segment::Text(two), ..]) if wildcard_match(two, one) => {
                    common.push(a[0].clone())
                }
                _ => return None,
            }
            (a, b) = (&a[1..], &b[1..]);
        }
    }

    /// Returns the text of each segment, or `None` for any number of segments, including zero.
    fn globs(&self) -> Vec<Option<&str>> {
        let mut globs = Vec::with_capacity(self.0.len() + 1);
        for (at, segment) in self.0.iter().enumerate() {
            match segment {
                Segment::Any if at + 1 == self.0.len() => globs.extend([Some("*"), None]),
                Segment::Any => globs.push(None),
                Segment::Text(text) => globs.push(Some(text)),
                Segment::User | Segment::Namespace => globs.push(Some("*")),
            }
        }
        globs
    }
}

fn segments_overlap(a: &str, b: &str) -> bool {
    match (ends(a), ends(b)) {
        (None, _) => wildcard_match(b, a),
        (_, None) => wildcard_match(a, b),
        (Some((a_start, a_end)), Some((b_start, b_end))) => {
            (a_start.starts_with(b_start) || b_start.starts_with(a_start))
                && (a_end.ends_with(b_end) || b_end.ends_with(a_end))
        }
    }
}

/// Returns the text before the first `*` and after the last one.
fn ends(glob: &str) -> Option<(&str, &str)> {
    Some((glob.split_once('*')?.0, glob.rsplit_once('*')?.1))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::Placeholders;
    use super::*;

    fn pattern() -> impl Strategy<Value = RepoPattern> {
        let word = proptest::sample::select(&["a", "b", "ab", "*", "a*", "*b", "**"][..]);
        proptest::collection::vec(word, 1..4).prop_map(|words| words.join("/").parse().unwrap())
    }

    /// Returns all names of up to five segments over a small alphabet.
    fn names() -> Vec<String> {
        let words = ["a", "b", "ab", "c"];
        let longer = |names: &Vec<String>| {
            Some(names.iter().flat_map(|name| words.map(|word| format!("{name}/{word}"))).collect())
        };
        std::iter::successors(Some(words.map(str::to_owned).to_vec()), longer).take(5).flatten().collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 600, rng_seed: proptest::test_runner::RngSeed::Fixed(16), ..Default::default() })]

        #[test]
        fn containment_and_overlap_agree_with_the_names_that_match(a in pattern(), b in pattern()) {
            let matches = |pattern: &RepoPattern, name: &str| pattern.matches(name, Placeholders::default());
            let of_b: Vec<String> = names().into_iter().filter(|name| matches(&b, name)).collect();
            prop_assert!(!a.contains(&b) || of_b.iter().all(|name| matches(&a, name)));
            prop_assert_eq!(a.overlaps(&b), of_b.iter().any(|name| matches(&a, name)));
            prop_assert!(a.contains(&a));
        }
    }

    #[test]
    fn the_usual_patterns_of_a_team_lie_within_its_rule() {
        for (outer, inner, expected) in [
            ("team-a/**", "team-a/app", true),
            ("team-a/**", "team-a/*/cache/**", true),
            ("team-*/**", "team-a*/**", true),
            ("**/cache", "team-a/**/cache", true),
            ("team-a/**", "team-a", false),
            ("team-a/**", "team-a*/**", false),
            ("team-a/*", "team-a/**", false),
        ] {
            let [a, b] = [outer, inner].map(|text| text.parse::<RepoPattern>().unwrap());
            assert_eq!(a.contains(&b), expected, "{outer} {inner}");
        }
    }
}
