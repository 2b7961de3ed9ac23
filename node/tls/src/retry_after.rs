//! Parses the `Retry-After` header in a response to an outbound request.

use std::time::Duration;

use http::HeaderMap;
use http::header::{DATE, RETRY_AFTER};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

/// The longest `Retry-After` that is respected.
pub const RETRY_MAX: Duration = Duration::from_secs(3600);

/// Returns the delay in `Retry-After`, at least one second. The header contains seconds or a date.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let wait = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let until = date(text)?;
            // Use the server's `Date` if present, because the local clock may differ.
            let now = headers.get(DATE).and_then(|now| date(now.to_str().ok()?));
            let left = until - now.unwrap_or_else(OffsetDateTime::now_utc);
            left.try_into().unwrap_or_default()
        }
    };
    Some(wait.clamp(Duration::from_secs(1), RETRY_MAX))
}

/// Parses an HTTP date such as `Sun, 06 Nov 1994 08:49:37 GMT`.
fn date(text: &str) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text.trim(), &Rfc2822).ok()
}
