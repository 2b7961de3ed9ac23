//! Removes the records of cooldowns, withdrawals and approvals once no minimum can depend on them.

use std::time::Duration;

use trow_api_oci::cooldown::{Approval, Cooldown, ReleaseDate, Withdrawal, parse_key, release_age};
use trow_api_oci::records::Record as _;
use trow_api_policy::image_policy::RELEASE_AGE_MAX;
use trow_raft_consensus::{Job, Metadata, blocking};
use trow_raft_state::{StateError, View};
use trow_raft_types::command::{SYSTEM, TRUST_LEVEL};
use trow_raft_types::limits::RECORD_CHANGES_MAX;
use trow_raft_types::{Command, RecordChange, Reference, clock};

use crate::expiry::ExpiryError;

/// The schedule of [`run`].
pub const JOB: Job =
    Job { name: "expire cooldowns", interval: Duration::from_secs(3600), level: TRUST_LEVEL };

/// Removes the expired records. One that changes in the meantime is left to the next pass.
///
/// # Errors
/// See [`ExpiryError`].
pub async fn run(metadata: &Metadata) -> Result<(), ExpiryError> {
    let view = metadata.local();
    for changes in blocking(move || expired(&view, clock::now())).await?.chunks(RECORD_CHANGES_MAX) {
        metadata.propose(SYSTEM, Command::ChangeRecords { changes: changes.to_vec(), audit: None }).await?;
    }
    Ok(())
}

pub(crate) fn expired(view: &View, now: u64) -> Result<Vec<RecordChange>, StateError> {
    let is_old = |at: u64| u128::from(now.saturating_sub(at)) > RELEASE_AGE_MAX.as_millis();
    let (mut changes, mut withdrawals, mut approvals) = (Vec::new(), Vec::new(), Vec::new());
    Cooldown::scan(view, |key, stored| {
        changes.extend(is_old(stored.value.at).then(|| Cooldown::KIND.change(key, stored.revision, None)));
    })?;
    ReleaseDate::scan(view, |key, stored| {
        changes.extend(is_old(stored.value.at).then(|| ReleaseDate::KIND.change(key, stored.revision, None)));
    })?;
    Withdrawal::scan(view, |key, stored| withdrawals.push((key.to_owned(), stored)))?;
    for (key, stored) in withdrawals {
        let Some((name, Reference::Tag(tag))) = parse_key(&key) else { continue };
        let (repo, digest) = (name.as_stored(), stored.value.digest);
        let age = release_age(view, repo, digest, now)?;
        // The release must not be denied again when its approval expires.
        if view.tag(repo, &tag)?.is_none_or(|row| row.digest != digest)
            || (age.is_approved && age.age > Some(RELEASE_AGE_MAX))
        {
            changes.push(Withdrawal::KIND.change(&key, stored.revision, None));
        }
    }
    Approval::scan(view, |key, stored| approvals.push((key.to_owned(), stored.revision)))?;
    for (key, revision) in approvals {
        // A manifest that the cache does not record has no age, and depends on its approval for good.
        if let Some((name, Reference::Digest(digest))) = parse_key(&key)
            && view.manifest(name.as_stored(), &digest)?.is_some_and(|row| is_old(row.pushed_at))
        {
            changes.push(Approval::KIND.change(&key, revision, None));
        }
    }
    Ok(changes)
}
