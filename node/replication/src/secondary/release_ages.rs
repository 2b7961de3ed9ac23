//! Merges the primary's records of upstream images into the secondary's, so that a cooldown does not start over.
//!
//! The records never become equal, so a leader asks for those that have changed since its last pass.

use std::sync::atomic::Ordering;

use trow_api_admin::endpoints::secondary::ListReleaseAges;
use trow_api_admin::types::secondary::SharedValue;
use trow_api_oci::cooldown::{Kept, Release, TagHistory};
use trow_api_oci::records::{self, Record, Stored, Update, UpdateError};
use trow_raft_state::{StateError, View};
use trow_raft_types::RecordChange;
use trow_raft_types::limits::RECORD_CHANGES_MAX;

use super::Follower;
use crate::error::CopyError;

/// The size at which a page ends, in bytes.
const PAGE_BYTES: usize = 1 << 20;
/// The number of pages in one pass, which bounds the time until the next one.
const PAGES_MAX: usize = 1000;

/// Returns the records that have changed after the log index `since`, and the cursor of the next page.
pub(super) fn page(
    view: &View,
    since: u64,
    after: Option<&str>,
) -> Result<(Vec<SharedValue>, Option<String>), StateError> {
    let (after_kind, after_key) = after.and_then(|after| after.split_once(' ')).unzip();
    let (mut items, mut bytes) = (Vec::new(), 0);
    // The cursor relies on the order of their names.
    for kind in [Release::KIND, Kept::KIND, TagHistory::KIND] {
        let name = kind.name.as_str();
        if Some(name) < after_kind || view.record_summary(kind)?.revision <= since {
            continue;
        }
        view.records_after(kind, after_key.filter(|_| after_kind == Some(name)), &mut |key, row| {
            if row.revision > since {
                bytes += key.len() + row.value.len();
                items.push(SharedValue::new(name, key, &row.value));
            }
            bytes < PAGE_BYTES
        })?;
        if bytes >= PAGE_BYTES {
            let next = items.last().map(|last| format!("{name} {}", last.key));
            return Ok((items, next));
        }
    }
    Ok((items, None))
}

impl Follower {
    pub(super) async fn merge_release_ages(&self, notes: &mut Vec<String>) -> Result<(), CopyError> {
        let (metadata, since) = (&self.rule.cx.metadata, self.release_ages_through.load(Ordering::Relaxed));
        let (mut after, mut through) = (None, None);
        for _ in 0..PAGES_MAX {
            let page = self.primary.page(|nonce| ListReleaseAges { since, nonce, after }).await?;
            for values in page.items.chunks(RECORD_CHANGES_MAX) {
                let plan = |view: &View| {
                    let changes = values.iter().filter_map(|value| change(view, value).transpose());
                    Ok::<_, UpdateError>(Update {
                        changes: changes.collect::<Result<_, _>>()?,
                        audit: None,
                        result: (),
                    })
                };
                let merged = records::update(metadata, &self.rule.actor(), plan).await;
                merged.map_err(|why| CopyError::Local(format!("failed to store release ages: {why}")))?;
            }
            let through = *through.get_or_insert(page.index);
            after = page.next;
            if after.is_none() {
                self.release_ages_through.store(through, Ordering::Relaxed);
                let view = metadata.local();
                if !(has_space::<Release>(&view)?
                    && has_space::<Kept>(&view)?
                    && has_space::<TagHistory>(&view)?)
                {
                    notes.push(
                        "this site stores too many release ages to add the primary's new ones".to_owned(),
                    );
                }
                return Ok(());
            }
        }
        Err(self.primary.failure(format_args!("has more than {PAGES_MAX} pages of release ages")))
    }
}

fn change(view: &View, value: &SharedValue) -> Result<Option<RecordChange>, StateError> {
    match value.kind.as_str() {
        kind if kind == Release::KIND.name.as_str() => merged(view, value, Some, Release::merge),
        kind if kind == Kept::KIND.name.as_str() => merged(view, value, Kept::into_copy, Kept::merge),
        kind if kind == TagHistory::KIND.name.as_str() => merged(view, value, Some, TagHistory::merge),
        _ => Ok(None),
    }
}

fn merged<T: Record + Clone + PartialEq>(
    view: &View,
    value: &SharedValue,
    copy: fn(T) -> Option<T>,
    merge: fn(&mut T, T),
) -> Result<Option<RecordChange>, StateError> {
    let Some(theirs) = value.bytes().and_then(|json| serde_json::from_slice::<T>(&json).ok()).and_then(copy)
    else {
        return Ok(None);
    };
    let Some(Stored { revision, value: own }) = T::get(view, &value.key)? else {
        return Ok(has_space::<T>(view)?.then(|| theirs.put(&value.key, 0)));
    };
    let mut new = own.clone();
    merge(&mut new, theirs);
    Ok((new != own).then(|| new.put(&value.key, revision)))
}

/// Half of the limit is reserved, so that the primary's records do not displace this site's own.
fn has_space<T: Record>(view: &View) -> Result<bool, StateError> {
    Ok(view.record_summary(T::KIND)?.count < T::KIND.limit / 2)
}
