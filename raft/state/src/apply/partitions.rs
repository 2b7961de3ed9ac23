//! Commands for partition owners and sources.
//!
//! An owner that loses a partition becomes a source until every owner has reported readiness for the latest
//! assignment. After a reassignment, even the remaining owners must report again: an owner that was down
//! while a blob was committed elsewhere does not have that blob.

use std::collections::BTreeSet;

use trow_raft_types::{Generation, NodeId, Owner, Partition, PartitionId, Rejection, Variant};

use super::{Context, Effect};
use crate::StateError;
use crate::key::{self, Table, meta};
use crate::rows::Rows;
use crate::writer::Writer;

/// Applies `SetPartitions`.
pub(super) fn set(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    owners: &[(PartitionId, Vec<NodeId>)],
    base: u64,
) -> Effect {
    if base != writer.number(Table::Meta, meta::PARTITIONS_BASE)? {
        return Ok(Err(Rejection::StaleBase));
    }
    let may_own: BTreeSet<NodeId> = writer
        .members()?
        .into_iter()
        .filter(|member| member.state.may_own_partitions())
        .map(|member| member.id)
        .collect();
    for (_, owners) in owners {
        if !owners.iter().all(|owner| may_own.contains(owner)) {
            return Ok(Err(Rejection::UnknownMember));
        }
        let distinct: BTreeSet<&NodeId> = owners.iter().collect();
        if owners.is_empty() || distinct.len() != owners.len() {
            return Ok(Err(Rejection::Invalid));
        }
    }
    for (id, owners) in owners {
        let row = writer.partition(*id)?;
        writer.put_row(Table::Partition, &key::partition(*id), &reassign(row, owners, cx))?;
    }
    writer.set_number(Table::Meta, meta::PARTITIONS_BASE, cx.index)?;
    Ok(Ok(cx.index))
}

/// Returns the partition reassigned to `owners`.
fn reassign(old: Partition, owners: &[NodeId], cx: &Context<'_>) -> Partition {
    let same = old.owners.len() == owners.len() && owners.iter().all(|owner| old.owned_by(*owner));
    if same {
        return old;
    }
    let kept = |node: NodeId| {
        let kept = old.owners.iter().find(|owner| owner.node == node);
        kept.filter(|_| cx.planted.is(Variant::C3KeepReady)).copied()
    };
    let new = owners.iter();
    let new = new.map(|node| kept(*node).unwrap_or(Owner { node: *node, added_at: cx.index, ready: false }));
    // Includes former owners that were never ready, because one may have the only replica of a blob committed
    // in the meantime.
    let sources: BTreeSet<NodeId> =
        old.sources.iter().copied().chain(old.owners.iter().map(|owner| owner.node)).collect();
    Partition {
        owners: new.collect(),
        sources: sources.into_iter().filter(|node| !owners.contains(node)).collect(),
    }
}

/// Applies `PartitionReady`, which counts only for the assignment that it names. Rejected if it matches none.
pub(super) fn ready(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    node: NodeId,
    generation: Generation,
    partitions: &[(PartitionId, u64)],
) -> Effect {
    let Some(member) = writer.member(node)? else {
        return Ok(Err(Rejection::UnknownMember));
    };
    if member.generation != generation {
        return Ok(Err(Rejection::StaleEvidence { needed: 1 }));
    }
    let mut counted = partitions.is_empty();
    for (id, added_at) in partitions {
        let mut row = writer.partition(*id)?;
        let mine = row.owners.iter_mut().find(|owner| owner.node == node && owner.added_at == *added_at);
        let Some(mine) = mine else { continue };
        counted = true;
        if mine.ready {
            continue;
        }
        mine.ready = true;
        if row.is_ready() || cx.planted.is(Variant::C3DropSourcesEarly) {
            row.sources.clear();
        }
        writer.put_row(Table::Partition, &key::partition(*id), &row)?;
    }
    Ok(if counted { Ok(cx.index) } else { Err(Rejection::StaleBase) })
}

/// Drops a removed member from every partition. If it was an owner, the other owners must report readiness
/// again, because it may have had blobs that they lack.
pub(super) fn drop_member(writer: &mut Writer<'_>, cx: &Context<'_>, node: NodeId) -> Result<(), StateError> {
    for id in PartitionId::all() {
        let mut row = writer.partition(id)?;
        if !row.owned_by(node) && !row.sources.contains(&node) {
            continue;
        }
        row.sources.retain(|source| *source != node);
        if row.owned_by(node) {
            row.owners.retain(|owner| owner.node != node);
            mark_unready(&mut row, cx);
            writer.set_number(Table::Meta, meta::PARTITIONS_BASE, cx.index)?;
        }
        writer.put_row(Table::Partition, &key::partition(id), &row)?;
    }
    Ok(())
}

/// Requires the owners of `partitions` to report readiness again, because they may not have fetched all blobs
/// from a departed member.
pub(super) fn reset_readiness(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    partitions: BTreeSet<PartitionId>,
) -> Result<(), StateError> {
    for id in partitions {
        let mut row = writer.partition(id)?;
        mark_unready(&mut row, cx);
        writer.put_row(Table::Partition, &key::partition(id), &row)?;
        writer.set_number(Table::Meta, meta::PARTITIONS_BASE, cx.index)?;
    }
    Ok(())
}

fn mark_unready(row: &mut Partition, cx: &Context<'_>) {
    for owner in &mut row.owners {
        (owner.added_at, owner.ready) = (cx.index, false);
    }
}
