//! Applies commands to the metadata store.
//!
//! An outcome depends only on the rows and the envelope, which also supply all timestamps. A command
//! completes its checks before its first write, so a rejected command changes nothing except that its
//! outcome is recorded.

mod access;
mod audit;
mod backup;
mod blobs;
mod cached;
mod dedup;
mod document;
mod evidence;
mod foreign_layers;
mod gc;
mod immutable_tags;
mod links;
mod manifests;
mod members;
mod partitions;
mod pins;
mod policy;
mod purge;
mod records;
mod replication;
mod restore;
mod retention;
mod sealed;
mod secondary;
pub(super) mod successor;
mod tags;
mod undo;

use bytes::Bytes;
use trow_raft_types::command::{BACKUP_LEVEL, DATA_SAFETY_LEVEL, RECLAIM_LEVEL, SECONDARY_LEVEL, max_level};
use trow_raft_types::{Applied, Command, Envelope, Outcome, Planted, PushOrder, Rejection, SourceOrder};

use crate::journal::Record;
use crate::key::{Table, meta};
use crate::overlay::Overlay;
use crate::pending::Pending;
use crate::rows::Rows;
use crate::versions::Versions;
use crate::writer::Writer;
use crate::{PolicyKind, StateError};

/// A committed log entry.
#[derive(Clone, Debug)]
pub struct ApplyEntry {
    /// The log index.
    pub index: u64,
    /// The log ID, encoded by the consensus layer and opaque to the store.
    pub log_id: Bytes,
    /// The entry's command, if any.
    pub envelope: Option<Envelope>,
    /// The entry's membership, if any, encoded by the consensus layer and opaque to the store.
    pub membership: Option<Bytes>,
}

/// The log index at which the command took effect, or the reason it was rejected.
type Effect = Result<Result<u64, Rejection>, StateError>;

/// The inputs that a command may depend on besides the rows.
struct Context<'e> {
    /// The entry's log index.
    index: u64,
    /// The cluster's feature level before the entry, or 0 before bootstrap.
    level: u32,
    /// Cluster time in milliseconds.
    time: u64,
    /// The proposer's wall clock time, for display.
    now: u64,
    /// The identity on whose behalf the command was proposed.
    actor: &'e str,
    planted: Planted,
}

impl Context<'_> {
    /// Returns whether to write the garbage collection, undo and retention rows, which builds at lower feature
    /// levels do not support.
    fn supports_gc(&self) -> bool {
        self.level >= RECLAIM_LEVEL
    }

    /// Returns this entry's push order, or `None` if the feature level does not store one.
    fn push_order(&self, source: Option<SourceOrder>) -> Option<PushOrder> {
        self.ordered(PushOrder { index: self.index, source })
    }

    /// Returns `order` if the feature level stores push order.
    fn ordered(&self, order: PushOrder) -> Option<PushOrder> {
        (self.level >= DATA_SAFETY_LEVEL).then_some(order)
    }
}

/// Applies `entries` in order on top of `before`. Returns their outcomes, the changed rows and the journal
/// records.
pub(super) fn batch(
    before: Overlay,
    entries: &[ApplyEntry],
    versions: &Versions,
    planted: Planted,
) -> Result<(Vec<Applied>, Pending, Vec<Record>), StateError> {
    let first = entries.first().map_or(0, |entry| entry.index);
    let mut writer = Writer::open(before, versions, first)?;
    let mut outcomes = Vec::with_capacity(entries.len());
    for entry in entries {
        outcomes.push(apply_entry(&mut writer, entry, planted)?);
    }
    let records = std::mem::take(&mut writer.records);
    Ok((outcomes, writer.finish()?, records))
}

fn apply_entry(writer: &mut Writer<'_>, entry: &ApplyEntry, planted: Planted) -> Result<Applied, StateError> {
    let applied = writer.applied()?;
    let begun = writer.has(Table::Consensus, meta::LOG_ID)?;
    if begun && entry.index <= applied {
        return Err(StateError::Order { index: entry.index, applied });
    }
    if let Some(membership) = &entry.membership {
        writer.put(Table::Consensus, meta::MEMBERSHIP, membership)?;
    }
    let outcome = match &entry.envelope {
        None => Applied { index: entry.index, outcome: Outcome::Done },
        Some(envelope) => apply_once(writer, entry.index, envelope, planted)?,
    };
    writer.advance(entry.index, &entry.log_id)?;
    Ok(outcome)
}

/// Applies a command unless it is a duplicate.
fn apply_once(
    writer: &mut Writer<'_>,
    index: u64,
    envelope: &Envelope,
    planted: Planted,
) -> Result<Applied, StateError> {
    if envelope.level > max_level() {
        return Err(StateError::Level { level: envelope.level });
    }
    let refused = |rejection| Applied { index, outcome: Outcome::Rejected(rejection) };
    match dedup::lookup(writer, envelope, planted)? {
        dedup::Seen::Removed => return Ok(refused(Rejection::Removed)),
        dedup::Seen::Expired => return Ok(refused(Rejection::StaleSequence)),
        dedup::Seen::Duplicate(applied) => return Ok(applied),
        dedup::Seen::New => {}
    }
    let active = writer.number(Table::Meta, meta::LEVEL)?;
    let context = Context {
        index,
        level: active as u32,
        time: writer.number(Table::Meta, meta::TIME)?,
        now: envelope.now,
        actor: &envelope.actor,
        planted,
    };
    // A new cluster has no feature level yet, and every version supports level 1.
    let level = envelope.level.max(envelope.command.level());
    let above = u64::from(level) > active.max(1);
    let effect = match above {
        true => Err(Rejection::LevelUnsupported),
        false => {
            match immutable_tags::rejection(writer, &envelope.request.immutable_tags, &envelope.command)? {
                Some(rejection) => Err(rejection),
                None => dispatch(writer, &context, &envelope.command)?,
            }
        }
    };
    if effect == Ok(index) {
        crate::token_seed::apply(writer, (index, context.level), envelope)?;
    }
    let record = audit::take(writer, index, envelope, effect.as_ref().ok().copied())?;
    writer.records.extend(record);
    let applied = match effect {
        Ok(index) => Applied { index, outcome: Outcome::Done },
        Err(rejection) => refused(rejection),
    };
    dedup::record_outcome(writer, envelope, &applied)?;
    Ok(applied)
}

fn dispatch(writer: &mut Writer<'_>, cx: &Context<'_>, command: &Command) -> Effect {
    if cx.level >= SECONDARY_LEVEL
        && let Some(rejection) = secondary::rejection(writer, command)?
    {
        return Ok(Err(rejection));
    }
    match command {
        _ if cx.level >= BACKUP_LEVEL && backup::must_wait_for_restore(writer, command)? => {
            Ok(Err(Rejection::Restoring))
        }
        Command::Bootstrap { cluster, rf, level } => members::bootstrap(writer, cx, *cluster, *rf, *level),
        Command::CommitBlob { repo, .. }
        | Command::MountBlob { to: repo, .. }
        | Command::PutManifest { repo, .. }
        | Command::Restore { repo, .. }
            if cached::is_read_only(writer, repo)? =>
        {
            Ok(Err(Rejection::Invalid))
        }
        Command::CommitBlob { repo, digest, size, evidence } => {
            blobs::commit(writer, cx, repo, digest, *size, evidence)
        }
        Command::MountBlob { from, to, digest } => links::mount(writer, cx, from, to, digest),
        Command::WantLinks { links } => links::want(writer, cx, links),
        Command::DeleteLink { repo, digest } => links::delete(writer, cx, repo, digest),
        Command::PutManifest { repo, manifest, tags, condition, sparse } => {
            let put = manifests::Put { repo, manifest, tags, condition: *condition, sparse: *sparse };
            manifests::put(writer, cx, &put)
        }
        Command::DeleteManifest { repo, digest } => manifests::delete(writer, cx, repo, digest),
        Command::DeleteTag { repo, tag, condition } => tags::delete(writer, cx, repo, tag, *condition),
        Command::Reclaim { links, blobs, before } => gc::reclaim(writer, cx, links, blobs, *before),
        Command::Tick { elapsed } => {
            writer.set_number(Table::Meta, meta::TIME, cx.time.saturating_add(*elapsed))?;
            Ok(Ok(cx.index))
        }
        Command::ChangeMember { member } => members::change(writer, cx, member),
        Command::SetMemberState { node, state } => members::set_state(writer, cx, *node, *state),
        Command::RemoveMember { node } => members::remove(writer, cx, *node),
        Command::EndDrain { node } => members::end_drain(writer, cx, *node),
        Command::FenceStore { node, generation } => members::fence(writer, cx, *node, *generation),
        Command::SetPartitions { owners, base } => partitions::set(writer, cx, owners, *base),
        Command::PartitionReady { node, generation, partitions } => {
            partitions::ready(writer, cx, *node, *generation, partitions)
        }
        Command::SettleBlobs { blobs } => blobs::settle(writer, cx, blobs),
        Command::SetLost { digests, seen } => blobs::set_lost(writer, cx, digests, *seen),
        Command::SetLevel { level, kept } => members::set_level(writer, cx, *level, kept.as_ref()),
        Command::SetRf { rf } => members::set_rf(writer, cx, *rf),
        Command::PutCached { repo, manifest, tag } => cached::put(writer, cx, repo, manifest, tag.as_ref()),
        Command::TagCached { repo, digest, tag, seen } => {
            cached::put_tag(writer, cx, repo, digest, (tag, *seen))
        }
        Command::DropCached { repo, digests } => cached::drop_all(writer, cx, repo, digests),
        Command::MakeCachedPrivate { repo } => cached::make_private(writer, cx, repo),
        Command::WantCached { manifests } => cached::want(writer, cx, manifests),
        Command::ReclaimCached { manifests, before } => cached::reclaim(writer, cx, manifests, *before),
        Command::SetPins { add, remove } => pins::set(writer, cx, add, remove),
        Command::SetPolicy { base, document } => policy::set(writer, cx, *base, document),
        Command::PutVerdict { digest, revision, signed_by } => {
            policy::put_verdict(writer, cx, digest, *revision, signed_by)
        }
        Command::PutSealed { name, base, ciphertext } => sealed::put(writer, cx, name, *base, ciphertext),
        Command::IndexUnused { links, blobs, is_last } => gc::index(writer, cx, links, blobs, *is_last),
        Command::DeleteMany { repo, manifests, links } => {
            manifests::delete_many(writer, cx, repo, manifests, links)
        }
        Command::Restore { repo, manifests, tags } => restore::restore(writer, cx, repo, manifests, tags),
        Command::GiveUpUndo { through } => undo::expire(writer, cx, *through),
        Command::Purge { manifests, blobs } => purge::purge(writer, cx, manifests, blobs),
        Command::PurgeDone { node, index } => purge::done(writer, cx, *node, *index),
        Command::SetRetention { base, document } => {
            document::set(writer, cx, PolicyKind::Retention, *base, document)
        }
        Command::NotePulls { digests, all } => retention::record_pulls(writer, cx, digests, *all),
        Command::SetRunning { set, remove, is_complete } => {
            retention::set_running(writer, cx, set, remove, *is_complete)
        }
        Command::SetDue { add, remove } => retention::set_due(writer, cx, add, remove),
        Command::DeleteDue { references, planned } => retention::delete_due(writer, cx, references, *planned),
        Command::HoldForBackup { backup, renew, destination } => {
            backup::hold(writer, cx, *backup, *renew, destination.as_deref())
        }
        Command::RecordBackup => backup::record(writer, cx),
        Command::EndBackup { backup } => backup::end(writer, cx, *backup),
        Command::SetRestoring { node, step } => backup::set_restoring(writer, cx, *node, *step),
        Command::SetAccess { base, document } => {
            document::set(writer, cx, PolicyKind::Access, *base, document)
        }
        Command::SetRoles { document } => document::set(writer, cx, PolicyKind::Roles, None, document),
        Command::PutRobot { name, base, robot } => access::put_robot(writer, cx, name, *base, robot),
        Command::RemoveRobot { name } => access::remove_robot(writer, cx, name),
        Command::LogOut => access::log_out(writer, cx),
        Command::SetDelivered { receivers } => access::set_delivered(writer, cx, receivers),
        Command::AddForeignLayers { manifests, progress } => {
            foreign_layers::add(writer, cx, manifests, progress)
        }
        Command::SetEventsAside { sink, add, remove } => {
            access::set_events_aside(writer, cx, sink, add, remove)
        }
        Command::DeleteUnchanged { repo, digest, seen } => {
            manifests::delete_unchanged(writer, cx, repo, digest, *seen)
        }
        Command::SetReplication { base, document, rules } => {
            replication::set(writer, cx, *base, document, rules)
        }
        Command::Replicate { rule, id, step } => replication::step(writer, cx, rule, *id, step),
        Command::DropRuleState => replication::drop_orphans(writer, cx),
        Command::ChangeRecords { changes, .. } => records::change(writer, cx, changes),
        Command::RecordAction { .. } | Command::Probe => Ok(Ok(cx.index)),
    }
}
