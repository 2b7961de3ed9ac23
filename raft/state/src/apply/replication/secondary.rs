//! The steps that only a `secondary` rule takes.

use trow_raft_types::replication::{
    CopyAction, PrimaryPosition, QUEUE_BATCH, SecondaryStep, Settlement, WorkItem,
};
use trow_raft_types::{ClusterId, PushOrder, Reference, Rejection, RepoName, SourceOrder};

use super::queue::Queue;
use crate::StateError;
use crate::apply::{Context, manifests, tags};
use crate::journal::RuleAction;
use crate::key::{self, Table, meta};
use crate::replication::{QueueRow, Record, RuleRow, item_key, seen_key};
use crate::row::{ManifestRow, TagRow};
use crate::rows::Rows as _;
use crate::writer::Writer;

/// Applies a step, and returns the action for the audit log.
pub(super) fn step(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    rule: &mut RuleRow,
    step: &SecondaryStep,
) -> Result<Result<Option<RuleAction>, Rejection>, StateError> {
    let cluster = writer.number(Table::Meta, meta::CLUSTER)?;
    if (rule.cluster != cluster) != matches!(step, SecondaryStep::Approve(_)) {
        return Ok(Err(Rejection::StaleBase));
    }
    match step {
        SecondaryStep::Approve(position) => {
            set_primary(rule, *position);
            (rule.cluster, rule.is_hold_recorded, rule.is_pass_requested) = (cluster, false, true);
            rule.is_primary_behind = false;
            super::fall_behind(cx, rule);
            return Ok(Ok(Some(RuleAction::Approved)));
        }
        SecondaryStep::Follow { base, .. } if *base != rule.primary_index => {
            return Ok(Err(Rejection::StaleBase));
        }
        SecondaryStep::Follow { position, .. }
            if rule.primary().is_some_and(|old| position.continues(old)) =>
        {
            set_primary(rule, *position);
        }
        SecondaryStep::Follow { .. } => {
            (rule.cluster, rule.is_hold_recorded, rule.is_primary_behind) = (!cluster, true, true);
            return Ok(Ok(Some(RuleAction::Held)));
        }
        SecondaryStep::Unqueue(items) if items.len() > QUEUE_BATCH => {
            return Ok(Err(Rejection::TooMany { limit: QUEUE_BATCH as u64 }));
        }
        SecondaryStep::Unqueue(items) => {
            items.iter().try_for_each(|item| Queue { writer, rule }.remove(item))?
        }
        SecondaryStep::CaughtUp(at) => rule.caught_up_at = *at,
        SecondaryStep::Report { undeleted, notes } => {
            (rule.undeleted, rule.notes) = (undeleted.clone(), notes.clone())
        }
    }
    Ok(Ok(None))
}

fn set_primary(rule: &mut RuleRow, position: PrimaryPosition) {
    (rule.primary_cluster, rule.primary_index) = (Some(position.cluster.0), position.index);
    rule.primary_acknowledged = position.acknowledged;
}

/// Returns whether a secondary would copy something for a queue row that a later pass has replaced or removed.
pub(super) fn is_outdated(
    writer: &Writer<'_>,
    rule: &RuleRow,
    settlement: &Settlement,
) -> Result<bool, StateError> {
    if !rule.is_secondary() {
        return Ok(false);
    }
    let item = WorkItem::of(&settlement.repo, settlement.reference.clone());
    let queued = writer.row::<QueueRow>(Table::Queue, &item_key(rule.id, &item))?;
    Ok(match &settlement.action {
        CopyAction::Tag => queued.is_none_or(|row| Some(row.revision) != settlement.completes),
        // The parts of an approved image have no rows, and another task may have completed this one.
        CopyAction::Store(manifest) => {
            queued.is_none()
                && settlement.purged_at == 0
                && writer.manifest(&settlement.repo, &manifest.digest)?.is_none()
        }
        _ => false,
    })
}

/// Gives a reference that both sites have the primary's push order, by which retention finds the newest images.
pub(super) fn adopt_order(
    writer: &mut Writer<'_>,
    repo: &RepoName,
    reference: &Reference,
    source: SourceOrder,
) -> Result<(), StateError> {
    let cluster = ClusterId(writer.number(Table::Meta, meta::CLUSTER)?);
    let adopted = |own: PushOrder| {
        (own.for_copy(cluster) != Some(source)).then_some(PushOrder { source: Some(source), ..own })
    };
    match reference {
        Reference::Tag(tag) => {
            if let Some(row) = writer.tag(repo, tag)?
                && let order @ Some(_) = adopted(row.push_order())
            {
                writer.put_row(Table::Tag, &key::tag(repo, tag), &TagRow { order, ..row })?;
            }
        }
        Reference::Digest(digest) => {
            if let Some(row) = writer.manifest(repo, digest)?
                && let order @ Some(_) = adopted(row.push_order())
            {
                writer.put_row(
                    Table::Manifest,
                    &key::repo_digest(repo, digest),
                    &ManifestRow { order, ..row },
                )?;
            }
        }
    }
    Ok(())
}

/// Deletes a reference that the primary lacks. This is no local deletion, so the record forgets it.
pub(super) fn delete(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    record: &Record,
    repo: &RepoName,
    reference: &Reference,
) -> Result<Result<(), Rejection>, StateError> {
    match reference {
        Reference::Tag(tag) => drop(tags::remove(writer, cx, repo, tag)?),
        Reference::Digest(digest) if writer.has_prefix(Table::TagOf, &key::repo_digest(repo, digest))? => {
            return Ok(Err(Rejection::StaleBase));
        }
        Reference::Digest(digest) => {
            manifests::remove(writer, cx, repo, digest)?;
            manifests::record_deletions(writer, cx, std::iter::once((repo, digest)))?;
        }
    }
    for id in &record.ids {
        writer.remove(Table::Seen, &seen_key(*id, repo, reference))?;
    }
    Ok(Ok(()))
}
