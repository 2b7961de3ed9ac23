//! Image patterns of the form `host/path[:tag]`, and their ordering by specificity.
//!
//! The order depends only on the patterns, so the same pattern always wins among those that match an image.
//! Matching is implemented in `index`, which tests many patterns in one pass.

use std::cmp::Reverse;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The maximum length of a pattern.
const LENGTH_MAX: usize = 512;

/// An image pattern.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ImagePattern {
    text: Arc<str>,
    segments: Vec<Segment>,
    tag: Option<Glob>,
}

/// A slash-separated segment of a pattern.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Segment {
    /// `**`: one or more segments at the end of a pattern, zero or more elsewhere.
    Any,
    /// One segment.
    One(Glob),
}

/// A string in which `*` matches any sequence of characters.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Glob(Box<str>);

/// The specificity of one part of a pattern. Variants are ordered from least to most specific.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Weight {
    /// `**`.
    Any,
    /// A glob with `*` and this many literal characters.
    Stars(usize),
    /// A glob without `*`.
    Literal,
}

/// The specificity of a pattern, compared by segment from left to right and then by tag.
pub(super) type Specificity = (Vec<Weight>, Option<Weight>);

/// An error from parsing an image pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidImagePattern {
    #[error(
        "expected a pattern host/path[:tag], such as docker.io/library/*, ghcr.io/acme/** or quay.io/acme/app:1.*; \
         host and path must be lowercase, and ** must be a whole segment"
    )]
    Form,
    #[error(
        "a pattern cannot contain a digest: match the image by name, and use requireDigest to require one"
    )]
    Digest,
    #[error("a pattern must not exceed {LENGTH_MAX} characters")]
    Long,
}

impl Glob {
    /// Returns a glob if `text` is non-empty, has only `*` and bytes that `plain` accepts, and has no `**`.
    pub(super) fn new(text: &str, plain: impl Fn(u8) -> bool) -> Option<Glob> {
        let valid = !text.is_empty() && !text.contains("**") && text.bytes().all(|b| b == b'*' || plain(b));
        valid.then(|| Glob(text.into()))
    }

    /// Returns the glob `*`.
    pub(super) fn any() -> Glob {
        Glob("*".into())
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        trow_api_spec::pattern::wildcard_match(&self.0, text)
    }

    /// Returns whether this glob matches every string that `other` matches. Matching the text of `other` is
    /// sufficient: names never contain `*`, so a `*` in `other` can only be matched by a `*` in `self`.
    pub(super) fn covers(&self, other: &Glob) -> bool {
        self.matches(&other.0)
    }

    /// Returns whether some string matches both globs.
    pub(super) fn overlaps(&self, other: &Glob) -> bool {
        match (self.ends(), other.ends()) {
            (None, _) => other.matches(&self.0),
            (_, None) => self.matches(&other.0),
            (Some((start, end)), Some((other_start, other_end))) => {
                (start.starts_with(other_start) || other_start.starts_with(start))
                    && (end.ends_with(other_end) || other_end.ends_with(end))
            }
        }
    }

    /// Returns the text before the first `*` and after the last one, if there is one.
    fn ends(&self) -> Option<(&str, &str)> {
        Some((self.0.split_once('*')?.0, self.0.rsplit_once('*')?.1))
    }

    pub(super) fn weight(&self) -> Weight {
        match self.0.bytes().filter(|b| *b != b'*').count() {
            length if length == self.0.len() => Weight::Literal,
            length => Weight::Stars(length),
        }
    }
}

/// Returns whether the byte is valid in a tag.
pub(super) fn is_tag_byte(b: u8) -> bool {
    b.is_ascii_alphanumeric() || b"._-".contains(&b)
}

impl ImagePattern {
    pub(super) fn text(&self) -> &Arc<str> {
        &self.text
    }

    pub(super) fn segments(&self) -> &[Segment] {
        &self.segments
    }

    pub(super) fn tag(&self) -> Option<&Glob> {
        self.tag.as_ref()
    }

    /// Returns the pattern's specificity. If one pattern is a prefix of another, the longer one is more specific.
    pub(super) fn specificity(&self) -> Specificity {
        let weight = |segment: &Segment| match segment {
            Segment::Any => Weight::Any,
            Segment::One(glob) => glob.weight(),
        };
        (self.segments.iter().map(weight).collect(), self.tag.as_ref().map(Glob::weight))
    }

    /// Returns whether some image may match both patterns. The segments between the first and the last `**` are not compared.
    pub(super) fn may_overlap(&self, other: &ImagePattern) -> bool {
        let overlap = |pair: (&Segment, &Segment)| match pair {
            (Segment::One(one), Segment::One(other)) => Some(one.overlaps(other)),
            _ => None,
        };
        let (ours, theirs) = (&self.segments, &other.segments);
        let can_be_as_long = |one: &[Segment], other: &[Segment]| {
            one.contains(&Segment::Any) || one.len() >= other.iter().filter(|it| **it != Segment::Any).count()
        };
        can_be_as_long(ours, theirs)
            && can_be_as_long(theirs, ours)
            && ours.iter().zip(theirs).map_while(overlap).all(|it| it)
            && ours.iter().rev().zip(theirs.iter().rev()).map_while(overlap).all(|it| it)
            && self.tag().zip(other.tag()).is_none_or(|(one, other)| one.overlaps(other))
    }

    /// Returns a sort key that orders the most specific pattern first.
    pub(super) fn rank(&self) -> Reverse<Specificity> {
        Reverse(self.specificity())
    }
}

impl FromStr for ImagePattern {
    type Err = InvalidImagePattern;

    fn from_str(text: &str) -> Result<Self, InvalidImagePattern> {
        if text.len() > LENGTH_MAX {
            return Err(InvalidImagePattern::Long);
        }
        if text.contains('@') {
            return Err(InvalidImagePattern::Digest);
        }
        // A colon before the last slash belongs to the port.
        let (named, tag) = match text.rsplit_once(':') {
            Some((named, tag)) if !tag.contains('/') => (named, Some(tag)),
            _ => (text, None),
        };
        let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-:".contains(&b);
        let segment = |segment: &str| match segment {
            "**" => Some(Segment::Any),
            one => Glob::new(one, plain).map(Segment::One),
        };
        let segments: Option<Vec<Segment>> = named.split('/').map(segment).collect();
        let tag = tag.map(|tag| Glob::new(tag, is_tag_byte).ok_or(InvalidImagePattern::Form)).transpose()?;
        let segments = segments.ok_or(InvalidImagePattern::Form)?;
        Ok(ImagePattern { text: text.into(), segments, tag })
    }
}

impl fmt::Display for ImagePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(text: &str) -> ImagePattern {
        text.parse().unwrap()
    }

    #[test]
    fn a_pattern_is_host_path_and_tag() {
        assert_eq!(pattern("localhost:5000/a").tag(), None);
        assert_eq!(pattern("localhost:5000/a:v1").tag().map(Glob::as_str), Some("v1"));
        assert_eq!(pattern("quay.io/a/**:V1.*").segments().len(), 3);
        for bad in [
            "",
            "/",
            "a/",
            "/a",
            "a//b",
            "a/***",
            "a**",
            "a/b**/c",
            "A/b",
            "a b",
            "ä/b",
            "a/b:",
            "a/b:v 1",
            "a/b:**",
            "a/b:é",
            "a/{b}",
            "a/b\n",
            ":v1",
            "[::1]:5000/a",
        ] {
            assert_eq!(bad.parse::<ImagePattern>(), Err(InvalidImagePattern::Form), "{bad:?}");
        }
        assert_eq!("a/b@sha256:00".parse::<ImagePattern>(), Err(InvalidImagePattern::Digest));
        assert_eq!("a/".repeat(300).parse::<ImagePattern>(), Err(InvalidImagePattern::Long));
    }

    /// Each pattern is more specific than all after it.
    #[test]
    fn the_order_is_that_of_segments_from_the_left_and_then_of_tags() {
        let order = [
            "quay.io/acme/app:v1",
            "quay.io/acme/app:v1*",
            "quay.io/acme/app:*",
            "quay.io/acme/app",
            "quay.io/acme/ap*:v1",
            "quay.io/acme/ap*",
            "quay.io/acme/*p",
            "quay.io/acme/*",
            "quay.io/acme/**/x",
            "quay.io/acme/**:v1",
            "quay.io/acme/**",
            "quay.io/*/app:v1",
            "quay.io/*/*",
            "quay.io/**/app",
            "quay.io/**",
            "*.io/acme/app:v1",
            "*/acme/app",
            "**/acme/app:v1",
            "**:v1",
            "**",
        ];
        for (at, first) in order.iter().enumerate() {
            for second in &order[at + 1..] {
                assert!(pattern(first).specificity() > pattern(second).specificity(), "{first} {second}");
            }
        }
        for (first, second) in [("a.b/x-*", "a.b/*-x"), ("a.b/*x*", "a.b/x*"), ("a.b/c:*1*", "a.b/c:1*")] {
            assert_eq!(pattern(first).specificity(), pattern(second).specificity(), "{first} {second}");
        }
        assert!(pattern("a.b/x*y").specificity() > pattern("a.b/*x*").specificity());
    }

    #[test]
    fn patterns_overlap_if_an_image_can_match_both() {
        for (one, other, overlaps) in [
            ("a.io/istio/*", "a.io/*/proxy", true),
            ("a.io/b*", "a.io/*c:1", true),
            ("a.io/**", "**/b/c", true),
            ("a.io/b*", "a.io/c*", false),
            ("a.io/*b", "a.io/**/*c", false),
            ("a.io/*", "a.io/*/*", false),
            ("a.io/*", "a.io/b/c/**", false),
            ("a.io/b:1*", "a.io/b:2", false),
        ] {
            let (one, other) = (pattern(one), pattern(other));
            assert_eq!([one.may_overlap(&other), other.may_overlap(&one)], [overlaps; 2], "{one} {other}");
        }
    }

    #[test]
    fn a_glob_covers_what_lies_within_it() {
        let glob = |text| Glob::new(text, is_tag_byte).unwrap();
        for (wide, narrow, covers) in [
            ("dev-*", "dev-a*", true),
            ("dev-*", "dev-a", true),
            ("*", "*a*", true),
            ("dev-a*", "dev-*", false),
            ("a*b", "ab*", false),
        ] {
            assert_eq!(glob(wide).covers(&glob(narrow)), covers, "{wide} {narrow}");
        }
    }
}
