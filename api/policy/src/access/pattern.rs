//! Repository patterns. They extend [`trow_api_spec::pattern`] with the placeholders `<user>` and
//! `<namespace>`, each of which matches one segment.

mod compare;

use std::str::FromStr;

use trow_api_spec::pattern::Pattern;
use trow_api_spec::upstream_name::{ROOT, normalized};
use trow_raft_types::request::wildcard_match;

/// A repository pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RepoPattern(Vec<Segment>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Segment {
    /// `**`.
    Any,
    Text(String),
    User,
    Namespace,
}

/// The values of `<user>` and `<namespace>`. A placeholder without a value matches nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Placeholders<'a> {
    pub(super) user: Option<&'a str>,
    pub(super) namespace: Option<&'a str>,
}

impl<'a> Placeholders<'a> {
    /// Returns all values that can affect a match against `name`. Any segment could be a user name or a namespace.
    pub(super) fn candidates_for(name: &'a str) -> impl Iterator<Item = Placeholders<'a>> {
        let both =
            |it| [Placeholders { user: it, namespace: None }, Placeholders { user: None, namespace: it }];
        name.split('/').map(Some).flat_map(both).chain([Placeholders::default()])
    }
}

impl FromStr for RepoPattern {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<RepoPattern, &'static str> {
        let expected = "expected a lowercase repository pattern without a tag, such as team/app, team/*, team/**, \
            home/<user>/** or f/docker.io/**";
        let text = with_library(&normalized(text));
        // The port is not normalized yet if the host contains `*`.
        let has_port = |at: usize| at == 1 && text.split('/').next() == Some(ROOT);
        let segment = |(at, segment): (usize, &str)| match segment {
            "**" => Ok(Segment::Any),
            "<user>" => Ok(Segment::User),
            "<namespace>" => Ok(Segment::Namespace),
            _ if segment.parse::<Pattern>().is_err() || segment.contains(':') && !has_port(at) => {
                Err(expected)
            }
            _ => {
                Ok(Segment::Text(without_default_port(&segment.replace(':', "__"), has_port(at)).to_owned()))
            }
        };
        if text.len() > 512 {
            return Err("a pattern must not exceed 512 characters");
        }
        text.split('/').enumerate().map(segment).collect::<Result<_, _>>().map(RepoPattern)
    }
}

/// Expands `f/docker.io/nginx` to `f/docker.io/library/nginx`. This is unambiguous, because Docker Hub has no
/// single-segment repository names.
fn with_library(pattern: &str) -> String {
    match pattern.strip_prefix("f/docker.io/").filter(|name| !name.contains('/') && *name != "**") {
        Some(name) => format!("f/docker.io/library/{name}"),
        None => pattern.to_owned(),
    }
}

/// Strips port 443 from a host. Otherwise, `example.com:443` would bypass an `except` for `example.com`.
fn without_default_port(segment: &str, is_host: bool) -> &str {
    segment.strip_suffix("__443").filter(|_| is_host).unwrap_or(segment)
}

/// Splits a name into segments, normalized for matching.
fn segments(name: &str) -> impl Iterator<Item = &str> + Clone {
    let is_upstream = name.split('/').next() == Some(ROOT);
    name.split_terminator('/')
        .enumerate()
        .map(move |(at, segment)| without_default_port(segment, is_upstream && at == 1))
}

impl RepoPattern {
    /// Returns the pattern as text, with `*` for each placeholder.
    pub(super) fn to_glob(&self) -> String {
        let segments = self.0.iter().map(|segment| match segment {
            Segment::Any => "**",
            Segment::Text(text) => text,
            Segment::User | Segment::Namespace => "*",
        });
        segments.collect::<Vec<_>>().join("/")
    }

    pub(super) fn matches(&self, name: &str, values: Placeholders<'_>) -> bool {
        // `rest` is the unmatched part of the name. On a mismatch, backtrack to `retry`, just after the last `**`.
        let (mut at, mut rest) = (0, segments(name));
        let mut retry = None;
        loop {
            let fits = match self.0.get(at) {
                Some(Segment::Any) if at + 1 == self.0.len() => return rest.next().is_some(),
                Some(Segment::Any) => {
                    retry = Some((at + 1, rest.clone()));
                    true
                }
                Some(segment) => rest.next().is_some_and(|text| segment.matches(text, at == 0, values)),
                None if rest.next().is_none() => return true,
                None => false,
            };
            if fits {
                at += 1;
                continue;
            }
            let Some((after, from)) = &mut retry else { return false };
            if from.next().is_none() {
                return false;
            }
            (at, rest) = (*after, from.clone());
        }
    }

    /// Returns whether the pattern can match a name that starts with `prefix`, which ends with a slash.
    pub(super) fn can_match_under(&self, prefix: &str, values: Placeholders<'_>) -> bool {
        for (at, text) in segments(prefix).enumerate() {
            match self.0.get(at) {
                Some(Segment::Any) => return true,
                Some(segment) if segment.matches(text, at == 0, values) && at + 1 < self.0.len() => {}
                _ => return false,
            }
        }
        true
    }

    /// Returns the common prefix of all matching names, or `None` if the pattern cannot match.
    pub(super) fn prefix(&self, values: Placeholders<'_>) -> Option<String> {
        self.substitute(values)?.split('*').next().map(str::to_owned)
    }

    /// Returns the pattern with `<user>` and `<namespace>` substituted, or `None` if a required value is missing.
    pub(super) fn substitute(&self, values: Placeholders<'_>) -> Option<String> {
        if self.has_user() && values.user.is_none() || self.has_namespace() && values.namespace.is_none() {
            return None;
        }
        let texts = self.0.iter().map(|segment| match segment {
            Segment::Any => "**",
            Segment::Text(text) => text,
            Segment::User => values.user.unwrap_or_default(),
            Segment::Namespace => values.namespace.unwrap_or_default(),
        });
        Some(texts.collect::<Vec<_>>().join("/"))
    }

    /// Returns the pattern without placeholders that matches the same names for `values`, unless there are none.
    pub(super) fn resolve(&self, values: Placeholders<'_>) -> Option<RepoPattern> {
        let literal = |at: usize, value: Option<&str>| {
            let is_segment =
                |text: &&str| !text.is_empty() && !text.contains(['*', '/']) && (at > 0 || *text != ROOT);
            value.filter(is_segment).map(|text| Segment::Text(text.to_owned()))
        };
        let resolved = self.0.iter().enumerate().map(|(at, segment)| match segment {
            Segment::User => literal(at, values.user),
            Segment::Namespace => literal(at, values.namespace),
            Segment::Any | Segment::Text(_) => Some(segment.clone()),
        });
        resolved.collect::<Option<_>>().map(RepoPattern)
    }

    pub(super) fn has_user(&self) -> bool {
        self.0.contains(&Segment::User)
    }

    pub(super) fn has_namespace(&self) -> bool {
        self.0.contains(&Segment::Namespace)
    }

    pub(super) fn begins_with_placeholder(&self) -> bool {
        matches!(self.0.first(), Some(Segment::User | Segment::Namespace))
    }

    /// Returns whether this pattern matches every name that `other` matches. Detects only the obvious cases.
    pub(super) fn covers(&self, other: &RepoPattern) -> bool {
        let below = |(last, before): (&Segment, &[Segment])| {
            *last == Segment::Any && other.0.len() > before.len() && other.0.starts_with(before)
        };
        self == other || self.0.split_last().is_some_and(below)
    }

    /// Returns the first segment if it is a literal.
    pub(super) fn first_literal(&self) -> Option<&str> {
        match self.0.first()? {
            Segment::Text(text) if !text.contains('*') => Some(text),
            _ => None,
        }
    }
}

impl Segment {
    fn matches(&self, text: &str, is_first: bool, values: Placeholders<'_>) -> bool {
        match self {
            Segment::Any => true,
            Segment::Text(pattern) => wildcard_match(pattern, text),
            // A user or namespace named `f` must not gain access to all upstream repositories.
            Segment::User | Segment::Namespace if is_first && text == ROOT => false,
            Segment::User => values.user == Some(text),
            Segment::Namespace => values.namespace == Some(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn path(words: &'static [&'static str]) -> impl Strategy<Value = String> {
        proptest::collection::vec(proptest::sample::select(words), 1..6).prop_map(|words| words.join("/"))
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: proptest::test_runner::RngSeed::Fixed(16), ..Default::default() })]

        #[test]
        fn a_pattern_matches_as_those_of_upstreams_do_with_the_name_put_in(
            text in path(&["a", "b", "ab", "*", "a*", "**", "<user>"]),
            name in path(&["a", "b", "ab"]),
        ) {
            let (pattern, values) = (text.parse::<RepoPattern>().unwrap(), Placeholders { user: Some("b"), namespace: None });
            let expected = text.replace("<user>", "b").parse::<Pattern>().unwrap().matches(&name);
            prop_assert_eq!(pattern.matches(&name, values), expected);
            if expected {
                prop_assert!(name.starts_with(&pattern.prefix(values).unwrap()));
                let below = name.rfind('/').is_none_or(|at| pattern.can_match_under(&name[..=at], values));
                prop_assert!(below);
            }
        }
    }

    #[test]
    fn a_name_in_a_placeholder_is_text_and_one_segment() {
        let matches = |pattern: &str, user, name| {
            pattern.parse::<RepoPattern>().unwrap().matches(name, Placeholders { user, namespace: None })
        };
        assert!(matches("home/<user>/**", Some("alice"), "home/alice/x"));
        for user in [None, Some("*"), Some("**"), Some("alice/x"), Some("Alice"), Some("")] {
            assert!(!matches("home/<user>/**", user, "home/alice/x/y"), "{user:?}");
        }
        assert!(!matches("<user>/**", Some("f"), "f/docker.io/library/nginx"));
        assert!(matches("f/localhost:5000/**", None, "f/localhost__5000/a"));
        assert!(matches("f/*.corp:5000/**", None, "f/a.corp__5000/a"));
        assert!(matches("f/docker.io/nginx", None, "f/docker.io/library/nginx"));
        assert!(
            matches("f/a.example/x", None, "f/a.example__443/x")
                && matches("f/a.example:443/x", None, "f/a.example/x")
        );
        for bad in ["", "a//b", "a/<user>x", "a/<group>", "A", "a:v1", "a/b:v1"] {
            assert!(bad.parse::<RepoPattern>().is_err(), "{bad}");
        }
    }
}
