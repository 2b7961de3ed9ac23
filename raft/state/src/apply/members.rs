//! Commands for members, their generations and cluster-wide settings.

use std::collections::BTreeSet;

use trow_raft_types::command::{
    DATA_SAFETY_LEVEL, KeptAccess, RECLAIM_LEVEL, SAFE_DEFAULTS_LEVEL, SHARED_RECORD_LEVEL, max_level,
};
use trow_raft_types::{ClusterId, Generation, Member, MemberState, NodeId, PartitionId, Rejection, Variant};

use super::{Context, Effect, dedup, partitions, replication};
use crate::StateError;
use crate::journal::{Change, MemberAction};
use crate::key::{self, Table, meta};
use crate::row::encode_member;
use crate::rows::Rows;
use crate::writer::Writer;

/// The feature level from which removing a member with away replicas makes the owners report readiness again.
const AWAY_RECHECK_LEVEL: u32 = 4;

fn write(writer: &mut Writer<'_>, member: &Member) -> Result<(), StateError> {
    writer.put(Table::Member, &key::node(member.id), &encode_member(member))
}

fn record_change(writer: &mut Writer<'_>, member: &Member, action: MemberAction) {
    writer.entry_changes.other(Change::Member(member.id, member.name.clone(), action));
}

/// Fails if `level` is above this build's maximum, because it cannot interpret commands at that level.
fn ensure_supported(level: u32) -> Result<(), StateError> {
    if level > max_level() { Err(StateError::Level { level }) } else { Ok(()) }
}

/// Applies `Bootstrap`, which takes effect once. Repeating it with the same cluster ID is a no-op.
pub(super) fn bootstrap(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    cluster: ClusterId,
    rf: u32,
    level: u32,
) -> Effect {
    if writer.has(Table::Meta, meta::CLUSTER)? {
        let known = ClusterId(writer.number(Table::Meta, meta::CLUSTER)?);
        return Ok(if known == cluster {
            Ok(cx.index)
        } else {
            Err(Rejection::AlreadyBootstrapped { cluster: known })
        });
    }
    ensure_supported(level)?;
    if rf == 0 || level == 0 {
        return Ok(Err(Rejection::Invalid));
    }
    writer.set_number(Table::Meta, meta::CLUSTER, cluster.0)?;
    writer.set_number(Table::Meta, meta::RF, rf.into())?;
    writer.set_number(Table::Meta, meta::LEVEL, level.into())?;
    if level >= RECLAIM_LEVEL {
        writer.set_number(Table::Meta, meta::INDEXED_AT, cx.time)?;
    }
    if level >= DATA_SAFETY_LEVEL {
        writer.set_number(Table::Meta, meta::LAYERS_MIGRATED, cx.index)?;
    }
    Ok(Ok(cx.index))
}

/// Applies `ChangeMember`. A new member starts as joining; an existing one keeps its state and generation.
pub(super) fn change(writer: &mut Writer<'_>, cx: &Context<'_>, member: &Member) -> Effect {
    if writer.has(Table::Removed, &key::node(member.id))? {
        return Ok(Err(Rejection::Removed));
    }
    if u64::from(member.max_level) < writer.number(Table::Meta, meta::LEVEL)? {
        return Ok(Err(Rejection::LevelUnsupported));
    }
    let members = writer.members()?;
    if let Some(other) = members.iter().find(|other| other.name == member.name && other.id != member.id) {
        return Ok(Err(Rejection::NameTaken { by: other.id }));
    }
    let known = members.iter().find(|known| known.id == member.id);
    let row = Member {
        state: known.map_or(MemberState::Joining, |known| known.state),
        generation: known.map_or(member.generation, |known| known.generation),
        weight: member.weight.max(1),
        ..member.clone()
    };
    if known.is_none() {
        record_change(writer, &row, MemberAction::Joined);
    }
    write(writer, &row)?;
    Ok(Ok(cx.index))
}

/// Applies `SetMemberState`.
pub(super) fn set_state(writer: &mut Writer<'_>, cx: &Context<'_>, node: NodeId, to: MemberState) -> Effect {
    use MemberState::{Active, Draining, Joining, Retired};
    let Some(member) = writer.member(node)? else {
        return Ok(Err(Rejection::UnknownMember));
    };
    let possible = match (member.state, to) {
        (from, to) if from == to => true,
        (Joining, Active) | (Active, Retired) | (Retired, Active) => true,
        (Joining | Active | Retired, Draining) => true,
        _ => false,
    };
    if !possible {
        return Ok(Err(Rejection::Invalid));
    }
    if to == Draining && member.state != Draining {
        record_change(writer, &member, MemberAction::Draining);
    }
    write(writer, &Member { state: to, ..member })?;
    Ok(Ok(cx.index))
}

/// Applies `RemoveMember`, which also drops the member as an owner, source and away replica.
pub(super) fn remove(writer: &mut Writer<'_>, cx: &Context<'_>, node: NodeId) -> Effect {
    if writer.has(Table::Removed, &key::node(node))? {
        return Ok(Ok(cx.index));
    }
    let Some(member) = writer.member(node)? else {
        return Ok(Err(Rejection::UnknownMember));
    };
    record_change(writer, &member, MemberAction::Removed);
    partitions::drop_member(writer, cx, node)?;
    let mut held = BTreeSet::new();
    for suffix in writer.suffixes(Table::Away, &key::node(node))? {
        let unreadable = StateError::Row { table: Table::Away.name() };
        let (digest, _) = key::split_digest(&suffix).ok_or(unreadable)?;
        if let Some(mut row) = writer.blob(&digest)? {
            row.away.retain(|away| *away != node);
            writer.set_blob(&digest, Some(&row))?;
            held.insert(digest.partition());
        }
    }
    if cx.level >= AWAY_RECHECK_LEVEL && !cx.planted.is(Variant::C9AwayForgotten) {
        partitions::reset_readiness(writer, cx, held)?;
    }
    dedup::discard_outcomes(writer, node)?;
    writer.remove(Table::Proposer, &key::node(node))?;
    writer.remove(Table::Member, &key::node(node))?;
    writer.remove_prefix(Table::Purged, &key::node(node))?;
    writer.mark(Table::Removed, &key::node(node))?;
    Ok(Ok(cx.index))
}

/// Applies `EndDrain`, which is rejected while any blob may depend on the member. The leader checks this
/// too, but a blob may have been committed since.
pub(super) fn end_drain(writer: &mut Writer<'_>, cx: &Context<'_>, node: NodeId) -> Effect {
    let leaves = |member: Member| member.state == MemberState::Draining;
    if writer.member(node)?.is_some_and(|member| !leaves(member)) {
        return Ok(Err(Rejection::Invalid));
    }
    if may_store_replicas(writer, node)? && !cx.planted.is(Variant::C8BlindEnd) {
        return Ok(Err(Rejection::StaleBase));
    }
    remove(writer, cx, node)
}

/// Returns whether the node is an owner or source of any partition, or has an away replica.
fn may_store_replicas(writer: &Writer<'_>, node: NodeId) -> Result<bool, StateError> {
    for id in PartitionId::all() {
        let row = writer.partition(id)?;
        if row.owned_by(node) || row.sources.contains(&node) {
            return Ok(true);
        }
    }
    writer.has_prefix(Table::Away, &key::node(node))
}

/// Applies `FenceStore`. Generations only increase, so a delayed fence cannot revalidate old evidence.
pub(super) fn fence(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    node: NodeId,
    generation: Generation,
) -> Effect {
    let Some(member) = writer.member(node)? else {
        return Ok(Err(Rejection::UnknownMember));
    };
    if generation <= member.generation {
        return Ok(Err(Rejection::StaleBase));
    }
    write(writer, &Member { generation, ..member })?;
    Ok(Ok(cx.index))
}

/// Applies `SetLevel`. Every member must support the level, including those that are down, or they could not
/// rejoin.
///
/// If all members claim a level that this build does not support, the process exits. The leader therefore
/// accepts this command from no other node, and proposes only levels that it supports.
pub(super) fn set_level(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    level: u32,
    kept: Option<&KeptAccess>,
) -> Effect {
    if u64::from(level) < writer.number(Table::Meta, meta::LEVEL)? {
        return Ok(Err(Rejection::Invalid));
    }
    if writer.members()?.iter().any(|member| member.max_level < level) {
        return Ok(Err(Rejection::LevelUnsupported));
    }
    ensure_supported(level)?;
    writer.set_number(Table::Meta, meta::LEVEL, level.into())?;
    if level >= SHARED_RECORD_LEVEL {
        replication::record::share(writer)?;
    }
    if let Some(kept) = kept.filter(|_| cx.level < SAFE_DEFAULTS_LEVEL) {
        super::access::keep(writer, cx, kept)?;
    }
    Ok(Ok(cx.index))
}

/// Applies `SetRf`.
pub(super) fn set_rf(writer: &mut Writer<'_>, cx: &Context<'_>, rf: u32) -> Effect {
    if rf == 0 {
        return Ok(Err(Rejection::Invalid));
    }
    writer.set_number(Table::Meta, meta::RF, rf.into())?;
    Ok(Ok(cx.index))
}
