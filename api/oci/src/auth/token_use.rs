//! Records the day on which each personal access token was last used.
//!
//! A request only queues the first use of a day, so it neither waits for a quorum nor fails without one.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::command::SYSTEM;

use super::sso_user::SsoUser;
use crate::records::{self, Record as _, Stored, Update, UpdateError};

const DAY: u64 = 24 * 3600 * 1000;
/// The pause after a failure to store a use.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The uses that are not stored yet.
#[derive(Default)]
pub(super) struct TokenUses {
    /// The day of each token's use, by its owner's ID and its hash.
    queued: Mutex<HashMap<(String, String), u64>>,
    added: Notify,
}

/// Returns the start of the UTC day of a time in Unix milliseconds.
pub(super) fn day_of(at: u64) -> u64 {
    at - at % DAY
}

impl TokenUses {
    pub(super) fn add(&self, user_id: &str, hash: &[u8], day: u64) {
        self.queued.lock().insert((user_id.to_owned(), hex::encode(hash)), day);
        self.added.notify_one();
    }

    /// Stores the queued uses. Never returns.
    pub(super) async fn store(&self, metadata: &Metadata) {
        loop {
            let next = self.queued.lock().iter().next().map(|(token, day)| (token.clone(), *day));
            let Some((token, day)) = next else {
                self.added.notified().await;
                continue;
            };
            match records::update(metadata, SYSTEM, |view| plan(view, &token, day)).await {
                Ok(_) => {
                    if let Entry::Occupied(entry) = self.queued.lock().entry(token)
                        && *entry.get() == day
                    {
                        entry.remove();
                    }
                }
                Err(cause) => {
                    tracing::debug!(%cause, "failed to record the use of a token");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}

fn plan(view: &View, (id, hash): &(String, String), day: u64) -> Result<Update<()>, UpdateError> {
    // A secondary shows the primary's record.
    let user = if view.is_secondary()? { None } else { SsoUser::get(view, id)? };
    let change = user.and_then(|Stored { revision, value: mut user }| {
        user.tokens.iter_mut().find(|token| token.hash == *hash && token.last_used < Some(day))?.last_used =
            Some(day);
        Some(user.put(id, revision))
    });
    Ok(Update { changes: Vec::from_iter(change), audit: None, result: () })
}
