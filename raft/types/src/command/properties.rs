//! The feature level of each command, and the manifest that it stores.
//!
//! The matches have no wildcard, so a new command does not compile until it is classified.

use super::{
    ACCESS_LEVEL, BACKUP_LEVEL, CREDENTIALS_LEVEL, Command, DATA_SAFETY_LEVEL, DISMISS_LEVEL, HISTORY_LEVEL,
    IMPORT_LEVEL, LEVEL, NewManifest, RECLAIM_LEVEL, RECORDS_LEVEL, REPLICATION_LEVEL, SAFE_DEFAULTS_LEVEL,
    SCAN_LEVEL, SECONDARY_LEVEL, SHARED_RECORD_LEVEL,
};
use crate::marks::Marks;
use crate::replication::{CopyAction, RuleStep};
use crate::repo_kind::RepoKind;

impl Command {
    /// Returns the feature level that introduced the command. The command is proposed only if the cluster has
    /// reached that level, because older builds cannot apply it.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn level(&self) -> u32 {
        match self {
            Command::Probe => LEVEL + 1,
            Command::PutRobot { robot, .. }
                if robot.secrets_at(0).any(|secret| secret.recipient.is_some()) =>
            {
                CREDENTIALS_LEVEL
            }
            Command::CommitBlob { repo, .. }
            | Command::MountBlob { to: repo, .. }
            | Command::PutManifest { repo, .. }
                if repo.kind() == RepoKind::ScanResults =>
            {
                SCAN_LEVEL
            }
            Command::MakeCachedPrivate { .. } => SAFE_DEFAULTS_LEVEL,
            Command::ChangeRecords { .. } => RECORDS_LEVEL,
            Command::Replicate { step, .. } => step.level(),
            Command::SetReplication { rules, .. }
                if rules.iter().any(|rule| rule.is_secondary() || rule.is_push()) =>
            {
                SECONDARY_LEVEL
            }
            Command::HoldForBackup { destination: Some(_), .. }
            | Command::SetReplication { .. }
            | Command::DropRuleState => REPLICATION_LEVEL,
            Command::PutManifest { manifest, .. } | Command::PutCached { manifest, .. }
                if manifest.marks != Marks::default() =>
            {
                IMPORT_LEVEL
            }
            Command::CommitBlob { repo, .. }
            | Command::MountBlob { to: repo, .. }
            | Command::PutManifest { repo, .. }
                if repo.is_imported() =>
            {
                IMPORT_LEVEL
            }
            Command::SetEventsAside { .. }
            | Command::DeleteUnchanged { .. }
            | Command::RecordAction { .. } => HISTORY_LEVEL,
            Command::RecordBackup | Command::AddForeignLayers { .. } => DATA_SAFETY_LEVEL,
            Command::PutManifest { manifest, .. } | Command::PutCached { manifest, .. }
                if manifest.foreign_layers.is_some() || manifest.source_order.is_some() =>
            {
                DATA_SAFETY_LEVEL
            }
            Command::SetAccess { .. }
            | Command::SetRoles { .. }
            | Command::PutRobot { .. }
            | Command::RemoveRobot { .. }
            | Command::LogOut
            | Command::SetDelivered { .. } => ACCESS_LEVEL,
            Command::HoldForBackup { .. } | Command::EndBackup { .. } | Command::SetRestoring { .. } => {
                BACKUP_LEVEL
            }
            Command::Purge { .. }
            | Command::IndexUnused { .. }
            | Command::DeleteMany { .. }
            | Command::Restore { .. }
            | Command::GiveUpUndo { .. }
            | Command::PurgeDone { .. }
            | Command::SetRetention { .. }
            | Command::NotePulls { .. }
            | Command::SetRunning { .. }
            | Command::SetDue { .. }
            | Command::DeleteDue { .. } => RECLAIM_LEVEL,
            Command::EndDrain { .. } => 4,
            Command::SetPolicy { .. } | Command::PutVerdict { .. } | Command::PutSealed { .. } => 3,
            Command::PutCached { .. }
            | Command::TagCached { .. }
            | Command::DropCached { .. }
            | Command::WantCached { .. }
            | Command::ReclaimCached { .. }
            | Command::SetPins { .. } => 2,
            Command::Bootstrap { .. }
            | Command::CommitBlob { .. }
            | Command::MountBlob { .. }
            | Command::WantLinks { .. }
            | Command::DeleteLink { .. }
            | Command::PutManifest { .. }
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
            | Command::SetRf { .. } => 1,
        }
    }

    /// Returns whether the command replaces the [`TokenSeed`](crate::TokenSeed) of a cluster at the level `active`.
    pub fn replaces_token_seed(&self, active: u32) -> bool {
        match self {
            Command::Bootstrap { level, .. } | Command::SetLevel { level, .. } => {
                active < CREDENTIALS_LEVEL && *level >= CREDENTIALS_LEVEL
            }
            Command::LogOut => active >= CREDENTIALS_LEVEL,
            _ => false,
        }
    }

    /// Returns the manifest that the command stores. The leader checks it against its digest.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn manifest(&self) -> Option<&NewManifest> {
        match self {
            Command::PutManifest { manifest, .. } | Command::PutCached { manifest, .. } => Some(manifest),
            Command::Replicate { step, .. } => step.manifest(),
            Command::Bootstrap { .. }
            | Command::CommitBlob { .. }
            | Command::MountBlob { .. }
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
            | Command::DeleteMany { .. }
            | Command::Restore { .. }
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
            | Command::DeleteUnchanged { .. }
            | Command::RecordAction { .. }
            | Command::SetReplication { .. }
            | Command::DropRuleState
            | Command::ChangeRecords { .. }
            | Command::Probe => None,
        }
    }

    /// Omits the optional parts that a cluster at feature level `level` cannot apply.
    pub fn for_level(mut self, level: u32) -> Command {
        if let Command::PutManifest { manifest, .. } | Command::PutCached { manifest, .. } = &mut self
            && level < DATA_SAFETY_LEVEL
        {
            (manifest.foreign_layers, manifest.source_order) = (None, None);
        }
        if let Command::PutCached { manifest, .. } = &mut self
            && level < IMPORT_LEVEL
        {
            manifest.marks = Marks::default();
        }
        match self {
            Command::DeleteUnchanged { repo, digest, .. } if level < HISTORY_LEVEL => {
                Command::DeleteManifest { repo, digest }
            }
            Command::Replicate { rule, id, step: RuleStep::BeginScheduledPass }
                if level < SAFE_DEFAULTS_LEVEL =>
            {
                Command::Replicate { rule, id, step: RuleStep::BeginPass }
            }
            other => other,
        }
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
impl RuleStep {
    fn level(&self) -> u32 {
        match self {
            RuleStep::BeginScheduledPass => SAFE_DEFAULTS_LEVEL,
            RuleStep::Secondary(_) => SECONDARY_LEVEL,
            RuleStep::Settle(settlement) if settlement.action == CopyAction::Delete => SECONDARY_LEVEL,
            RuleStep::Dismiss(_) | RuleStep::Cover(_) | RuleStep::Served { .. } => DISMISS_LEVEL,
            RuleStep::Widen | RuleStep::Discard { .. } => SHARED_RECORD_LEVEL,
            RuleStep::Settle(_)
            | RuleStep::Queue { .. }
            | RuleStep::Listed { .. }
            | RuleStep::Skip(_)
            | RuleStep::Fail { .. }
            | RuleStep::RequestPass
            | RuleStep::BeginPass
            | RuleStep::EndCatalog
            | RuleStep::SetProblem(_)
            | RuleStep::Hold
            | RuleStep::Approve
            | RuleStep::Finish => REPLICATION_LEVEL,
        }
    }

    fn manifest(&self) -> Option<&NewManifest> {
        match self {
            RuleStep::Settle(settlement) => match &settlement.action {
                CopyAction::Store(manifest) => Some(manifest),
                CopyAction::Keep | CopyAction::Tag | CopyAction::Conflict | CopyAction::Delete => None,
            },
            RuleStep::Queue { .. }
            | RuleStep::Listed { .. }
            | RuleStep::Skip(_)
            | RuleStep::Fail { .. }
            | RuleStep::RequestPass
            | RuleStep::BeginPass
            | RuleStep::EndCatalog
            | RuleStep::SetProblem(_)
            | RuleStep::Hold
            | RuleStep::Approve
            | RuleStep::Finish
            | RuleStep::BeginScheduledPass
            | RuleStep::Widen
            | RuleStep::Discard { .. }
            | RuleStep::Dismiss(_)
            | RuleStep::Cover(_)
            | RuleStep::Served { .. }
            | RuleStep::Secondary(_) => None,
        }
    }
}
