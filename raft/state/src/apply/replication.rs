//! Commands for replication rules.
//!
//! **Invariant:** only a `secondary` rule deletes a tag or a manifest, and no step deletes a blob. A reference changes
//! only if it is still as the worker read it.

mod queue;
pub(super) mod record;
mod secondary;

use trow_raft_types::command::{DISMISS_LEVEL, SAFE_DEFAULTS_LEVEL, SHARED_RECORD_LEVEL};
use trow_raft_types::replication::{
    CopyAction, QUEUE_BATCH, QueueCause, RULES_MAX, RuleSpec, RuleStep, Settlement, WorkItem,
};
use trow_raft_types::{Reference, Rejection};

use super::{Context, Effect, document, manifests, retention, tags};
use crate::journal::{Change, RuleAction};
use crate::key::{self, Table, meta};
use crate::replication::{self, RuleRow, Seen, seen_key};
use crate::rows::Rows;
use crate::writer::Writer;
use crate::{PolicyKind, StateError};
use queue::Queue;

/// The number of rows that one entry deletes from each table.
const DROP_BATCH: usize = 1024;

/// Applies `SetReplication`.
pub(super) fn set(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    base: Option<u64>,
    document: &[u8],
    rules: &[RuleSpec],
) -> Effect {
    if rules.len() > RULES_MAX {
        return Ok(Err(Rejection::TooMany { limit: RULES_MAX as u64 }));
    }
    let effect = document::set(writer, cx, PolicyKind::Replication, base, document)?;
    if effect != Ok(cx.index) {
        return Ok(effect);
    }
    let before = replication::rules(writer)?;
    for (name, _) in &before {
        if !rules.iter().any(|rule| rule.name == *name) {
            writer.remove(Table::Rule, name.as_bytes())?;
        }
    }
    let cluster = writer.number(Table::Meta, meta::CLUSTER)?;
    for (number, spec @ RuleSpec { name, identity }) in (0..).zip(rules) {
        let old =
            writer.row::<RuleRow>(Table::Rule, name.as_bytes())?.filter(|old| old.identity == *identity);
        let id = cx.index.saturating_mul(RULES_MAX as u64).saturating_add(number);
        let mut row = old.unwrap_or(RuleRow {
            id,
            identity: identity.clone(),
            // A secondary deletes what its primary lacks, so it starts only after an approval.
            cluster: if spec.is_secondary() { !cluster } else { cluster },
            set_at: cx.now,
            ..RuleRow::default()
        });
        if let Some((_, sibling)) = before.iter().find(|(_, other)| other.remote() == row.remote()) {
            row.records.clone_from(&sibling.records);
        }
        row.has_referrers_api |=
            before.iter().any(|(_, other)| other.remote() == row.remote() && other.has_referrers_api);
        // The rule's filters may have changed.
        writer.put_row(
            Table::Rule,
            name.as_bytes(),
            &RuleRow { is_pass_requested: !row.is_finished, ..row },
        )?;
    }
    if cx.level >= SHARED_RECORD_LEVEL {
        record::share(writer)?;
    }
    Ok(effect)
}

/// Applies `DropRuleState`.
pub(super) fn drop_orphans(writer: &mut Writer<'_>, cx: &Context<'_>) -> Effect {
    for table in replication::TABLES {
        let Some(id) = replication::first_orphan(writer, table)? else { continue };
        remove_some(writer, table, &key::index(id))?;
    }
    Ok(Ok(cx.index))
}

/// Removes the first [`DROP_BATCH`] rows with this prefix.
fn remove_some(writer: &mut Writer<'_>, table: Table, prefix: &[u8]) -> Result<(), StateError> {
    let mut keys = Vec::new();
    writer.scan_prefix(table, prefix, &mut |key, _| {
        keys.push(key.to_vec());
        Ok(keys.len() < DROP_BATCH)
    })?;
    keys.iter().try_for_each(|key| writer.remove(table, key).map(drop))
}

/// Applies `Replicate`.
pub(super) fn step(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    name: &str,
    id: u64,
    step: &RuleStep,
) -> Effect {
    let rule = writer.row::<RuleRow>(Table::Rule, name.as_bytes())?;
    let Some(mut rule) =
        rule.filter(|rule| rule.id == id && (!rule.is_finished || matches!(step, RuleStep::Discard { .. })))
    else {
        return Ok(Err(Rejection::NotFound));
    };
    let cluster = writer.number(Table::Meta, meta::CLUSTER)?;
    let record = |writer: &mut Writer<'_>, action, item: Option<&WorkItem>| {
        writer.entry_changes.other(Change::Rule(name.to_owned(), action, item.cloned()));
    };
    match step {
        RuleStep::Queue { items, .. } if items.len() > QUEUE_BATCH => {
            return Ok(Err(Rejection::TooMany { limit: QUEUE_BATCH as u64 }));
        }
        RuleStep::Queue { items, cause } => {
            let repos = rule.repos;
            items.iter().try_for_each(|item| Queue { writer, rule: &mut rule }.add(cx, item, *cause))?;
            match cause {
                QueueCause::Request if rule.repos > repos && cx.level >= SHARED_RECORD_LEVEL => {
                    fall_behind(cx, &mut rule)
                }
                QueueCause::Relay => rule.relayed_at = cx.now,
                QueueCause::Approval => {
                    items.iter().for_each(|item| record(writer, RuleAction::Approved, Some(item)))
                }
                _ => {}
            }
        }
        RuleStep::Settle(_) if rule.cluster != cluster => return Ok(Err(Rejection::StaleBase)),
        RuleStep::Secondary(_) if !rule.is_secondary() => return Ok(Err(Rejection::Invalid)),
        RuleStep::Secondary(step) => match secondary::step(writer, cx, &mut rule, step)? {
            Ok(action) => action.into_iter().for_each(|action| record(writer, action, None)),
            Err(rejection) => return Ok(Err(rejection)),
        },
        RuleStep::Approve if rule.is_secondary() => return Ok(Err(Rejection::Invalid)),
        RuleStep::Settle(settlement) if secondary::is_outdated(writer, &rule, settlement)? => {
            return Ok(Err(Rejection::StaleBase));
        }
        RuleStep::Settle(settlement) => {
            if let Err(rejection) = settle(writer, cx, &mut rule, settlement)? {
                return Ok(Err(rejection));
            }
            let item = WorkItem::of(&settlement.repo, settlement.reference.clone());
            if settlement.action == CopyAction::Conflict {
                record(writer, RuleAction::Conflict, Some(&item));
            }
            if let Some(revision) = settlement.completes {
                Queue { writer, rule: &mut rule }.complete(&item, revision)?;
            }
        }
        RuleStep::Listed { repo, .. } if !rule.queues_listings() => {
            Queue { writer, rule: &mut rule }.compared(repo)?
        }
        RuleStep::Listed { repo, completes } => {
            Queue { writer, rule: &mut rule }.complete(&WorkItem::listing(repo), *completes)?;
        }
        RuleStep::Skip(item) => Queue { writer, rule: &mut rule }.skip(item)?,
        RuleStep::Fail { item, reason, retry_at } => {
            Queue { writer, rule: &mut rule }.fail(item, reason, *retry_at)?
        }
        RuleStep::RequestPass => rule.is_pass_requested = true,
        RuleStep::BeginPass | RuleStep::BeginScheduledPass => {
            rule.is_pass_requested &= *step == RuleStep::BeginScheduledPass;
            rule.has_read_catalog = false;
            (rule.pass_started_at, rule.pass_listed_at) = (cx.now, 0);
            if rule.is_push() && rule.recorded_from == 0 && cx.level >= SAFE_DEFAULTS_LEVEL {
                rule.recorded_from = cx.now;
            }
        }
        RuleStep::EndCatalog => rule.has_read_catalog = true,
        RuleStep::SetProblem(text) => rule.problem.clone_from(text),
        RuleStep::Hold if rule.cluster != cluster && !rule.is_hold_recorded => {
            rule.is_hold_recorded = true;
            record(writer, RuleAction::Held, None);
        }
        RuleStep::Approve if rule.cluster != cluster => {
            (rule.cluster, rule.is_hold_recorded, rule.is_pass_requested) = (cluster, false, true);
            record(writer, RuleAction::Approved, None);
        }
        RuleStep::Hold | RuleStep::Approve => {}
        RuleStep::Finish => {
            (rule.is_finished, rule.problem) = (true, String::new());
            // The source's pull times are unknown, so retention must not treat the copies as unused.
            let _ = retention::record_pulls(writer, cx, &[], !rule.is_push())?;
            record(writer, RuleAction::Finished, None);
        }
        RuleStep::Widen => {
            rule.is_pass_requested = true;
            fall_behind(cx, &mut rule);
        }
        RuleStep::Discard { policy, .. } if *policy != writer.number(Table::Meta, meta::REPLICATION)? => {
            return Ok(Err(Rejection::StaleBase));
        }
        RuleStep::Discard { repo, .. } => self::record::discard(writer, &rule.record(), repo)?,
        RuleStep::Dismiss(item) => {
            Queue { writer, rule: &mut rule }.dismiss(item)?;
            self::record::dismiss(writer, &rule.record(), item)?;
            record(writer, RuleAction::Dismissed, Some(item));
        }
        RuleStep::Cover(repo) => Queue { writer, rule: &mut rule }.cover(repo)?,
        RuleStep::Served { repo, list } => Queue { writer, rule: &mut rule }.served(repo, *list)?,
    }
    advance_pass(cx, &mut rule);
    writer.put_row(Table::Rule, name.as_bytes(), &rule)?;
    Ok(Ok(cx.index))
}

/// Makes a rule count as not caught up. Its lag continues.
fn fall_behind(cx: &Context<'_>, rule: &mut RuleRow) {
    rule.set_at = rule.set_at.max(rule.last_complete_pass()).min(cx.now);
    (rule.caught_up_at, rule.complete_at) = (0, None);
}

fn advance_pass(cx: &Context<'_>, rule: &mut RuleRow) {
    if rule.has_read_catalog && rule.waiting_listings == 0 {
        if rule.pass_listed_at == 0 {
            rule.pass_listed_at = cx.now;
        }
        // A pass proves nothing if it has found no repository, or began before the rule gained some.
        let is_inconclusive = rule.repos == 0 || (rule.caught_up_at == 0 && rule.is_pass_requested);
        // The worker of a secondary knows which pass is complete.
        if !rule.is_secondary()
            && rule.waiting == 0
            && rule.failed_listings == 0
            && !(is_inconclusive && cx.level >= SHARED_RECORD_LEVEL)
        {
            let is_incomplete = rule.failed > 0 && cx.level >= DISMISS_LEVEL;
            rule.complete_at = is_incomplete.then(|| rule.last_complete_pass());
            rule.caught_up_at = rule.pass_started_at;
        }
    }
}

fn settle(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    rule: &mut RuleRow,
    Settlement { repo, reference, policy, expected, source, action, order, completes, bytes, purged_at }: &Settlement,
) -> Result<Result<(), Rejection>, StateError> {
    let record = rule.record();
    let current = record.local_state(writer, repo, reference)?;
    // Images share manifests and signatures, so another task may have made the same change.
    let is_done = source.is_some() && current.target == *source && *action != CopyAction::Conflict;
    if *policy != writer.number(Table::Meta, meta::REPLICATION)? || (current != *expected && !is_done) {
        return Ok(Err(Rejection::StaleBase));
    }
    match (action, reference, source) {
        _ if repo.as_str().starts_with(trow_raft_types::name::CACHED_PREFIX) => {
            return Ok(Err(Rejection::Invalid));
        }
        // A rule that pushes changes nothing here but its own record.
        (CopyAction::Keep, ..) if rule.is_push() => {
            let count = if matches!(reference, Reference::Tag(_)) {
                &mut rule.copied_tags
            } else {
                &mut rule.copied_manifests
            };
            *count += u64::from(source.is_some());
            rule.bytes = rule.bytes.saturating_add(*bytes);
            if let Some(digest) = source.filter(|_| cx.level >= SAFE_DEFAULTS_LEVEL) {
                record::pushed(writer, rule, (repo, reference), digest, false)?;
            }
            return Ok(Ok(()));
        }
        (CopyAction::Tag | CopyAction::Delete, _, Some(digest))
            if rule.is_push() && cx.level >= SAFE_DEFAULTS_LEVEL =>
        {
            record::pushed(writer, rule, (repo, reference), *digest, *action == CopyAction::Delete)?;
            return Ok(Ok(()));
        }
        _ if rule.is_push() => return Ok(Err(Rejection::Invalid)),
        (CopyAction::Delete, _, None) if rule.is_secondary() => {
            return secondary::delete(writer, cx, &record, repo, reference);
        }
        _ if is_done => {
            if let Some(order) = order.filter(|_| rule.is_secondary()) {
                secondary::adopt_order(writer, repo, reference, order)?;
            }
        }
        (CopyAction::Keep, ..) => {}
        (CopyAction::Conflict, ..) => rule.conflicts += 1,
        (CopyAction::Store(manifest), Reference::Digest(digest), _) if manifest.digest == *digest => {
            if record.purged_at(writer, digest)? > *purged_at {
                return Ok(Err(Rejection::StaleBase));
            }
            let put = manifests::Put { repo, manifest, tags: &[], condition: None, sparse: false };
            if let Err(rejection) = manifests::put(writer, cx, &put)? {
                return Ok(Err(rejection));
            }
            rule.copied_manifests += 1;
        }
        (CopyAction::Tag, Reference::Tag(tag), Some(digest)) => {
            if !writer.has(Table::Manifest, &key::repo_digest(repo, digest))? {
                return Ok(Err(Rejection::ManifestsUnknown { digests: vec![*digest] }));
            }
            tags::set(writer, cx, repo, tag, digest, cx.push_order(*order))?;
            rule.copied_tags += 1;
        }
        _ => return Ok(Err(Rejection::Invalid)),
    }
    match *source {
        Some(digest) => {
            let is_still_deleted = |old: &Seen| old.digest == digest && *action == CopyAction::Keep;
            let old = record.get(writer, repo, reference)?.filter(is_still_deleted);
            let (deletion, subject) = old.map(|old| (old.deletion, old.subject)).unwrap_or_default();
            let has_mapping = cx.level >= SHARED_RECORD_LEVEL && matches!(reference, Reference::Tag(_));
            let mapping = has_mapping.then(|| rule.mapping());
            let seen = Seen { digest, is_local: false, deletion, subject, mapping, is_dismissed: false };
            writer.put_row(Table::Seen, &seen_key(record.ids[0], repo, reference), &seen)?;
        }
        None if current.target.is_none() && (completes.is_none() || cx.level < SHARED_RECORD_LEVEL) => {
            for id in record.ids {
                writer.remove(Table::Seen, &seen_key(id, repo, reference))?;
            }
        }
        None => {}
    }
    rule.bytes = rule.bytes.saturating_add(*bytes);
    Ok(Ok(()))
}
