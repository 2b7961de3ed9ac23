//! The leader's job that stores the list.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trow_raft_consensus::{Job, Metadata, blocking};
use trow_raft_state::{StateError, View};
use trow_raft_types::command::{SYSTEM, WORKLOADS_LEVEL};
use trow_raft_types::limits::RECORD_CHANGES_MAX;
use trow_raft_types::{Command, Outcome, RecordChange};

use super::{ImageUse, Listed, Listing, StoredUse, Users};
use crate::records::{self, Record as _, Stored, Update, UpdateError};

/// The schedule of [`update`].
pub const JOB: Job =
    Job { name: "record the workloads of images", interval: Duration::from_secs(5), level: WORKLOADS_LEVEL };
/// How long a started digest is remembered after its last Pod is deleted, in milliseconds.
const KEEP: u64 = 14 * 24 * 3_600_000;
/// The maximum size of one list of workloads in bytes.
const NAMES_MAX: usize = 300 << 10;
/// The size in bytes after which no further change is added to a log entry.
const ENTRY_SIZE: usize = 512 << 10;

/// Stores the complete and current list. `None` means that workloads are not tracked.
///
/// # Errors
/// Fails if there is no quorum.
pub async fn update(metadata: &Metadata, listing: Option<Listing>) -> Result<(), UpdateError> {
    let view = metadata.local();
    let all = blocking(move || changes(&view, listing, StoredUse::KIND.limit as usize)).await?;
    let mut all = all.into_iter().peekable();
    while all.peek().is_some() {
        let (mut changes, mut size) = (Vec::new(), 0);
        while let Some(change) = all.next_if(|_| size < ENTRY_SIZE && changes.len() < RECORD_CHANGES_MAX) {
            size += change.value.as_ref().map_or(0, |value| value.len());
            changes.push(change);
        }
        let applied = metadata.propose(SYSTEM, Command::ChangeRecords { changes, audit: None }).await?;
        if let Outcome::Rejected(why) = applied.outcome {
            return Err(why.into());
        }
    }
    Ok(())
}

/// Marks the stored list as not current until the next [`update`], and keeps its entries.
///
/// # Errors
/// Fails if there is no quorum.
pub async fn interrupt(metadata: &Metadata) -> Result<(), UpdateError> {
    let plan = |view: &View| {
        let current = Listed::get(view, "")?.filter(|listed| !listed.value.is_interrupted);
        let change = current.map(|old| Listed { is_interrupted: true, ..old.value }.put("", old.revision));
        Ok::<_, UpdateError>(Update { changes: Vec::from_iter(change), audit: None, result: () })
    };
    records::update(metadata, SYSTEM, plan).await.map(drop)
}

fn changes(view: &View, listing: Option<Listing>, limit: usize) -> Result<Vec<RecordChange>, StateError> {
    let (mut known, mut changes, time) = (BTreeMap::new(), Vec::new(), view.time()?);
    StoredUse::scan(view, |key, stored| drop(known.insert(key.to_owned(), stored)))?;
    let listed =
        listing.as_ref().map(|listing| Listed { is_truncated: listing.len() > limit, is_interrupted: false });
    let mut uses: Vec<(ImageUse, Users)> = listing.into_iter().flatten().collect();
    uses.sort_by_key(|(_, users)| users.running.is_empty());
    let uses: BTreeMap<String, Users> =
        uses.into_iter().take(limit).map(|(it, users)| (it.key(), users)).collect();

    let mut space = limit - uses.len();
    for (key, mut users) in uses {
        users.has_more =
            truncate(&mut users.running) | truncate(&mut users.idle) | truncate(&mut users.reusing);
        let Stored { revision, value: old } = known.remove(&key).unwrap_or_default();
        if revision == 0 || old.users != users {
            let first_seen = if revision == 0 { view.applied()? } else { old.first_seen };
            changes.push(StoredUse { users, gone_since: None, first_seen, ..old }.put(&key, revision));
        }
    }
    for (key, Stored { revision, value }) in known {
        let has_started = ImageUse::from_key(&key).is_some_and(|it| it.reported.is_some());
        if !has_started
            || space == 0
            || value.gone_since.is_some_and(|since| time.saturating_sub(since) > KEEP)
        {
            changes.push(StoredUse::KIND.change(&key, revision, None));
            continue;
        }
        space -= 1;
        if value.gone_since.is_none() {
            changes.push(
                StoredUse { users: Users::default(), gone_since: Some(time), ..value }.put(&key, revision),
            );
        }
    }
    // A workload that moves to another record must not be missing in between, unless the limit requires that.
    let created = changes.iter().filter(|change| change.base == 0).count();
    let is_crowded = view.record_summary(StoredUse::KIND)?.count as usize + created > limit;
    changes.sort_by_key(|change| (change.base == 0) == is_crowded);

    let old = Listed::get(view, "")?;
    if old.as_ref().map(|old| &old.value) != listed.as_ref() {
        changes.push(match listed {
            Some(listed) => listed.put("", old.map_or(0, |old| old.revision)),
            None => Listed::remove(view, "")?,
        });
    }
    Ok(changes)
}

/// Removes the names that exceed the limit, and returns whether there were any.
fn truncate(names: &mut BTreeSet<String>) -> bool {
    let mut size = 0;
    names.retain(|name| {
        size += name.len() + 3;
        size <= NAMES_MAX
    });
    size > NAMES_MAX
}
