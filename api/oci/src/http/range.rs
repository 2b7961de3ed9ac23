//! Parses the `Range` of a GET (RFC 9110, section 14) and the `Content-Range` of an upload chunk (the
//! distribution-spec's "Pushing a blob in chunks").
//!
//! Parsed `Range` values always lie within the blob.

use std::ops::Range;

use trow_api_spec::{Error, Problem};

/// Maximum number of ranges served per request. podman requests this many.
pub const RANGES_MAX: usize = 1024;

/// The byte ranges of a blob to serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ByteRanges {
    /// The whole blob. `Range` is absent, or is ignored as RFC 9110 allows: it is malformed, is not in bytes,
    /// has more than [`RANGES_MAX`] parts, or adds up to more than the blob's size.
    Whole,
    /// One non-empty range, clamped to the end of the blob.
    One(Range<u64>),
    /// Several ranges, each like [`ByteRanges::One`], in the order of the request.
    Several(Vec<Range<u64>>),
    /// 416: no range overlaps the blob, or a range ends before it starts.
    NotSatisfiable,
}

impl ByteRanges {
    /// Parses a `Range` header for a blob of `size` bytes.
    pub fn parse(header: Option<&str>, size: u64) -> ByteRanges {
        let Some((unit, ranges)) = header.and_then(|text| text.split_once('=')) else {
            return ByteRanges::Whole;
        };
        let asked = ranges.split(',').map(str::trim).filter(|range| !range.is_empty());
        let asked: Vec<&str> = asked.take(RANGES_MAX + 1).collect();
        if !unit.trim().eq_ignore_ascii_case("bytes") || asked.is_empty() || asked.len() > RANGES_MAX {
            return ByteRanges::Whole;
        }
        let mut parts = Vec::new();
        for range in asked {
            match parse_range(range, size) {
                Ok(part) => parts.extend(part),
                Err(whole) => return whole,
            }
        }
        // Each is at most as long as the blob.
        let bytes: u128 = parts.iter().map(|part| u128::from(part.end - part.start)).sum();
        match parts.as_slice() {
            [] => ByteRanges::NotSatisfiable,
            [part] => ByteRanges::One(part.clone()),
            _ if bytes > size.into() => ByteRanges::Whole,
            _ => ByteRanges::Several(parts),
        }
    }

    /// Returns the first range to send from a blob of `size` bytes, or `None` for [`ByteRanges::NotSatisfiable`].
    pub fn first(&self, size: u64) -> Option<Range<u64>> {
        match self {
            ByteRanges::Whole => Some(0..size),
            ByteRanges::One(part) => Some(part.clone()),
            ByteRanges::Several(parts) => parts.first().cloned(),
            ByteRanges::NotSatisfiable => None,
        }
    }
}

/// Parses one range, returning `None` if it is outside the blob. An error is the result for the whole header.
fn parse_range(range: &str, size: u64) -> Result<Option<Range<u64>>, ByteRanges> {
    let (first, last) = range.split_once('-').ok_or(ByteRanges::Whole)?;
    let number = |text| parse_number(text).ok_or(ByteRanges::Whole);
    let part = match (first, last) {
        ("", suffix) => size.saturating_sub(number(suffix)?)..size,
        (first, "") => number(first)?..size,
        (first, last) => {
            let (first, last) = (number(first)?, number(last)?);
            if last < first {
                return Err(ByteRanges::NotSatisfiable);
            }
            first..last.saturating_add(1).min(size)
        }
    };
    Ok((part.start < part.end).then_some(part))
}

/// Parses a string of digits. Overflow saturates to `u64::MAX`, which is past the end of every blob.
fn parse_number(text: &str) -> Option<u64> {
    let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    digits.then(|| text.parse().unwrap_or(u64::MAX))
}

/// Parses a chunk's `Content-Range: <first>-<last>` into its offset and length.
///
/// # Errors
/// `UploadInvalid` if it is malformed, ends before it starts, or does not match `length`, the `Content-Length`.
pub fn content_range(header: &str, length: Option<u64>) -> Result<(u64, u64), Error> {
    let text = header.trim();
    let text = text.strip_prefix("bytes").map_or(text, |rest| rest.trim_start_matches([' ', '=']));
    // RFC 9110 puts the total size after a slash. It is irrelevant to this chunk.
    let text = text.split_once('/').map_or(text, |(range, _)| range);
    let bounds = text.split_once('-').and_then(|(first, last)| parse_number(first).zip(parse_number(last)));
    let invalid = |why| Error::new(Problem::UploadInvalid, why);
    let (first, last) =
        bounds.ok_or_else(|| invalid("Content-Range must have the form <first byte>-<last byte>"))?;
    if first > last || last == u64::MAX {
        return Err(invalid("Content-Range ends before it begins"));
    }
    let len = last - first + 1;
    if length.is_some_and(|length| length != len) {
        return Err(invalid("Content-Range and Content-Length differ in length"));
    }
    Ok((first, len))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ranges_are_clamped_to_the_blob() {
        let check = |header, expected| assert_eq!(ByteRanges::parse(Some(header), 10), expected, "{header}");
        check("bytes=2-4", ByteRanges::One(2..5));
        check("Bytes = 2-4", ByteRanges::One(2..5));
        check("bytes=2-", ByteRanges::One(2..10));
        check("bytes=-3", ByteRanges::One(7..10));
        check("bytes=-30", ByteRanges::One(0..10));
        check("bytes=8-100", ByteRanges::One(8..10));
        check("bytes=0-99999999999999999999999", ByteRanges::One(0..10));
        for nothing in ["bytes=10-", "bytes=10-20", "bytes=5-0", "bytes=-0", "bytes=99999999999999999999-"] {
            check(nothing, ByteRanges::NotSatisfiable);
        }
        for ignored in ["items=0-1", "bytes", "bytes=", "bytes=x-1", "bytes=-", "bytes=+1-2", "bytes=1--2"] {
            check(ignored, ByteRanges::Whole);
        }
        assert_eq!(ByteRanges::parse(None, 10), ByteRanges::Whole);
        assert_eq!(ByteRanges::parse(Some("bytes=0-"), 0), ByteRanges::NotSatisfiable);
    }

    #[test]
    fn several_ranges_are_answered_in_their_order_and_within_bounds() {
        let check =
            |header: &str, expected| assert_eq!(ByteRanges::parse(Some(header), 10), expected, "{header}");
        check("bytes=0-1,3-4", ByteRanges::Several(vec![0..2, 3..5]));
        check("bytes= 7-8 ,, 0-0,\t-1 ,", ByteRanges::Several(vec![7..9, 0..1, 9..10]));
        check("bytes=0-3,2-5", ByteRanges::Several(vec![0..4, 2..6]));
        // What lies outside is left out, unless nothing else is left.
        check("bytes=20-30,2-3,10-,4-5", ByteRanges::Several(vec![2..4, 4..6]));
        check("bytes=20-30,2-3", ByteRanges::One(2..4));
        check("bytes=2-3,", ByteRanges::One(2..4));
        check("bytes=10-,20-30,-0", ByteRanges::NotSatisfiable);
        check("bytes=0-1,5-4", ByteRanges::NotSatisfiable);
        // All of it is less than what these add up to.
        check("bytes=0-,0-", ByteRanges::Whole);
        check("bytes=0-4,5-9", ByteRanges::Several(vec![0..5, 5..10]));
        check("bytes=0-4,4-9", ByteRanges::Whole);
        for ignored in ["bytes=0-1,x", "bytes=0-1,3", "bytes=,", "bytes=0-1;3-4"] {
            check(ignored, ByteRanges::Whole);
        }
        let many = |count: u64| {
            let ranges: Vec<String> = (0..count).map(|n| format!("{}-{}", 2 * n, 2 * n)).collect();
            ByteRanges::parse(Some(&format!("bytes={}", ranges.join(","))), 1 << 20)
        };
        assert!(matches!(many(1024), ByteRanges::Several(parts) if parts.len() == RANGES_MAX));
        assert_eq!(many(1025), ByteRanges::Whole);
    }

    #[test]
    fn chunks_say_where_they_begin() {
        let check = |header, length, expected: Option<(u64, u64)>| {
            assert_eq!(content_range(header, length).ok(), expected, "{header}");
        };
        check("0-9", Some(10), Some((0, 10)));
        check("5-5", None, Some((5, 1)));
        check("bytes 5-9/*", Some(5), Some((5, 5)));
        check("bytes=5-9", Some(5), Some((5, 5)));
        for bad in ["", "5", "9-5", "-5", "5-", "a-b", "0-18446744073709551615"] {
            check(bad, None, None);
        }
        check("0-9", Some(9), None);
    }

    proptest! {
        #[test]
        fn a_part_is_never_empty_nor_outside(header in "[bytes=0-9, -]{0,24}", size in 0u64..20) {
            let parts = match ByteRanges::parse(Some(&header), size) {
                ByteRanges::One(part) => vec![part],
                ByteRanges::Several(parts) => parts,
                ByteRanges::Whole | ByteRanges::NotSatisfiable => vec![],
            };
            prop_assert!(parts.iter().all(|part| part.start < part.end && part.end <= size));
            prop_assert!(parts.iter().map(|part| part.end - part.start).sum::<u64>() <= size);
            let _ = content_range(&header, Some(size));
        }
    }
}
