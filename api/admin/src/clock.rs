//! Wall-clock time as milliseconds since the Unix epoch.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The last millisecond that RFC 3339 can write.
const TIME_MAX: u64 = 253_402_300_799_999;

/// The wall clock in milliseconds since 1970.
pub fn now() -> u64 {
    millis(SystemTime::now())
}

/// In milliseconds since 1970.
pub fn millis(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Milliseconds since 1970, as a line has them.
pub fn timestamp(millis: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(millis.min(TIME_MAX));
    humantime::format_rfc3339_millis(time).to_string()
}
