//! The warning that a robot account's secret or a personal access token expires soon.

use std::time::{Duration, UNIX_EPOCH};

use http::HeaderValue;
use trow_api_policy::access::Caller;
use trow_raft_types::clock;

/// How long before a secret expires responses start to carry a warning.
pub const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 3600);

/// Formats Unix milliseconds as an RFC 3339 timestamp.
pub(super) fn format_timestamp(at: u64) -> String {
    // Years after 9999 cannot be formatted.
    let at = Duration::from_millis(at).min(Duration::from_secs(253_402_300_799));
    humantime::format_rfc3339_seconds(UNIX_EPOCH + at).to_string()
}

/// Returns the `Warning` header value if the caller's secret expires soon.
pub fn warning(caller: &Caller) -> Option<HeaderValue> {
    let (what, name, end, command) = match caller {
        Caller::Robot(robot) => ("secret of", &robot.name, robot.expires_at?, "robot rotate"),
        Caller::ScopedRobot(robot) => ("secret of", &robot.name, robot.expires_at, "robot rotate"),
        Caller::PersonalToken(token) => {
            ("personal access token", &token.name, token.expires_at, "token create")
        }
        _ => return None,
    };
    if end.saturating_sub(clock::now()) > EXPIRY_WARNING_PERIOD.as_millis() as u64 {
        return None;
    }
    let end = format_timestamp(end);
    HeaderValue::from_str(&format!(
        "299 - \"the {what} {name} expires at {end}: create a new one with `trow {command}`\""
    ))
    .ok()
}
