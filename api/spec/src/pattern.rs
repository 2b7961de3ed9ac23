//! Glob patterns for repository names, matched segment by segment.
//!
//! A pattern consists of slash-separated segments. Where hosts are matched, the first segment is the host. `*`
//! matches any part of one segment. `**` as a whole segment matches one or more segments at the end of a
//! pattern, and zero or more elsewhere.
//!
//! A pattern without `*` matches only itself: `docker.io` does not match `docker.io.example.com`. Matching time
//! is proportional to the product of the pattern length and the name length.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

pub use trow_raft_types::request::wildcard_match;

/// Maximum pattern length, in bytes.
const LENGTH_MAX: usize = 512;

/// A glob pattern for repository names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pattern(Arc<str>);

/// The error for an invalid pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected a pattern such as docker.io/library/* or ghcr.io/acme/**: segments may contain lowercase letters, \
     digits, '.', '_', '-', ':' and '*', and ** must be a whole segment"
)]
pub struct InvalidPattern;

impl FromStr for Pattern {
    type Err = InvalidPattern;

    fn from_str(text: &str) -> Result<Self, InvalidPattern> {
        let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-:*".contains(&b);
        let segment = |segment: &str| {
            let stars = segment.contains("**") && segment != "**";
            !segment.is_empty() && !stars && segment.bytes().all(plain)
        };
        if text.len() > LENGTH_MAX || !text.split('/').all(segment) {
            return Err(InvalidPattern);
        }
        Ok(Pattern(text.into()))
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Pattern {
    /// Returns the pattern `**`, which matches every name.
    pub fn anything() -> Pattern {
        Pattern("**".into())
    }

    /// Returns whether the pattern matches `name`.
    pub fn matches(&self, name: &str) -> bool {
        glob_match(&self.0, name)
    }
}

/// Returns whether `pattern`, which may contain any characters, matches `name`.
pub fn glob_match(pattern: &str, name: &str) -> bool {
    if !pattern.contains('*') {
        return pattern == name;
    }
    let pattern: Vec<&str> = pattern.split('/').collect();
    let name: Vec<&str> = name.split('/').collect();
    // `rest[i]` is whether the remaining pattern matches the name from segment `i`. It is computed back to front.
    let mut rest: Vec<bool> = (0..=name.len()).map(|at| at == name.len()).collect();
    for (segment, is_last) in pattern.iter().rev().zip(std::iter::once(true).chain(std::iter::repeat(false)))
    {
        rest = (0..=name.len())
            .map(|at| match *segment {
                "**" if is_last => at < name.len(),
                "**" => rest[at..].contains(&true),
                one => name.get(at).is_some_and(|name| rest[at + 1] && wildcard_match(one, name)),
            })
            .collect();
    }
    rest[0]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(pattern: &str, matches: &[&str], others: &[&str]) {
        let parsed: Pattern = pattern.parse().unwrap();
        matches.iter().for_each(|name| assert!(parsed.matches(name), "{pattern} does not match {name}"));
        others.iter().for_each(|name| assert!(!parsed.matches(name), "{pattern} matches {name}"));
    }

    #[test]
    fn segments_are_matched_whole() {
        check(
            "docker.io/library/nginx",
            &["docker.io/library/nginx"],
            &["docker.io/library/nginx2", "docker.io/library", "x/docker.io/library/nginx"],
        );
        check(
            "docker.io/**",
            &["docker.io/a", "docker.io/a/b"],
            &["docker.io", "docker.io.example.com/a", "xdocker.io/a"],
        );
        check(
            "docker.io/library/*",
            &["docker.io/library/x"],
            &["docker.io/library", "docker.io/library/x/y"],
        );
        check("ghcr.io/acme/**", &["ghcr.io/acme/a/b"], &["ghcr.io/acme", "ghcr.io/acme2/a"]);
        check("**", &["a", "a/b/c"], &[]);
        check("**/secret", &["secret", "a/secret", "a/b/secret"], &["a/secrets", "secret/a"]);
        check("a/**/z", &["a/z", "a/b/z", "a/b/c/z"], &["a/b", "z", "a"]);
        check("**/**", &["a", "a/b"], &[]);
    }

    #[test]
    fn a_star_stays_within_its_segment() {
        check(
            "*.example.com/**",
            &["a.example.com/x", "a.b.example.com/x"],
            &["example.com/x", "a/b.example.com/x"],
        );
        check("old-*", &["old-", "old-x"], &["old", "old-x/y", "bold-x"]);
        check("a*b*c", &["abc", "axbxc", "abbcc"], &["ab", "acb", "abcd"]);
        check("*", &["a"], &["a/b"]);
        check("aa*aa", &["aaaa", "aaxaa"], &["aaa"]);
    }

    #[test]
    fn what_is_no_pattern_is_refused() {
        for bad in ["", "/", "a/", "/a", "a//b", "a/***", "a**", "A/b", "a b", "ä", "[a]", "a/{b}"] {
            assert!(bad.parse::<Pattern>().is_err(), "{bad:?}");
        }
        assert!("a".repeat(LENGTH_MAX + 1).parse::<Pattern>().is_err());
    }

    #[test]
    fn many_stars_take_no_long_time() {
        let pattern: Pattern = vec!["**"; 100].join("/").parse().unwrap();
        assert!(pattern.matches(&vec!["a"; 128].join("/")));
        let pattern: Pattern = format!("{}b", "a*".repeat(250)).parse().unwrap();
        assert!(!pattern.matches(&"a".repeat(255)));
    }
}
