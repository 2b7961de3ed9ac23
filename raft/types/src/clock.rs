//! Wall-clock time since the Unix epoch. An earlier time counts as zero.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The last millisecond that RFC 3339 can represent.
const TIME_MAX: u64 = 253_402_300_799_999;

/// Returns the wall-clock time in milliseconds since the Unix epoch.
pub fn now() -> u64 {
    millis(SystemTime::now())
}

/// Converts `time` to milliseconds since the Unix epoch.
pub fn millis(time: SystemTime) -> u64 {
    since_epoch(time).as_millis() as u64
}

/// Returns the wall-clock time in seconds since the Unix epoch.
pub fn now_seconds() -> u64 {
    seconds(SystemTime::now())
}

/// Converts `time` to seconds since the Unix epoch.
pub fn seconds(time: SystemTime) -> u64 {
    since_epoch(time).as_secs()
}

/// Returns the time from the Unix epoch to `time`.
pub fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Formats milliseconds since the Unix epoch as a record's timestamp.
pub fn timestamp(millis: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(millis.min(TIME_MAX));
    humantime::format_rfc3339_millis(time).to_string()
}
