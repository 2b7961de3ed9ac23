//! Raises the feature level once every member has supported a higher one for long enough.

use trow_raft_types::Command;

use super::{Observed, Step};
use crate::level_rise::{ROLLBACK_WINDOW_LEVEL, RollbackWindow, supported_level};

/// Raises the feature level if every member, including unreachable ones, supports a higher one and the
/// rollback window has ended. Otherwise starts, updates or clears the window as needed.
pub(super) fn raise(seen: &Observed<'_>) -> Option<Step> {
    // During bootstrap, the voters' member rows are added one at a time.
    if !seen.voters.iter().all(|voter| seen.members.iter().any(|member| member.id == *voter)) {
        return None;
    }
    let level = supported_level(seen.members).min(seen.supported);
    let note = seen.rollback_window.window.as_ref();
    if level <= seen.level {
        // A member was downgraded, or a node with the older version joined.
        return note.and_then(|_| Step::from_command(seen.rollback_window.replace(None)));
    }
    let rise = Step::from_command(Command::SetLevel { level, kept: None });
    let delay = if seen.level < ROLLBACK_WINDOW_LEVEL { 0 } else { seen.level_delay };
    let since = match note.filter(|note| note.covers(level, seen.members)) {
        _ if delay == 0 => return rise,
        Some(note) if note.delay == 0 || seen.time >= note.since.saturating_add(delay) => return rise,
        Some(note) if note.delay == delay => return None,
        // A previous leader was configured with a different delay.
        Some(note) => note.since,
        None => seen.time,
    };
    let members = seen.members.iter().map(|member| member.id).collect();
    Step::from_command(seen.rollback_window.replace(Some(&RollbackWindow { level, since, delay, members })))
}
