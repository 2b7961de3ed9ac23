//! Builds an entry's [`Record`] from its command and the changes collected while it was applied.

use std::collections::BTreeSet;

use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Envelope};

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
    let mut changes = of_images(images, envelope);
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
    changes.extend(of_command(&envelope.command).filter(|_| effect == Some(index)));
    if changes.is_empty() {
        return Ok(None);
    }
    let (actor, origin) = (envelope.actor.clone(), envelope.request.origin.clone());
    Ok(Some(Record { index, now: envelope.now, actor, node: writer.member(envelope.node)?, origin, changes }))
}

/// Returns one change per tag, and one per manifest that none of those tags covers.
fn of_images(images: Vec<Image>, envelope: &Envelope) -> Vec<Change> {
    let action = match envelope.command {
        Command::PutManifest { .. } | Command::Replicate { .. } => ImageAction::Pushed,
        Command::Restore { .. } => ImageAction::Restored,
        Command::DeleteTag { .. } => ImageAction::Untagged,
        Command::DeleteManifest { .. }
        | Command::DeleteUnchanged { .. }
        | Command::DeleteMany { .. }
        | Command::DropCached { .. } => ImageAction::Deleted,
        Command::DeleteDue { .. } => ImageAction::Expired,
        Command::Purge { .. } => ImageAction::Purged,
        // Automatic cache fills and evictions are not recorded.
        _ => return Vec::new(),
    };
    let key = |image: &Image| (image.repo.clone(), image.digest);
    let mut told: BTreeSet<_> = images.iter().filter(|image| image.tag.is_some()).map(key).collect();
    let images = images.into_iter().filter(|image| image.tag.is_some() || told.insert(key(image)));
    let change = |image: Image| match image.repo.is_cached() && action != ImageAction::Pushed {
        true => (envelope.actor != SYSTEM).then_some(Change::Uncached(image)),
        false => Some(Change::Image(image, action)),
    };
    images.filter_map(change).collect()
}

/// Returns the change for a command that fully describes its own effect.
fn of_command(command: &Command) -> Option<Change> {
    Some(match command {
        Command::SetAccess { .. } => Change::Document(PolicyKind::Access),
        Command::SetRoles { .. } => Change::Document(PolicyKind::Roles),
        Command::SetPolicy { .. } => Change::Document(PolicyKind::Policy),
        Command::SetRetention { .. } => Change::Document(PolicyKind::Retention),
        Command::SetReplication { .. } => Change::Document(PolicyKind::Replication),
        Command::LogOut => Change::LoggedOut,
        Command::PutRobot { name, base, robot } => {
            let action = if *base == 0 { RobotAction::Created } else { RobotAction::Rotated };
            Change::Robot(name.clone(), action, Some(robot.groups.clone()))
        }
        Command::RemoveRobot { name } => Change::Robot(name.clone(), RobotAction::Deleted, None),
        Command::RecordAction { subject, action } => Change::Action(subject.clone(), action.clone()),
        _ => return None,
    })
}
