//! Builds an entry's [`Record`] from its command and the changes collected while it was applied.

use std::collections::BTreeSet;

use trow_raft_types::command::SYSTEM;
use trow_raft_types::replication::{CopyAction, RuleStep};
use trow_raft_types::{Command, Envelope, Reference, RepoKind};

use crate::journal::{Change, EntryChanges, Image, ImageAction, ManifestKind, Record, RobotAction};
use crate::rows::Rows as _;
use crate::writer::Writer;
use crate::{PolicyKind, StateError};

/// Drains the collected changes into a record for the entry at `index`. `effect` is the index at which its
/// command took effect.
pub(super) fn take(
    writer: &mut Writer<'_>,
    index: u64,
    envelope: &Envelope,
    effect: Option<u64>,
) -> Result<Option<Record>, StateError> {
    let EntryChanges { images, kinds, others } = std::mem::take(&mut writer.entry_changes);
    let (mut changes, own_change) = match audited(&envelope.command) {
        Audited::Images(action) => (of_images(images, action, &envelope.actor), None),
        Audited::As(change) => (Vec::new(), Some(change)),
        Audited::No => (Vec::new(), None),
    };
    for change in &mut changes {
        let (Change::Image(image, _) | Change::Uncached(image)) = change else { continue };
        image.kind = match kinds.get(&(image.repo.clone(), image.digest)) {
            Some(kind) => kind.clone(),
            None => writer
                .manifest(&image.repo, &image.digest)?
                .as_ref()
                .map(ManifestKind::of)
                .unwrap_or_default(),
        };
    }
    changes.extend(others);
    changes.extend(own_change.filter(|_| effect == Some(index)));
    if changes.is_empty() {
        return Ok(None);
    }
    let (actor, origin) = (envelope.actor.clone(), envelope.request.origin.clone());
    Ok(Some(Record { index, now: envelope.now, actor, node: writer.member(envelope.node)?, origin, changes }))
}

/// Returns one change per tag, and one per manifest that none of those tags covers.
fn of_images(images: Vec<Image>, action: ImageAction, actor: &str) -> Vec<Change> {
    let key = |image: &Image| (image.repo.clone(), image.digest);
    let mut told: BTreeSet<_> = images.iter().filter(|image| image.tag.is_some()).map(key).collect();
    let images = images.into_iter().filter(|image| image.tag.is_some() || told.insert(key(image)));
    let change = |image: Image| match image.repo.kind() {
        RepoKind::ScanResults => None,
        RepoKind::Cached if action != ImageAction::Pushed => {
            (actor != SYSTEM).then_some(Change::Uncached(image))
        }
        RepoKind::Local | RepoKind::Cached | RepoKind::Imported | RepoKind::Staging => {
            Some(Change::Image(image, action))
        }
    };
    images.filter_map(change).collect()
}

/// What the audit log records about a command, in addition to the changes that applying it collects.
#[allow(clippy::large_enum_variant, reason = "it is never stored")]
enum Audited {
    /// This action, for each image that the command changed.
    Images(ImageAction),
    /// This change, if the command took effect.
    As(Change),
    /// Nothing.
    No,
}

#[deny(clippy::wildcard_enum_match_arm)]
fn audited(command: &Command) -> Audited {
    match command {
        Command::Replicate { step: RuleStep::Settle(it), .. } if it.action == CopyAction::Delete => {
            match it.reference {
                Reference::Tag(_) => Audited::Images(ImageAction::Untagged),
                Reference::Digest(_) => Audited::Images(ImageAction::Deleted),
            }
        }
        Command::PutManifest { .. } | Command::Replicate { .. } => Audited::Images(ImageAction::Pushed),
        Command::Restore { .. } => Audited::Images(ImageAction::Restored),
        Command::DeleteTag { .. } => Audited::Images(ImageAction::Untagged),
        Command::DeleteManifest { .. }
        | Command::DeleteUnchanged { .. }
        | Command::DeleteMany { .. }
        | Command::DropCached { .. } => Audited::Images(ImageAction::Deleted),
        Command::DeleteDue { .. } => Audited::Images(ImageAction::Expired),
        Command::Purge { .. } => Audited::Images(ImageAction::Purged),
        Command::SetAccess { .. } => Audited::As(Change::Document(PolicyKind::Access)),
        Command::SetRoles { .. } => Audited::As(Change::Document(PolicyKind::Roles)),
        Command::SetPolicy { .. } => Audited::As(Change::Document(PolicyKind::Policy)),
        Command::SetRetention { .. } => Audited::As(Change::Document(PolicyKind::Retention)),
        Command::SetReplication { .. } => Audited::As(Change::Document(PolicyKind::Replication)),
        Command::LogOut => Audited::As(Change::LoggedOut),
        // `put_robot` records it, because the action depends on the previous secret.
        Command::PutRobot { .. } => Audited::No,
        Command::RemoveRobot { name } => Audited::As(Change::Robot(name.clone(), RobotAction::Deleted, None)),
        Command::RecordAction { subject, action } => {
            Audited::As(Change::Action(subject.clone(), action.clone()))
        }
        Command::ChangeRecords { audit, .. } => {
            audit.clone().map_or(Audited::No, |audit| Audited::As(Change::Records(audit)))
        }
        // Housekeeping, such as cache fills and evictions, is not recorded.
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
        | Command::MakeCachedPrivate { .. }
        | Command::WantCached { .. }
        | Command::ReclaimCached { .. }
        | Command::SetPins { .. }
        | Command::PutVerdict { .. }
        | Command::PutSealed { .. }
        | Command::EndDrain { .. }
        | Command::IndexUnused { .. }
        | Command::GiveUpUndo { .. }
        | Command::PurgeDone { .. }
        | Command::NotePulls { .. }
        | Command::SetRunning { .. }
        | Command::SetDue { .. }
        | Command::HoldForBackup { .. }
        | Command::EndBackup { .. }
        | Command::RecordBackup
        | Command::AddForeignLayers { .. }
        | Command::SetRestoring { .. }
        | Command::SetDelivered { .. }
        | Command::SetEventsAside { .. }
        | Command::DropRuleState
        | Command::Probe => Audited::No,
    }
}
