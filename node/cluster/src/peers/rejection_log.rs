//! Rate-limits the log lines about peers that are rejected repeatedly.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The minimum interval between log lines for the same address and reason.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of tracked rejections. If none has expired when it is reached, all are cleared.
const MAX_ENTRIES: usize = 256;

/// The time at which each recent rejection was last logged.
#[derive(Debug, Default)]
pub(super) struct RejectionLog(Mutex<HashMap<(IpAddr, String), Instant>>);

impl RejectionLog {
    /// Returns whether this rejection should be logged now, and records it if so.
    pub(super) fn should_log(&self, from: IpAddr, why: &str) -> bool {
        let now = Instant::now();
        let mut logged = self.0.lock();
        let key = (from, why.to_owned());
        if logged.get(&key).is_some_and(|at| now.duration_since(*at) < REPEAT_INTERVAL) {
            return false;
        }
        if logged.len() >= MAX_ENTRIES {
            logged.retain(|_, at| now.duration_since(*at) < REPEAT_INTERVAL);
        }
        if logged.len() >= MAX_ENTRIES {
            logged.clear();
        }
        logged.insert(key, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn a_refusal_is_logged_once_and_a_flood_stays_bounded() {
        let (refusals, from) = (RejectionLog::default(), IpAddr::V4(Ipv4Addr::LOCALHOST));
        assert!(refusals.should_log(from, "no"));
        assert!(!refusals.should_log(from, "no"));
        assert!(refusals.should_log(from, "never"));
        for n in 0..10_000_u32 {
            refusals.should_log(IpAddr::V4(Ipv4Addr::from(n)), "no");
        }
        assert!(refusals.0.lock().len() <= MAX_ENTRIES);
    }
}
