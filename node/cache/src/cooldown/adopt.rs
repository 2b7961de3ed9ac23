//! Creates the records for what was cached before a minimum was set, or by an earlier version.

use std::time::Duration;

use trow_api_oci::cooldown::legacy::{Cooldown, Withdrawal};
use trow_api_oci::cooldown::{Approval, Release, Releases, image_name, millis, parse_key};
use trow_api_oci::records::{Record as _, Stored};
use trow_api_policy::image_policy::Policy;
use trow_api_spec::UpstreamName;
use trow_api_spec::image::attachment::Subject;
use trow_raft_state::{StateError, View};
use trow_raft_types::name::CACHED_PREFIX;
use trow_raft_types::{Digest, RecordChange, RecordKind, Reference, Tag};

/// How many manifests are read at a time.
const BATCH: usize = 1000;

/// Returns the changes that record the cached tags that have a minimum. Blocks.
pub(super) fn cached_tags(
    view: &View,
    policy: &Policy,
    is_exempt: impl Fn(&UpstreamName, &Tag) -> bool,
    now: u64,
) -> Result<Vec<RecordChange>, StateError> {
    let mut changes = Vec::new();
    each_cached(view, |name, _, tags| {
        for tag in tags.iter().filter(|tag| !is_exempt(name, tag)) {
            if !policy.release_age_anywhere(&image_name(name, &Reference::Tag(tag.clone()))).is_zero() {
                changes.extend(Releases { view, name, now }.adopt(policy, tag)?);
            }
        }
        Ok(())
    })?;
    Ok(changes)
}

/// Returns the changes that store the ages of an earlier version. Only the first change of each record applies. Blocks.
pub(super) fn legacy_ages(
    view: &View,
    policy: Option<&Policy>,
    now: u64,
) -> Result<Vec<RecordChange>, StateError> {
    let (mut cooldowns, mut marked, mut changes) = (Vec::new(), Vec::new(), Vec::new());
    Cooldown::scan(view, |key, stored| cooldowns.extend(parse_key(key).zip(Some(stored.value))))?;
    Withdrawal::scan(view, |key, stored| marked.extend(parse_key(key).zip(Some(stored.value))))?;
    for ((name, reference), Withdrawal { digest, after_ms }) in marked {
        let releases = Releases { view, name: &name, now };
        let Stored { revision, value: mut release } = releases.release(digest)?;
        if revision == 0 {
            release.last = release.first.map_or(0, |first| first.saturating_add(after_ms));
        }
        release.tags.extend(if let Reference::Tag(tag) = reference { Some(tag) } else { None });
        release.revoked_at = release.revoked_at.max(1);
        changes.push(release.put(&releases.digest_key(digest), revision));
    }
    for ((name, reference), Cooldown { digest, at }) in cooldowns {
        let (releases, Reference::Tag(tag)) = (Releases { view, name: &name, now }, reference) else {
            continue;
        };
        let Stored { revision, value: mut release } = releases.release(digest)?;
        let first = *release.first.get_or_insert(at);
        if revision == 0 {
            release.tags.insert(tag.clone());
            changes.push(release.put(&releases.digest_key(digest), 0));
        }
        // An older one counts as confirmed, but its tag must not advance to it without a response.
        let is_young = |minimum: Duration| minimum.is_zero() || now.saturating_sub(first) < millis(minimum);
        if policy.is_some_and(|policy| policy.all_release_ages().all(is_young))
            && let Stored { revision: 0, value: mut history } = releases.history(&tag)?
        {
            history.push(digest, at);
            history.since = now;
            changes.push(history.put(&releases.tag_key(&tag), 0));
        }
    }
    // It is unknown when an approved digest was last used, so its expiry counts from now.
    let mut approved = Vec::new();
    Approval::scan(view, |key, _| approved.extend(parse_key(key)))?;
    for (name, reference) in approved {
        let (releases, Reference::Digest(digest)) = (Releases { view, name: &name, now }, reference) else {
            continue;
        };
        if let Stored { revision: 0, value } = releases.release(digest)? {
            changes.push(Release { requested: now, ..value }.put(&releases.digest_key(digest), 0));
        }
    }
    if policy.is_some() {
        each_cached(view, |name, digest, tags| {
            let (releases, repo) = (Releases { view, name, now }, name.as_stored());
            let is_attachment = tags.iter().any(|tag| Subject::from_tag_name(tag).is_some())
                || view.manifest(repo, &digest)?.is_some_and(|row| row.subject.is_some());
            if !is_attachment
                && (!tags.is_empty() || view.parents(repo, &digest)?.is_empty())
                && let Stored { revision: 0, value } = releases.release(digest)?
            {
                changes.push(Release::put(&value, &releases.digest_key(digest), 0));
            }
            Ok(())
        })?;
    }
    Ok(changes)
}

/// Removes the changes that would add records beyond three quarters of their kind's limit, which cleanup would remove
/// again.
pub(super) fn limit(
    view: &View,
    changes: &mut Vec<RecordChange>,
    kind: RecordKind,
) -> Result<(), StateError> {
    let mut count = view.record_summary(kind)?.count;
    changes.retain(|change| {
        let is_new = change.kind == kind.name.as_str() && change.base == 0;
        count += u64::from(is_new);
        !is_new || count <= kind.limit / 4 * 3
    });
    Ok(())
}

fn each_cached(
    view: &View,
    mut visit: impl FnMut(&UpstreamName, Digest, &[Tag]) -> Result<(), StateError>,
) -> Result<(), StateError> {
    let mut batch = view.cached(CACHED_PREFIX, None, BATCH)?;
    while let Some(last) = batch.last() {
        for one in &batch {
            if let Some(name) = UpstreamName::from_stored(&one.repo) {
                visit(&name, one.digest, &view.tags_of(&one.repo, &one.digest)?)?;
            }
        }
        batch = view.cached(CACHED_PREFIX, Some((&last.repo, &last.digest)), BATCH)?;
    }
    Ok(())
}
