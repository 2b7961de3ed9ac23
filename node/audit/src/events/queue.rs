//! The undelivered events of one sink, and the order in which they are attempted.
//!
//! The oldest event is retried with backoff. If the sink keeps rejecting it, each retry is followed by one later
//! event. Only if the sink accepts that one are the events before it set aside, to be retried on their own. A sink
//! that recovers from an outage therefore gets the oldest event first, unless it recovers between those two requests.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use trow_api_admin::audit::record::AuditRecord;
use trow_raft_types::limits::EVENTS_ASIDE_MAX;

use super::sink::{DeliveryError, Failure};

pub(super) const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(5 * 60);
/// The upper limit on a sink's `Retry-After`.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// The number of rejections of the oldest event after which later ones are tried, unless events are already set aside.
const REJECTIONS_MIN: u32 = 3;
/// The maximum number of consecutive events that can be passed over.
const LOOKAHEAD: usize = 256;
/// The number of later events that are tried without a pause, if the sink is known to reject some events.
const BURST: usize = 32;

/// An undelivered event.
pub(super) struct Event {
    pub id: String,
    pub json: String,
    /// The time of the change, in Unix milliseconds.
    pub time: u64,
    /// The log index after which a reader finds the event, and the index of its entry.
    pub entries: (u64, u64),
    /// The number of failed attempts.
    attempts: u32,
    /// The number of failures that extended the backoff.
    pub failures: u32,
    pub due: Instant,
}

/// The place of an event in a [`Queue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Slot {
    /// The position among the events in log order.
    Ordered(usize),
    /// The position among the events that are set aside.
    Aside(usize),
}

/// The undelivered events of one sink.
#[derive(Default)]
pub(super) struct Queue {
    pub ordered: VecDeque<Event>,
    pub aside: Vec<Event>,
    /// Whether no event may be set aside.
    pub keeps_order: bool,
    /// How the last attempt of the oldest event failed, and when.
    blocked: Option<(Failure, Instant)>,
    /// No event that is set aside is attempted before this time.
    aside_paused_until: Option<Instant>,
    /// No event at all is attempted before this time.
    paused_until: Option<Instant>,
}

impl Event {
    /// Parses an event that is due now.
    pub(super) fn parse(json: String) -> Option<Event> {
        let record = AuditRecord::parse(json.as_bytes())?;
        let (id, time, index) = (record.id.to_string(), record.millis(), record.data.log_id?);
        let entries = (record.data.first_log_id.unwrap_or(index).saturating_sub(1), index);
        Some(Event { id, json, time, entries, attempts: 0, failures: 0, due: Instant::now() })
    }
}

impl Queue {
    pub(super) fn get(&self, slot: Slot) -> &Event {
        match slot {
            Slot::Ordered(at) => &self.ordered[at],
            Slot::Aside(at) => &self.aside[at],
        }
    }

    /// Returns whether more events should be read from the audit log.
    pub(super) fn needs_events(&self) -> bool {
        let is_tried = |event: &Event| event.attempts > 0;
        self.ordered.is_empty()
            || (self.may_pass_over()
                && self.ordered.len() <= self.lookahead()
                && self.ordered.iter().all(is_tried))
    }

    /// Returns when to attempt the oldest event. That is before its backoff ends if there is a new event to try after it.
    pub(super) fn oldest_due(&self) -> Option<Instant> {
        let due = self.ordered.front()?.due;
        let new = self.later_event().filter(|at| self.ordered[*at].attempts == 0);
        let early =
            new.zip(self.blocked).map(|(at, (_, failed_at))| match !self.aside.is_empty() && at <= BURST {
                true => failed_at,
                false => failed_at + BACKOFF_MIN,
            });
        Some(early.map_or(due, |early| early.min(due))).max(self.paused_until)
    }

    /// Returns the position of the later event to try, now that the oldest has failed.
    pub(super) fn later_event(&self) -> Option<usize> {
        let later = self.ordered.iter().enumerate().skip(1).take(self.lookahead());
        later.filter(|_| self.may_pass_over()).min_by_key(|(_, event)| event.attempts).map(|(at, _)| at)
    }

    /// Returns the position and due time of the next set-aside event, or `None` during an outage.
    pub(super) fn aside_due(&self) -> Option<(usize, Instant)> {
        let (at, event) = self.aside.iter().enumerate().min_by_key(|(_, event)| event.due)?;
        let due = Some(event.due).max(self.aside_paused_until).max(self.paused_until)?;
        self.blocked.is_none_or(|(how, _)| how == Failure::Rejected).then_some((at, due))
    }

    /// Removes an event that was accepted or has expired, and sets aside the events before it.
    pub(super) fn remove(&mut self, slot: Slot) {
        match slot {
            Slot::Aside(at) => drop(self.aside.remove(at)),
            Slot::Ordered(at) => {
                for event in self.ordered.drain(..=at).take(at) {
                    // After a change of leader, an event can be read again although it is already set aside.
                    if self.aside.iter().all(|other| other.id != event.id) {
                        self.aside.push(Event { due: Instant::now() + BACKOFF_MIN, failures: 1, ..event });
                    }
                }
                self.blocked = None;
            }
        }
    }

    /// Records a failed attempt. Returns the delay before the next one if the attempt was a scheduled retry.
    pub(super) fn record_failure(&mut self, slot: Slot, error: &DeliveryError) -> Option<Duration> {
        let now = Instant::now();
        let event = match slot {
            Slot::Ordered(at) => &mut self.ordered[at],
            Slot::Aside(at) => &mut self.aside[at],
        };
        let is_scheduled = !matches!(slot, Slot::Ordered(1..)) && event.due <= now;
        let pause = backoff(event.failures, error.retry_after);
        event.attempts = event.attempts.saturating_add(1);
        if is_scheduled {
            (event.failures, event.due) = (event.failures.saturating_add(1), now + pause);
        }
        match slot {
            Slot::Ordered(0) => self.blocked = Some((error.kind, now)),
            Slot::Aside(_) if error.kind == Failure::Outage => self.aside_paused_until = Some(now + pause),
            _ => {}
        }
        self.paused_until = error.retry_after.map(|asked| now + asked.min(RETRY_AFTER_MAX));
        is_scheduled.then_some(pause)
    }

    /// Returns whether the oldest event has been rejected often enough to try later ones.
    fn may_pass_over(&self) -> bool {
        let needed = if self.aside.is_empty() { REJECTIONS_MIN } else { 1 };
        !self.keeps_order
            && matches!(self.blocked, Some((Failure::Rejected, _)))
            && self.ordered.front().is_some_and(|oldest| oldest.attempts >= needed)
    }

    /// Returns the number of events that can be set aside now.
    fn lookahead(&self) -> usize {
        LOOKAHEAD.min(EVENTS_ASIDE_MAX.saturating_sub(self.aside.len()))
    }
}

/// Returns the delay after a failed attempt, given the number of earlier `failures`.
pub(super) fn backoff(failures: u32, retry_after: Option<Duration>) -> Duration {
    let doubled = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(failures)).min(BACKOFF_MAX);
    doubled.max(retry_after.unwrap_or_default().min(RETRY_AFTER_MAX))
}
