//! Rejects commands that would move or delete a tag that their entry declares immutable.
//!
//! The proposer cannot enforce this: two clients pushing the same new tag concurrently would both find it
//! absent.

use std::collections::BTreeSet;

use trow_raft_types::{Command, Digest, Rejection, RepoName, Tag, TagPatterns};

use crate::StateError;
use crate::key::{self, Table};
use crate::rows::Rows;
use crate::writer::Writer;

/// Returns a rejection for the first tag matching `fixed` that `command` would change.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn rejection(
    writer: &Writer<'_>,
    fixed: &TagPatterns,
    command: &Command,
) -> Result<Option<Rejection>, StateError> {
    if fixed.0.is_empty() {
        return Ok(None);
    }
    // Each affected tag, with the manifest that it would point to afterwards.
    let (repo, changes): (&RepoName, Vec<(Tag, Option<Digest>)>) = match command {
        Command::PutManifest { repo, manifest, tags, .. } => {
            // A manifest without an embedded media type can be pushed again with a different one, which would
            // change what its tags serve.
            let old =
                writer.manifest(repo, &manifest.digest)?.filter(|old| old.media_type != manifest.media_type);
            let mut changes = dependent_tags(writer, repo, old.map(|_| manifest.digest).as_slice())?;
            changes.extend(tags.iter().map(|tag| (tag.clone(), Some(manifest.digest))));
            (repo, changes)
        }
        Command::Restore { repo, tags, .. } => {
            (repo, tags.iter().map(|(tag, digest, _)| (tag.clone(), Some(*digest))).collect())
        }
        Command::DeleteTag { repo, tag, .. } => (repo, vec![(tag.clone(), None)]),
        Command::DeleteManifest { repo, digest } | Command::DeleteUnchanged { repo, digest, .. } => {
            (repo, dependent_tags(writer, repo, &[*digest])?)
        }
        Command::DeleteMany { repo, manifests, .. } => (repo, dependent_tags(writer, repo, manifests)?),
        Command::Bootstrap { .. }
        | Command::CommitBlob { .. }
        | Command::MountBlob { .. }
        | Command::WantLinks { .. }
        | Command::DeleteLink { .. }
        | Command::Reclaim { .. }
        | Command::Tick { .. }
        | Command::ChangeMember { .. }
        | Command::SetMemberState { .. }
        | Command::RemoveMember { .. }
        | Command::FenceStore { .. }
        | Command::SetPartitions { .. }
        | Command::PartitionReady { .. }
        | Command::SettleBlobs { .. }
        | Command::SetLost { .. }
        | Command::SetLevel { .. }
        | Command::SetRf { .. }
        | Command::PutCached { .. }
        | Command::TagCached { .. }
        | Command::DropCached { .. }
        | Command::MakeCachedPrivate { .. }
        | Command::WantCached { .. }
        | Command::ReclaimCached { .. }
        | Command::SetPins { .. }
        | Command::SetPolicy { .. }
        | Command::PutVerdict { .. }
        | Command::PutSealed { .. }
        | Command::EndDrain { .. }
        | Command::IndexUnused { .. }
        | Command::GiveUpUndo { .. }
        | Command::Purge { .. }
        | Command::PurgeDone { .. }
        | Command::SetRetention { .. }
        | Command::NotePulls { .. }
        | Command::SetRunning { .. }
        | Command::SetDue { .. }
        | Command::DeleteDue { .. }
        | Command::HoldForBackup { .. }
        | Command::EndBackup { .. }
        | Command::RecordBackup
        | Command::AddForeignLayers { .. }
        | Command::SetRestoring { .. }
        | Command::SetAccess { .. }
        | Command::SetRoles { .. }
        | Command::PutRobot { .. }
        | Command::RemoveRobot { .. }
        | Command::LogOut
        | Command::SetDelivered { .. }
        | Command::SetEventsAside { .. }
        | Command::RecordAction { .. }
        | Command::SetReplication { .. }
        | Command::Replicate { .. }
        | Command::DropRuleState
        | Command::ChangeRecords { .. }
        | Command::Probe => return Ok(None),
    };
    for (tag, after) in changes.into_iter().filter(|(tag, _)| fixed.contains(tag)) {
        if let Some(row) = writer.tag(repo, &tag)?.filter(|row| Some(row.digest) != after) {
            return Ok(Some(Rejection::TagStays { tag, digest: row.digest }));
        }
    }
    Ok(None)
}

/// Returns the tags of `manifests` and of the indexes that could not be pulled without them.
fn dependent_tags(
    writer: &Writer<'_>,
    repo: &RepoName,
    manifests: &[Digest],
) -> Result<Vec<(Tag, Option<Digest>)>, StateError> {
    let (mut all, mut next, mut seen) = (Vec::new(), manifests.to_vec(), BTreeSet::new());
    while let Some(digest) = next.pop() {
        let at = key::repo_digest(repo, &digest);
        if !seen.insert(digest) || !writer.has(Table::Manifest, &at)? {
            continue;
        }
        let removed = |name: &[u8], _: &[u8]| Some((std::str::from_utf8(name).ok()?.parse().ok()?, None));
        all.extend(writer.collect(Table::TagOf, &at, removed)?);
        next.extend(writer.collect(Table::Child, &at, |parent, _| key::only_digest(parent))?);
    }
    Ok(all)
}
