//! Drops abandoned uploads when their space is needed.
//!
//! Each node drops only its own replica. Every request of an upload reaches all of its replicas, so they are idle together.

use std::sync::Arc;
use std::time::{Duration, Instant};

use trow_api_admin::types::file_count::FileCount;

use super::{Content, Session, Sessions};

/// The idle time after which an upload is no longer considered to be between two requests of a push.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(600);

/// The last request of an upload. Uploads are dropped in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    /// Its body did not arrive completely.
    Interrupted(Instant),
    Request(Instant),
}

impl Session {
    /// Records that a request begins, or has succeeded.
    pub fn touch(&self) {
        *self.activity.lock() = Activity::Request(Instant::now());
    }

    /// Records that the body of the last request did not arrive completely.
    pub fn mark_interrupted(&self) {
        *self.activity.lock() = Activity::Interrupted(Instant::now());
    }

    fn abandoned(&self, now: Instant) -> Option<Activity> {
        match *self.activity.lock() {
            Activity::Request(at) if now.saturating_duration_since(at) < ABANDONED_AFTER => None,
            activity => Some(activity),
        }
    }
}

impl Sessions {
    /// Drops uploads while `is_needed`: first the interrupted ones, then the idle ones, each oldest first.
    pub fn drop_abandoned(&self, now: Instant, is_needed: &dyn Fn() -> bool) -> FileCount {
        let abandoned = |session: &Arc<Session>| {
            let activity = session.abandoned(now)?;
            session.update(|status| !status.closed && !status.ended).then(|| (activity, session.clone()))
        };
        let mut candidates: Vec<_> = self.table.lock().sessions.values().filter_map(abandoned).collect();
        candidates.sort_by_key(|(activity, _)| *activity);
        let mut dropped = FileCount::default();
        for (activity, session) in candidates.into_iter().take_while(|_| is_needed()) {
            let Ok(mut state) = session.state.try_lock() else { continue };
            if session.abandoned(now) != Some(activity) {
                continue;
            }
            match std::mem::replace(&mut state.content, Content::Gone) {
                Content::Open { staged, .. } => {
                    tracing::info!(upload = %session.id, repository = %session.repo, bytes = staged.len(), "dropped abandoned upload");
                    dropped.extend([staged.len()]);
                    staged.discard();
                    self.remove(&session);
                }
                other => state.content = other,
            }
        }
        dropped
    }
}
