//! Commands that track running backups and restores.
//!
//! No blob is garbage collected while a backup hold is active. Holds expire, so a killed backup does not
//! block collection for long.

use trow_raft_types::command::RestoreStep;
use trow_raft_types::limits::{BACKUP_HOLD, BACKUPS_MAX};
use trow_raft_types::{BackupId, Command, NodeId, Rejection, RepoKind};

use super::{Context, Effect};
use crate::StateError;
use crate::key::{self, Table, meta};
use crate::rows::Rows;
use crate::writer::Writer;

/// Applies `HoldForBackup`.
pub(super) fn hold(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    backup: BackupId,
    renew: bool,
    destination: Option<&str>,
) -> Effect {
    let lasting = writer.backups()?;
    if renew && !lasting.contains(&backup) {
        return Ok(Err(Rejection::NotFound));
    }
    if !renew && lasting.len() as u64 >= BACKUPS_MAX {
        return Ok(Err(Rejection::TooMany { limit: BACKUPS_MAX }));
    }
    for other in lasting.iter().filter(|_| destination.is_some() && !renew) {
        if writer.backup_destination(*other)?.as_deref() == destination {
            return Ok(Err(Rejection::InUse));
        }
    }
    let destination = if renew { writer.backup_destination(backup)? } else { destination.map(str::to_owned) };
    for id in writer.suffixes(Table::Backup, &[])? {
        if !lasting.iter().any(|lasts| key::index(lasts.0) == *id) {
            writer.remove(Table::Backup, &id)?;
        }
    }
    let row = key::numbered(cx.time.saturating_add(BACKUP_HOLD), destination.unwrap_or_default().as_bytes());
    writer.put(Table::Backup, &key::index(backup.0), &row)?;
    Ok(Ok(cx.index))
}

/// Applies `EndBackup`.
pub(super) fn end(writer: &mut Writer<'_>, cx: &Context<'_>, backup: BackupId) -> Effect {
    if !writer.backups()?.contains(&backup) {
        return Ok(Err(Rejection::NotFound));
    }
    writer.remove(Table::Backup, &key::index(backup.0))?;
    Ok(Ok(cx.index))
}

/// Applies `RecordBackup`.
pub(super) fn record(writer: &mut Writer<'_>, cx: &Context<'_>) -> Effect {
    writer.set_number(Table::Meta, meta::BACKED_UP_AT, cx.now)?;
    Ok(Ok(cx.index))
}

/// Applies `SetRestoring`.
pub(super) fn set_restoring(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    node: NodeId,
    step: RestoreStep,
) -> Effect {
    let finisher = NodeId(writer.number(Table::Meta, meta::RESTORING)?);
    if finisher != node && writer.member(finisher)?.is_some() {
        return Ok(Err(Rejection::Restoring));
    }
    match step {
        RestoreStep::Cancel => drop(writer.remove(Table::Meta, meta::RESTORING)?),
        RestoreStep::Fill if writer.any_repo_in_use()?.is_some() => return Ok(Err(Rejection::InUse)),
        RestoreStep::Fill => writer.set_number(Table::Meta, meta::RESTORING, 0)?,
        RestoreStep::Finish if !writer.has(Table::Meta, meta::RESTORING)? => {
            return Ok(Err(Rejection::NotFound));
        }
        RestoreStep::Finish => writer.set_number(Table::Meta, meta::RESTORING, node.0)?,
    }
    Ok(Ok(cx.index))
}

/// Returns whether a running restore would overwrite the command's effect after it was acknowledged.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn must_wait_for_restore(writer: &Writer<'_>, command: &Command) -> Result<bool, StateError> {
    let would_be_lost = match command {
        Command::CommitBlob { repo, .. } | Command::MountBlob { to: repo, .. } => {
            repo.kind() != RepoKind::Staging
        }
        Command::PutManifest { .. }
        | Command::SetPins { .. }
        | Command::SetPolicy { .. }
        | Command::SetRetention { .. }
        | Command::SetReplication { .. }
        | Command::Replicate { .. }
        | Command::SetAccess { .. }
        | Command::PutRobot { .. }
        | Command::RemoveRobot { .. }
        | Command::ChangeRecords { .. }
        | Command::HoldForBackup { .. } => true,
        // These are allowed. Most maintain the cluster or the cache, or need images, which a restore starts without.
        Command::Bootstrap { .. }
        | Command::WantLinks { .. }
        | Command::DeleteLink { .. }
        | Command::DeleteManifest { .. }
        | Command::DeleteTag { .. }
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
        | Command::PutVerdict { .. }
        | Command::PutSealed { .. }
        | Command::EndDrain { .. }
        | Command::IndexUnused { .. }
        | Command::DeleteMany { .. }
        | Command::Restore { .. }
        | Command::GiveUpUndo { .. }
        | Command::Purge { .. }
        | Command::PurgeDone { .. }
        | Command::NotePulls { .. }
        | Command::SetRunning { .. }
        | Command::SetDue { .. }
        | Command::DeleteDue { .. }
        | Command::EndBackup { .. }
        | Command::RecordBackup
        | Command::AddForeignLayers { .. }
        | Command::SetRestoring { .. }
        | Command::SetRoles { .. }
        | Command::LogOut
        | Command::SetDelivered { .. }
        | Command::SetEventsAside { .. }
        | Command::DeleteUnchanged { .. }
        | Command::RecordAction { .. }
        | Command::DropRuleState
        | Command::Probe => false,
    };
    Ok(would_be_lost && writer.has(Table::Meta, meta::RESTORING)?)
}
