//! Parses the rate limit headers of a response: `Retry-After` and `RateLimit-…`.

use std::time::Duration;

use http::HeaderMap;
use trow_tls::retry_after::RETRY_MAX;
pub(super) use trow_tls::retry_after::retry_after;

/// Returns the number of requests that the upstream allows per window.
pub(super) fn limit(headers: &HeaderMap) -> Option<u64> {
    count(headers, "ratelimit-limit")
}

/// Returns the number of requests remaining in the window.
pub(super) fn remaining(headers: &HeaderMap) -> Option<u64> {
    count(headers, "ratelimit-remaining")
}

/// Returns the time until the window resets, if the upstream reports it.
pub(super) fn reset(headers: &HeaderMap) -> Option<Duration> {
    // Some registries wrongly send a timestamp in this header.
    let seconds = count(headers, "ratelimit-reset").filter(|seconds| *seconds <= 31 * 24 * 3600);
    seconds.map(Duration::from_secs).or_else(|| retry_after(headers))
}

/// Returns the longest time until the quota is renewed, if the upstream reports its reset or its window.
pub(super) fn renewal(headers: &HeaderMap) -> Option<Duration> {
    let window = || {
        let (_, window) = headers.get("ratelimit-remaining")?.to_str().ok()?.split_once(";w=")?;
        window.split([';', ',']).next()?.trim().parse().ok().map(Duration::from_secs)
    };
    retry_after(headers).or_else(|| reset(headers)).or_else(window).map(|time| time.min(RETRY_MAX))
}

/// Returns whether at most a fifth of the quota is left, which background requests leave to other clients.
pub(super) fn is_reserve_reached(headers: &HeaderMap) -> bool {
    remaining(headers).is_some_and(|left| left <= limit(headers).unwrap_or(0) / 5)
}

/// Parses the count in a header. Docker Hub appends the window length in seconds: `100;w=21600`.
fn count(headers: &HeaderMap, name: &str) -> Option<u64> {
    let text = headers.get(name)?.to_str().ok()?;
    text.split([';', ',']).next()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upstream_says_in_seconds_or_by_a_moment_when_to_try_again() {
        const DATE: &str = "Sun, 06 Nov 2033 08:49:37 GMT";
        let headers = |pairs: &[(&'static str, &str)]| -> HeaderMap {
            pairs
                .iter()
                .map(|(name, value)| (http::HeaderName::from_static(name), value.parse().unwrap()))
                .collect()
        };
        let by_date = |until| retry_after(&headers(&[("date", DATE), ("retry-after", until)]));
        let seconds = |seconds| Some(Duration::from_secs(seconds));
        assert_eq!(by_date("Sun, 06 Nov 2033 08:50:07 GMT"), seconds(30));
        assert_eq!(by_date("Sun, 06 Nov 2033 08:49:00 GMT"), seconds(1), "it is over");
        assert_eq!(by_date("Mon, 07 Nov 2033 08:49:37 GMT"), Some(RETRY_MAX));
        assert_eq!(by_date("tomorrow"), None);
        assert_eq!(by_date("7"), seconds(7));
        assert_eq!(by_date("0"), seconds(1));
        // Without a date of its own it is our clock that counts.
        assert_eq!(retry_after(&headers(&[("retry-after", "Sun, 06 Nov 1994 08:49:37 GMT")])), seconds(1));
    }
}
