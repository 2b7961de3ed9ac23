//! Changes to the record of a remote that do not come from copying: pushes, deletions, purges, sharing and discarding.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use trow_raft_types::command::SHARED_RECORD_LEVEL;
use trow_raft_types::replication::{RULES_MAX, WorkItem};
use trow_raft_types::{Digest, Reference, RepoName};

use super::remove_some;
use crate::apply::Context;
use crate::key::{self, Table};
use crate::replication::{self, Record, RuleRow, Seen, repo_key, seen_key};
use crate::rows::Rows as _;
use crate::writer::Writer;
use crate::{ChangeInfo, StateError};

/// Gives the rules of each remote one record, which consists of their own. It has no effect on shared records.
pub(in crate::apply) fn share(writer: &mut Writer<'_>) -> Result<(), StateError> {
    let mut rules = replication::rules(writer)?;
    // A rule that was finished, or shadowed by one that was added later, has outdated rows. Those are read last.
    rules.sort_by_key(|(_, rule)| (rule.is_finished, Reverse(rule.id / RULES_MAX as u64), rule.id));
    for (name, rule) in rules.iter().filter(|(_, rule)| rule.records.is_empty()) {
        let siblings = rules.iter().filter(|(_, other)| other.remote() == rule.remote());
        let records = siblings.map(|(_, other)| other.id).collect();
        writer.put_row(Table::Rule, name.as_bytes(), &RuleRow { records, ..rule.clone() })?;
    }
    Ok(())
}

/// Records that a reference to `digest` was deleted here.
pub(in crate::apply) fn deletion(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    reference: &Reference,
    digest: Digest,
    subject: Option<Digest>,
) -> Result<(), StateError> {
    if cx.level < SHARED_RECORD_LEVEL {
        return Ok(());
    }
    for (_, rule) in replication::rules(writer)?.into_iter().filter(|(_, rule)| !rule.is_push()) {
        let record = rule.record();
        let (digest, is_local, mapping) = match record.get(writer, repo, reference)? {
            Some(seen) if !seen.is_local => (seen.digest, false, seen.mapping),
            Some(_) => (digest, true, None),
            // The source may have the same image, although no pass has found it yet.
            None if !rule.is_finished && writer.has(Table::RuleRepo, &repo_key(rule.id, repo))? => {
                (digest, true, None)
            }
            // So may the former primary of a promoted site.
            None if rule.is_promoted() => (digest, true, None),
            None => continue,
        };
        let deletion = ChangeInfo { index: cx.index, time: cx.time, at: cx.now, by: cx.actor.to_owned() };
        let seen = Seen { digest, is_local, deletion: Some(deletion), subject, mapping, is_dismissed: false };
        writer.put_row(Table::Seen, &seen_key(record.ids[0], repo, reference), &seen)?;
    }
    Ok(())
}

/// Records that manifests and blobs were purged. Like the purge, this applies to all repositories.
pub(in crate::apply) fn purge<'d>(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    digests: impl Iterator<Item = &'d Digest>,
) -> Result<(), StateError> {
    let rules = replication::rules(writer)?;
    let ids: BTreeSet<u64> = rules
        .iter()
        .filter(|(_, rule)| !rule.is_push())
        .filter_map(|(_, rule)| rule.records.first().copied())
        .collect();
    for digest in digests {
        for id in &ids {
            writer.set_number(Table::PurgeRecord, &key::numbered(*id, &key::digest(digest)), cx.index)?;
        }
    }
    Ok(())
}

/// Records that the source no longer serves a copied reference, although it may still list it.
pub(super) fn dismiss(writer: &mut Writer<'_>, record: &Record, item: &WorkItem) -> Result<(), StateError> {
    let Some(reference) = &item.reference else { return Ok(()) };
    let Some((id, seen)) = record.find(writer, &item.repo, reference)? else { return Ok(()) };
    writer.put_row(Table::Seen, &seen_key(id, &item.repo, reference), &Seen { is_dismissed: true, ..seen })
}

/// Records that the remote of a rule that pushes has a reference with `digest`, or had it and `is_gone` now.
pub(super) fn pushed(
    writer: &mut Writer<'_>,
    rule: &RuleRow,
    (repo, reference): (&RepoName, &Reference),
    digest: Digest,
    is_gone: bool,
) -> Result<(), StateError> {
    let seen =
        Seen { digest, is_local: false, deletion: None, subject: None, mapping: None, is_dismissed: is_gone };
    writer.put_row(Table::Seen, &seen_key(rule.push_record().ids[0], repo, reference), &seen)
}

/// Removes a batch of a repository's rows.
pub(super) fn discard(writer: &mut Writer<'_>, record: &Record, repo: &RepoName) -> Result<(), StateError> {
    record.ids.iter().try_for_each(|id| remove_some(writer, Table::Seen, &repo_key(*id, repo)))
}
