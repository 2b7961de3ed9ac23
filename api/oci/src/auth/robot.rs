//! The secrets of robots. They are 256 random bits, so a fast hash is enough to keep them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::HeaderValue;
use sha2::{Digest, Sha256};
use trow_api_policy::access::Caller;

/// What secrets begin with, so that scanners can find them.
pub const SECRET_PREFIX: &str = "trow_robot_";
/// How long before its end a secret's replies say so.
pub const NOTICE: Duration = Duration::from_secs(14 * 24 * 3600);

/// A new secret, and its hash.
pub fn new_secret() -> (String, [u8; 32]) {
    let secret = format!("{SECRET_PREFIX}{}", hex::encode(rand::random::<[u8; 32]>()));
    let hash = hash(secret.as_bytes());
    (secret, hash)
}

pub(super) fn hash(secret: &[u8]) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// This machine's clock, in milliseconds since 1970.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

/// Milliseconds since 1970 as people read them.
pub(super) fn date(at: u64) -> String {
    // Later years cannot be written.
    let at = Duration::from_millis(at).min(Duration::from_secs(253_402_300_799));
    humantime::format_rfc3339_seconds(UNIX_EPOCH + at).to_string()
}

/// The `Warning` for a robot whose secret ends soon.
pub fn warning(caller: &Caller) -> Option<HeaderValue> {
    let Caller::Robot(robot) = caller else { return None };
    let end = robot.expires_at.filter(|end| end.saturating_sub(now()) <= NOTICE.as_millis() as u64)?;
    let text = format!(
        "299 - \"the secret of {} expires at {}: create a new one with `trow robot rotate`\"",
        robot.name,
        date(end)
    );
    HeaderValue::from_str(&text).ok()
}
