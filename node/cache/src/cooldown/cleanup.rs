//! Removes the records of images that are no longer used, and keeps their number below the limits.

use std::collections::HashSet;

use trow_api_oci::cooldown::legacy::{Converted, Cooldown, ReleaseDate, Withdrawal};
use trow_api_oci::cooldown::{Approval, Consumer, DAY, Kept, Release, Releases, TagHistory, key, parse_key};
use trow_api_oci::records::{Record, Stored};
use trow_api_policy::image_policy::RELEASE_AGE_MAX;
use trow_api_spec::image;
use trow_raft_state::{StateError, View};
use trow_raft_types::{RecordChange, RecordKind, Reference};

/// How long a record is kept after its last use, in milliseconds. That time is up to a day old.
pub(super) const KEEP: u64 = 91 * DAY;

/// A record that may be removed.
struct Candidate {
    key: String,
    revision: u64,
    /// Whether something depends on it, whatever its age.
    is_needed: bool,
    used: u64,
}

/// Returns whether a kind of record is close to its limit.
pub(super) fn is_crowded(view: &View) -> Result<bool, StateError> {
    for kind in [Kept::KIND, TagHistory::KIND, Release::KIND] {
        if excess(kind, view.record_summary(kind)?.count) > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the removals. The expiry of [`Kept`] records depends on the workloads, so here only their limit applies.
pub(super) fn expired(view: &View, now: u64) -> Result<Vec<RecordChange>, StateError> {
    let (mut needed, mut kept, mut changes) = (HashSet::new(), Vec::new(), Vec::new());
    Kept::scan(view, |kept_key, Stored { revision, value }| {
        if let Some((name, _, digest)) = Kept::parse_key(kept_key) {
            let references = value.tags.into_keys().map(Reference::Tag).chain([Reference::Digest(digest)]);
            needed.extend(references.map(|reference| key(name.as_stored(), &reference)));
        }
        kept.push(Candidate { key: kept_key.to_owned(), revision, is_needed: true, used: value.used });
    })?;
    changes.extend(removals(Kept::KIND, kept, now));

    let is_cached = |key: &str| match parse_key(key) {
        Some((name, reference)) => Ok(image::resolve(view, name.as_stored(), &reference)?.is_some()),
        None => Ok::<_, StateError>(false),
    };
    let (mut histories, mut releases) = (Vec::new(), Vec::new());
    for (tag_key, Stored { revision, value }) in all::<TagHistory>(view)? {
        let used = value.digests.first().map_or(0, |head| head.last).max(value.since);
        let is_needed = needed.contains(&tag_key) || is_cached(&tag_key)?;
        if let Some((name, _)) = parse_key(&tag_key).filter(|_| is_needed || now.saturating_sub(used) <= KEEP)
        {
            needed
                .extend(value.digests.iter().map(|it| key(name.as_stored(), &Reference::Digest(it.digest))));
        }
        histories.push(Candidate { key: tag_key, revision, is_needed, used });
    }
    changes.extend(removals(TagHistory::KIND, histories, now));
    for (key, Stored { revision, value }) in all::<Release>(view)? {
        let (is_needed, used) = (
            needed.contains(&key) || is_cached(&key)?,
            value.last.max(value.revoked_at).max(value.requested),
        );
        releases.push(Candidate { key, revision, is_needed, used });
    }
    changes.extend(removals(Release::KIND, releases, now));

    // Before the conversion, the use and the age of an approved digest are not recorded yet.
    if view.record(Converted::KIND, "")?.is_none() {
        return Ok(changes);
    }
    // A secondary has the approvals of its primary.
    let approvals = if view.is_secondary()? { Vec::new() } else { all::<Approval>(view)? };
    for (key, Stored { revision, value }) in approvals {
        let Some((name, Reference::Digest(digest))) = parse_key(&key) else { continue };
        let age = Releases { view, name: &name, now }.age(digest, Consumer::New)?;
        let is_known =
            age.age.is_some() || needed.contains(&key) || view.record(Release::KIND, &key)?.is_some();
        let is_unused = !is_known && now.saturating_sub(value.at) > KEEP;
        let is_confirmed = age.confirmed >= RELEASE_AGE_MAX;
        changes.extend((is_unused || is_confirmed).then(|| Approval::KIND.change(&key, revision, None)));
    }
    for kind in [Cooldown::KIND, Withdrawal::KIND, ReleaseDate::KIND] {
        view.scan_records(kind, "", &mut |key, row| {
            changes.push(kind.change(key, row.revision, None));
            Ok(())
        })?;
    }
    Ok(changes)
}

fn all<T: Record>(view: &View) -> Result<Vec<(String, Stored<T>)>, StateError> {
    let mut records = Vec::new();
    T::scan(view, |key, stored| records.push((key.to_owned(), stored)))?;
    Ok(records)
}

/// Returns how many records must be removed early: above 90% of the limit, enough to reach 80%.
fn excess(kind: RecordKind, count: u64) -> u64 {
    if count > kind.limit / 10 * 9 { count - kind.limit / 10 * 8 } else { 0 }
}

/// Returns the removals of the expired records, and of the least recently used ones if there are too many.
fn removals(kind: RecordKind, mut candidates: Vec<Candidate>, now: u64) -> Vec<RecordChange> {
    let excess = excess(kind, candidates.len() as u64) as usize;
    candidates.sort_by_key(|it| (it.is_needed, it.used));
    let expired =
        candidates.iter().take_while(|it| !it.is_needed && now.saturating_sub(it.used) > KEEP).count();
    candidates.truncate(expired.max(excess));
    candidates.into_iter().map(|it| kind.change(&it.key, it.revision, None)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_the_limit_the_unneeded_and_least_recently_used_records_are_removed_first() {
        let kind = RecordKind { limit: 20, ..Release::KIND };
        let removed = |count: u64, now| -> Vec<String> {
            let candidate =
                |used| Candidate { key: format!("{used}"), revision: 1, is_needed: used < 2, used };
            removals(kind, (0..count).map(candidate).collect(), now).into_iter().map(|it| it.key).collect()
        };
        assert_eq!(removed(18, 100), [""; 0]);
        assert_eq!(removed(19, 100), ["2", "3", "4"]);
        assert_eq!(removed(18, KEEP + 4), ["2", "3"]);
    }
}
