//! Helpers for client-supplied text: percent-decoding, digest parsing, and excerpts for error responses.

use std::borrow::Cow;

use trow_raft_types::Digest;

use crate::error::{Error, Problem};

/// Percent-decodes a path segment or query value. Returns `None` if the result is not UTF-8 or contains control
/// characters. `+` is left unchanged, because this is not form encoding.
pub fn decode(text: &str) -> Option<Cow<'_, str>> {
    // Most text needs no decoding. A fold without early exit lets the compiler vectorize the check.
    if text.bytes().fold(true, |plain, byte| plain & byte.is_ascii_graphic() & (byte != b'%')) {
        return Some(text.into());
    }
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        let plain = if byte == b'%' {
            let digits = [rest.next()?, rest.next()?];
            let [high, low] = digits.map(|d| char::from(d).to_digit(16));
            u8::try_from(high? * 16 + low?).ok()?
        } else {
            byte
        };
        bytes.push(plain);
    }
    String::from_utf8(bytes).ok().filter(|text| !text.chars().any(char::is_control)).map(Cow::Owned)
}

/// Returns the first 300 characters of client-supplied text, for use in a response.
pub fn excerpt(text: &str) -> String {
    text.chars().take(300).collect()
}

/// Parses a digest from a path, query or manifest.
pub fn parse_digest(text: &str) -> Result<Digest, Error> {
    text.parse().map_err(|why: trow_raft_types::digest::InvalidDigest| {
        Error::new(Problem::DigestInvalid, why.to_string())
            .detail(serde_json::json!({ "digest": excerpt(text) }))
    })
}
