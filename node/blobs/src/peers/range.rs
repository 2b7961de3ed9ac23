//! `bytes=a-b`, the only form of a range that peers send.

use std::ops::Range;

/// Formats a non-empty `range` as a `Range` header value.
pub fn format(range: &Range<u64>) -> String {
    format!("bytes={}-{}", range.start, range.end - 1)
}

/// Parses a `Range` header value. Returns `None` unless the range lies within `size`.
pub fn parse(text: &str, size: u64) -> Option<Range<u64>> {
    let (start, last) = text.strip_prefix("bytes=")?.split_once('-')?;
    let (start, last): (u64, u64) = (start.parse().ok()?, last.parse().ok()?);
    (start <= last && last < size).then(|| start..last + 1)
}
