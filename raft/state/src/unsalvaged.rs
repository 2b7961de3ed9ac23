//! Finds the kinds of state that `trow salvage` does not carry over.
//!
//! Both matches are exhaustive, so a new table or kind of record must say whether an operator would miss it.

use std::collections::BTreeSet;

use trow_raft_types::{RecordName, Reference, RepoName};

use crate::key::{self, Table};
use crate::row::{RecordSummary, Row as _};
use crate::rows::Rows as _;
use crate::{StateError, View};

/// A kind of state that is not salvaged, the most urgent first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unsalvaged {
    /// Single sign-on users, with their blocks and personal access tokens.
    SsoUsers,
    /// Robot accounts of both kinds.
    RobotAccounts,
    /// The secrets that `trow robot disable` has rejected.
    DisabledSecrets,
    /// The sources of declared objects.
    Sources,
    /// Deleted images and former tags.
    Deletions,
    /// The progress of replication rules, and their record of deletions.
    ReplicationProgress,
    /// The ages of upstream images.
    ReleaseAges,
    /// Exemptions from the minimum release age.
    Approvals,
    /// Scan results and SBOMs.
    ScanResults,
    /// Cached upstream images, and the list of private upstreams.
    CachedImages,
    /// Cache pins.
    CachePins,
    /// Pull times, and retention's notice periods.
    PullTimes,
    /// Earlier revisions of the policies.
    PolicyHistory,
    /// Events that a sink has rejected.
    RejectedEvents,
    /// The token seed and the admission webhook's CA.
    Keys,
    /// A kind of record from a later version.
    Unknown(String),
}

/// Returns the kinds that `view` has. A kind is omitted if it is known to be unchanged since the log index `after`.
///
/// # Errors
/// Fails if the metadata store cannot be read, here and in [`deletions`].
pub fn kinds(view: &View, after: u64) -> Result<BTreeSet<Unsalvaged>, StateError> {
    let mut found = BTreeSet::new();
    for table in Table::ALL {
        if view.rows().has_prefix(*table, &[])? {
            found.extend(of_table(*table));
        }
    }
    if after > 0 {
        // A recovered cluster has its own.
        found.remove(&Unsalvaged::Keys);
    }
    for table in [Table::Record, Table::LocalRecord] {
        // Each kind's summary precedes its records, whose keys continue with NUL.
        let mut from = Some(Vec::new());
        while let Some(start) = from.take() {
            view.rows().scan(table, &start, None, &mut |name, summary| {
                let RecordSummary { revision, count } = RecordSummary::read(summary)?;
                if revision > after && (count > 0 || after > 0) {
                    let name = String::from_utf8_lossy(name);
                    found.extend(
                        RecordName::parse(&name).map_or(Some(Unsalvaged::Unknown(name.into())), of_record),
                    );
                }
                from = Some([name, &[1]].concat());
                Ok(false)
            })?;
        }
    }
    Ok(found)
}

/// Returns the images and tags that were deleted after the log index `after`, are still absent, and can be undeleted.
///
/// # Errors
/// See [`kinds`].
pub fn deletions(view: &View, after: u64) -> Result<BTreeSet<(RepoName, Reference)>, StateError> {
    let mut found = BTreeSet::new();
    view.rows().scan(Table::Undo, &key::index(after.saturating_add(1)), None, &mut |key, _| {
        let Some((repo, reference)) = key::split_number(key).and_then(|(_, rest)| key::split_pin(rest))
        else {
            return Ok(true);
        };
        let is_absent = match &reference {
            Reference::Tag(tag) => view.tag(&repo, tag)?.is_none(),
            Reference::Digest(digest) => view.manifest(&repo, digest)?.is_none(),
        };
        found.extend((is_absent && repo.kind().is_listed()).then_some((repo, reference)));
        Ok(true)
    })?;
    Ok(found)
}

#[deny(clippy::wildcard_enum_match_arm)]
fn of_table(table: Table) -> Option<Unsalvaged> {
    Some(match table {
        Table::Robot => Unsalvaged::RobotAccounts,
        Table::Deleted | Table::DeletedUse | Table::FormerTag | Table::Undo => Unsalvaged::Deletions,
        Table::Rule | Table::RuleRepo | Table::Seen | Table::Queue | Table::QueueOrder | Table::PurgeRecord => {
            Unsalvaged::ReplicationProgress
        }
        Table::Cached => Unsalvaged::CachedImages,
        Table::Pin => Unsalvaged::CachePins,
        Table::Pulled | Table::Due => Unsalvaged::PullTimes,
        Table::Revision => Unsalvaged::PolicyHistory,
        Table::EventAside => Unsalvaged::RejectedEvents,
        Table::Sealed => Unsalvaged::Keys,
        // See `of_record`.
        Table::Record | Table::LocalRecord
        // The images and policies, which are salvaged.
        | Table::Blob | Table::Link | Table::LinkedIn | Table::Use | Table::Child | Table::Manifest | Table::Body
        | Table::BodyIn | Table::Tag | Table::TagOf | Table::Referrer | Table::Policy | Table::Retention
        | Table::Access | Table::Replication
        // A cluster derives these again.
        | Table::Verdict | Table::VerdictAt | Table::UnusedLink | Table::UnlinkedBlob | Table::Running | Table::Roles
        // These describe the old cluster's nodes and their work.
        | Table::Consensus | Table::Meta | Table::Member | Table::Removed | Table::Partition | Table::Away
        | Table::Proposer | Table::Recent | Table::Purged | Table::Backup | Table::Delivered | Table::Migration => {
            return None;
        }
    })
}

#[deny(clippy::wildcard_enum_match_arm)]
fn of_record(name: RecordName) -> Option<Unsalvaged> {
    use RecordName as R;
    Some(match name {
        R::SsoUser | R::SsoRefresh | R::SsoEarlier => Unsalvaged::SsoUsers,
        R::ScopedRobot | R::RobotScope => Unsalvaged::RobotAccounts,
        R::Release | R::ReleaseTag | R::ReleaseKept | R::ReleaseDate | R::Cooldown | R::Withdrawal => {
            Unsalvaged::ReleaseAges
        }
        R::DisabledSecret | R::PrunedSecret => Unsalvaged::DisabledSecrets,
        R::FinishedRule => Unsalvaged::ReplicationProgress,
        R::Owner => Unsalvaged::Sources,
        R::CooldownApproval => Unsalvaged::Approvals,
        R::ScanResult | R::ScanRequest => Unsalvaged::ScanResults,
        R::PrivateUpstream => Unsalvaged::CachedImages,
        // Imported roots are salvaged, and the others are refreshed.
        R::TrustRoot | R::TrustRootTuf
        // A new or recovered cluster accepts no earlier login.
        | R::LoginsEnded
        // A cluster derives these again.
        | R::CacheInUse | R::CacheMovedTag | R::ReleaseFormat | R::ReleaseWorkloads | R::ScanPulled | R::WorkloadImage
        | R::WorkloadList | R::MirrorSecret | R::MutatingWebhook
        // These only describe the old cluster's status.
        | R::ApplyLease | R::DeclarationStatus | R::ReplacedPolicies | R::ScanWorker | R::Secondary | R::SsoStatus => return None,
    })
}
