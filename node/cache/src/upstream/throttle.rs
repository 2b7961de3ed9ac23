//! Adapts background requests to a rate limit that the registry enforces with 429.
//!
//! A rejection pauses all requests and halves their rate, which then recovers steadily. A pause that is too long to
//! wait for, as with a daily quota, is left to `rate_limit.rs`, which makes requests fail instead.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// How long requests wait for a registry that accepts none.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(120);
/// The rate after the first rejection is at least this, in requests per second, because the sample may be tiny.
const FIRST_RATE_MIN: f64 = 10.0;
const RATE_MIN: f64 = 2.0;
/// Higher rates are not enforced. Timers are too coarse for them.
const RATE_MAX: f64 = 500.0;
/// The time in which the rate doubles while nothing is rejected.
const DOUBLING: Duration = Duration::from_secs(10);

pub(super) struct Throttle {
    state: Mutex<State>,
    /// Requests queue for this lock in order.
    queue: tokio::sync::Mutex<()>,
}

struct State {
    paused_until: Instant,
    /// The rate at the end of the pause, in requests per second.
    rate: f64,
    last_sent: Instant,
    /// The start of the current second, and the number of requests in it and in the previous one.
    sent: (Instant, u32, u32),
    /// The start and number of the pauses since a request was last accepted.
    rejections: Option<(Instant, u32)>,
}

impl Throttle {
    pub(super) fn new() -> Throttle {
        Throttle { state: Mutex::new(State::new(Instant::now())), queue: ().into() }
    }

    /// Waits until the next request may be sent.
    pub(super) async fn wait_for_turn(&self) {
        let _first = self.queue.lock().await;
        loop {
            let Err(later) = self.state.lock().take_turn(Instant::now()) else { return };
            sleep_until(later).await;
        }
    }

    /// Records a response other than 429.
    pub(super) fn accepted(&self) {
        self.state.lock().accepted(Instant::now());
    }

    /// Records a 429 that asks for `delay`. Returns whether to repeat the request, or else to give up.
    pub(super) fn rejected(&self, delay: Option<Duration>) -> bool {
        self.state.lock().rejected(delay, Instant::now())
    }

    /// Pauses all requests until a quota is renewed.
    pub(super) fn pause(&self, delay: Duration) {
        let mut state = self.state.lock();
        state.paused_until = state.paused_until.max(Instant::now() + delay);
    }
}

impl State {
    fn new(now: Instant) -> State {
        State { paused_until: now, rate: f64::INFINITY, last_sent: now, sent: (now, 0, 0), rejections: None }
    }

    fn rate_at(&self, now: Instant) -> f64 {
        self.rate * now.saturating_duration_since(self.paused_until).div_duration_f64(DOUBLING).exp2()
    }

    /// Counts a request, or returns the time at which it may be sent.
    fn take_turn(&mut self, now: Instant) -> Result<(), Instant> {
        let rate = self.rate_at(now);
        let interval = if rate < RATE_MAX { Duration::from_secs_f64(1.0 / rate) } else { Duration::ZERO };
        let turn = self.paused_until.max(self.last_sent + interval);
        if turn > now {
            return Err(turn);
        }
        let (start, current, previous) = self.sent;
        self.last_sent = now;
        self.sent = match now.duration_since(start).as_secs() {
            0 => (start, current + 1, previous),
            1 => (now, 1, current),
            _ => (now, 1, 0),
        };
        Ok(())
    }

    fn accepted(&mut self, now: Instant) {
        // During a pause, this is a request that was already in flight.
        self.rejections = self.rejections.filter(|_| self.paused_until > now);
    }

    fn rejected(&mut self, delay: Option<Duration>, now: Instant) -> bool {
        let (since, pauses) = self.rejections.unwrap_or((now, 0));
        // Requests that were in flight together count once.
        let is_new = self.paused_until <= now;
        let backoff = if is_new { Duration::from_secs(1 << pauses.min(8)) } else { Duration::ZERO };
        let (earliest, deadline) = (now + delay.unwrap_or_default(), since + WAIT_MAX);
        if earliest > deadline || now >= deadline {
            return false;
        }
        let until = earliest.max(now + backoff).min(deadline);
        // A further pause shows only that the limit has a longer window.
        if is_new && pauses == 0 {
            let observed = f64::from(self.sent.1.max(self.sent.2)).max(2.0 * FIRST_RATE_MIN);
            self.rate = (self.rate_at(now).min(observed) / 2.0).max(RATE_MIN);
        }
        self.rejections = Some((since, pauses + u32::from(is_new)));
        self.paused_until = self.paused_until.max(until);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends `count` requests to a token bucket. Returns the seconds that they take, and the number of rejections.
    fn send(count: u32, rate: f64, burst: f64) -> (f64, u32) {
        let began = Instant::now();
        let (mut state, mut now) = (State::new(began), began);
        let (mut tokens, mut accepted, mut rejected) = (burst, 0, 0);
        while accepted < count {
            let before = now;
            while let Err(later) = state.take_turn(now) {
                now = later;
            }
            tokens = burst.min(tokens + (now - before).as_secs_f64() * rate);
            if tokens >= 1.0 {
                (tokens, accepted) = (tokens - 1.0, accepted + 1);
                state.accepted(now);
            } else {
                rejected += 1;
                assert!(state.rejected(None, now), "gave up after {accepted} requests");
            }
        }
        ((now - began).as_secs_f64(), rejected)
    }

    #[test]
    fn requests_use_most_of_a_rate_limit_and_are_rarely_rejected() {
        for (rate, burst) in [(5.0, 2.0), (50.0, 10.0), (50.0, 50.0), (400.0, 50.0)] {
            let count = rate as u32 * 300;
            let (seconds, rejected) = send(count, rate, burst);
            assert!(seconds < 600.0 && rejected < count / 20, "{rate}/s: {seconds} s, {rejected} rejected");
        }
    }

    #[test]
    fn a_limit_below_the_lowest_rate_still_lets_all_requests_through() {
        let (seconds, _) = send(20, 0.1, 1.0);
        assert!(seconds < 400.0, "{seconds}");
    }

    #[test]
    fn requests_give_up_on_a_registry_that_accepts_none_until_it_accepts_one() {
        let began = Instant::now();
        let (mut state, mut now) = (State::new(began), began);
        assert!(!state.rejected(Some(WAIT_MAX * 2), now));
        for _ in 0..7 {
            assert!(state.rejected(None, now) && state.rejected(None, now));
            now = state.take_turn(now).unwrap_err();
        }
        assert_eq!(now - began, WAIT_MAX);
        assert!(!state.rejected(None, now));
        state.accepted(now);
        assert!(state.rejected(None, now));
    }
}
