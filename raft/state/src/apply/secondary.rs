//! Keeps a secondary read-only.
//!
//! **Invariant:** while a `secondary` rule is unfinished, only its own steps and purges change the tags and manifests
//! of local repositories. The proposer cannot ensure that, because a push may be in flight when the rule is set.

use trow_raft_types::replication::{CopyAction, RuleStep};
use trow_raft_types::{Command, Rejection, RepoKind, RepoName};

use crate::key::Table;
use crate::rows::Rows as _;
use crate::writer::Writer;
use crate::{StateError, replication};

/// Returns the rejection of a command that a secondary does not accept.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn rejection(writer: &Writer<'_>, command: &Command) -> Result<Option<Rejection>, StateError> {
    let Some((name, rule)) = replication::secondary(writer)? else { return Ok(None) };
    let is_local = |repo: &RepoName| repo.kind() == RepoKind::Local;
    let is_rejected = match command {
        Command::PutManifest { repo, .. }
        | Command::DeleteManifest { repo, .. }
        | Command::DeleteUnchanged { repo, .. }
        | Command::DeleteMany { repo, .. }
        | Command::DeleteTag { repo, .. }
        | Command::DeleteLink { repo, .. }
        | Command::Restore { repo, .. } => is_local(repo),
        Command::DeleteDue { references, .. } => references.iter().any(|(repo, _)| is_local(repo)),
        Command::Replicate { rule, step, .. } => {
            *rule != name && matches!(step, RuleStep::Settle(it) if it.action != CopyAction::Keep)
        }
        // Removing the rule would be a promotion.
        Command::SetReplication { rules, .. } => {
            let mut remains = false;
            for spec in rules.iter().filter(|spec| spec.is_secondary()) {
                let old = writer.row::<replication::RuleRow>(Table::Rule, spec.name.as_bytes())?;
                remains |= old.is_none_or(|old| !old.is_finished || old.identity != spec.identity);
            }
            !remains
        }
        // The proposer checks these, because only it can tell which policies and accounts are this site's own.
        Command::SetAccess { .. }
        | Command::SetPolicy { .. }
        | Command::SetRetention { .. }
        | Command::PutRobot { .. }
        | Command::RemoveRobot { .. }
        | Command::ChangeRecords { .. } => false,
        // The rule stores its blobs like any upload, and a blob alone is no image.
        Command::Bootstrap { .. }
        | Command::CommitBlob { .. }
        | Command::MountBlob { .. }
        | Command::WantLinks { .. }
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
        | Command::PutVerdict { .. }
        | Command::PutSealed { .. }
        | Command::EndDrain { .. }
        | Command::IndexUnused { .. }
        | Command::GiveUpUndo { .. }
        | Command::Purge { .. }
        | Command::PurgeDone { .. }
        | Command::NotePulls { .. }
        | Command::SetRunning { .. }
        | Command::SetDue { .. }
        | Command::HoldForBackup { .. }
        | Command::EndBackup { .. }
        | Command::RecordBackup
        | Command::AddForeignLayers { .. }
        | Command::SetRestoring { .. }
        | Command::SetRoles { .. }
        | Command::LogOut
        | Command::SetDelivered { .. }
        | Command::SetEventsAside { .. }
        | Command::RecordAction { .. }
        | Command::DropRuleState
        | Command::Probe => false,
    };
    Ok(is_rejected.then(|| Rejection::Secondary { primary: rule.remote().to_owned() }))
}
