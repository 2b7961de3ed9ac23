//! Detects process pauses, such as a stop signal, a paused virtual machine or a system suspend.
//!
//! During a pause, other nodes may change the policy without waiting for this one. The first call after a pause
//! of at least [`PAUSE_THRESHOLD`] detects it. A pause is undetectable if the system clocks stopped too, for
//! example when a hypervisor saves a guest and resumes it later.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

/// Minimum gap between two clock readings that counts as a pause. A policy change waits one second for each
/// reachable member, so a shorter pause leaves at least half of that time to receive the change.
pub(super) const PAUSE_THRESHOLD: Duration = Duration::from_millis(500);
/// Interval between clock readings.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A point in time, measured from system boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BootInstant(Duration);

impl BootInstant {
    /// Returns the time elapsed from `earlier` to `self`, or zero if `earlier` is later.
    pub(super) fn since(self, earlier: BootInstant) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// Returns the time since system boot.
type Clock = Box<dyn Fn() -> Duration + Send + Sync>;

/// Detects pauses by looking for gaps between periodic clock readings.
pub(super) struct PauseDetector {
    clock: Clock,
    seen: Mutex<ClockReadings>,
}

struct ClockReadings {
    last: BootInstant,
    /// When the process resumed from its last pause.
    resumed: Option<BootInstant>,
}

impl PauseDetector {
    /// Creates a detector that polls the system clock until it is dropped. Requires a Tokio runtime.
    pub(super) fn new() -> Arc<PauseDetector> {
        let detector = Arc::new(PauseDetector::with_clock(Box::new(since_boot)));
        tokio::spawn(check_periodically(Arc::downgrade(&detector)));
        detector
    }

    /// Creates a detector with a custom clock, which is read only when a method is called.
    pub(super) fn with_clock(clock: Clock) -> PauseDetector {
        let last = BootInstant(clock());
        PauseDetector { clock, seen: Mutex::new(ClockReadings { last, resumed: None }) }
    }

    /// Returns the current time.
    pub(super) fn now(&self) -> BootInstant {
        self.check().0
    }

    /// Returns whether the process was paused since `then`.
    pub(super) fn paused_since(&self, then: BootInstant) -> bool {
        self.check().1.is_some_and(|resumed| resumed > then)
    }

    /// Returns the time since the last pause ended, if there was one.
    pub(super) fn since_pause(&self) -> Option<Duration> {
        let (now, resumed) = self.check();
        resumed.map(|resumed| now.since(resumed))
    }

    /// Reads the clock, and returns the current time and the end of the last pause.
    fn check(&self) -> (BootInstant, Option<BootInstant>) {
        let mut seen = self.seen.lock();
        let now = BootInstant((self.clock)());
        if now.since(seen.last) >= PAUSE_THRESHOLD {
            seen.resumed = Some(now);
        }
        seen.last = now.max(seen.last);
        (now, seen.resumed)
    }
}

async fn check_periodically(detector: Weak<PauseDetector>) {
    while let Some(alive) = detector.upgrade() {
        alive.check();
        drop(alive);
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Returns the time since boot. `Instant` is unsuitable because on Linux it uses CLOCK_MONOTONIC, which stops
/// during system suspend.
fn since_boot() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = rustix::time::ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = rustix::time::ClockId::Monotonic;
    let time = rustix::time::clock_gettime(clock);
    // Neither is negative, since the clock starts at 0.
    Duration::new(time.tv_sec.try_into().unwrap_or_default(), time.tv_nsec.try_into().unwrap_or_default())
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// A clock that a test sets.
    #[derive(Clone, Default)]
    pub(crate) struct TestClock(Arc<AtomicU64>);

    impl TestClock {
        pub(crate) fn detector(&self) -> Arc<PauseDetector> {
            let millis = self.0.clone();
            Arc::new(PauseDetector::with_clock(Box::new(move || {
                Duration::from_millis(millis.load(Ordering::SeqCst))
            })))
        }

        pub(crate) fn pass(&self, time: Duration) {
            self.0.fetch_add(time.as_millis() as u64, Ordering::SeqCst);
        }
    }

    #[test]
    fn a_pause_is_seen_by_whoever_looks_first_after_it() {
        let clock = TestClock::default();
        let detector = clock.detector();
        let before = detector.now();
        for _ in 0..100 {
            clock.pass(PAUSE_THRESHOLD - Duration::from_millis(1));
            assert!(!detector.paused_since(before), "somebody looked in time");
        }
        assert_eq!(detector.since_pause(), None);
        clock.pass(PAUSE_THRESHOLD);
        assert!(detector.paused_since(before));
        let after = detector.now();
        clock.pass(CHECK_INTERVAL);
        assert!(detector.paused_since(before) && !detector.paused_since(after));
        assert_eq!(detector.since_pause(), Some(CHECK_INTERVAL));
        assert_eq!(
            detector.now().since(before),
            100 * (PAUSE_THRESHOLD - Duration::from_millis(1)) + PAUSE_THRESHOLD + CHECK_INTERVAL
        );
    }

    #[test]
    fn the_machine_s_clock_runs() {
        let (before, instant) = (since_boot(), std::time::Instant::now());
        std::thread::sleep(Duration::from_millis(20));
        assert!(since_boot() - before >= Duration::from_millis(20));
        assert!(since_boot() - before <= instant.elapsed() + Duration::from_secs(5));
    }
}
