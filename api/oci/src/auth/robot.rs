//! Secrets of robot accounts. They have 256 random bits, so a fast hash is sufficient for storing them.

use std::time::{Duration, UNIX_EPOCH};

use http::HeaderValue;
use sha2::{Digest, Sha256};
use trow_api_policy::access::Caller;
use trow_raft_types::clock;

/// The prefix of all secrets, which lets secret scanners detect them.
pub const SECRET_PREFIX: &str = "trow_robot_";
/// How long before a secret expires responses start to carry a warning.
pub const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 3600);

/// Generates a secret, and returns it with its hash.
pub fn new_secret() -> (String, [u8; 32]) {
    let secret = format!("{SECRET_PREFIX}{}", hex::encode(rand::random::<[u8; 32]>()));
    let hash = hash(secret.as_bytes());
    (secret, hash)
}

pub(super) fn hash(secret: &[u8]) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// Formats Unix milliseconds as an RFC 3339 timestamp.
pub(super) fn format_timestamp(at: u64) -> String {
    // Years after 9999 cannot be formatted.
    let at = Duration::from_millis(at).min(Duration::from_secs(253_402_300_799));
    humantime::format_rfc3339_seconds(UNIX_EPOCH + at).to_string()
}

/// Returns the `Warning` header value if the caller is a robot account whose secret expires soon.
pub fn warning(caller: &Caller) -> Option<HeaderValue> {
    let Caller::Robot(robot) = caller else { return None };
    let end = robot
        .expires_at
        .filter(|end| end.saturating_sub(clock::now()) <= EXPIRY_WARNING_PERIOD.as_millis() as u64)?;
    let text = format!(
        "299 - \"the secret of {} expires at {}: create a new one with `trow robot rotate`\"",
        robot.name,
        format_timestamp(end)
    );
    HeaderValue::from_str(&text).ok()
}
