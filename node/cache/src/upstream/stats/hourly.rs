//! A sum over the last week in hourly buckets. It is lock-free, because pulls update it.

use std::sync::atomic::{AtomicU64, Ordering};

const HOUR: u64 = 3_600_000;
const HOURS: u64 = 7 * 24;
/// The number of low bits of a slot that hold its sum. The high bits hold its hour, so that both change
/// atomically. This allows for 16 TiB per hour, and for 119 years.
const SUM_BITS: u32 = 44;
const SUM_MAX: u64 = (1 << SUM_BITS) - 1;

/// The sums for the current hour and the 167 before it.
pub(super) struct Hourly([AtomicU64; HOURS as usize]);

impl Default for Hourly {
    fn default() -> Hourly {
        Hourly([const { AtomicU64::new(0) }; HOURS as usize])
    }
}

impl Hourly {
    /// Adds `amount` at `now`, which is in milliseconds since the Unix epoch.
    pub(super) fn add(&self, now: u64, amount: u64) {
        let hour = now / HOUR;
        let added = |slot| Some(hour << SUM_BITS | sum_in(slot, hour).saturating_add(amount).min(SUM_MAX));
        let _ = self.slot(hour).try_update(Ordering::Relaxed, Ordering::Relaxed, added);
    }

    pub(super) fn sum(&self, now: u64) -> u64 {
        let hours = (now / HOUR).saturating_sub(HOURS - 1)..=now / HOUR;
        hours.map(|hour| sum_in(self.slot(hour).load(Ordering::Relaxed), hour)).sum()
    }

    fn slot(&self, hour: u64) -> &AtomicU64 {
        &self.0[(hour % HOURS) as usize]
    }
}

/// Returns the slot's sum, or 0 if the slot belongs to another hour.
fn sum_in(slot: u64, hour: u64) -> u64 {
    if slot & !SUM_MAX == hour << SUM_BITS { slot & SUM_MAX } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_older_than_a_week_does_not_count() {
        let (hourly, start) = (Hourly::default(), 500_000 * HOUR);
        hourly.add(start, 1);
        hourly.add(start + 1, 2);
        hourly.add(start + HOUR, 10);
        assert_eq!(hourly.sum(start + (HOURS - 1) * HOUR), 13);
        assert_eq!(hourly.sum(start + HOURS * HOUR), 10);
        hourly.add(start + HOURS * HOUR, 100);
        assert_eq!(hourly.sum(start + HOURS * HOUR), 110);
        hourly.add(start + HOURS * HOUR, u64::MAX);
        assert_eq!(hourly.sum(start + HOURS * HOUR), SUM_MAX + 10);
    }
}
