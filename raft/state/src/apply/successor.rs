//! Derives a new cluster's initial metadata from that of a surviving node or a backup.
//!
//! These are the only changes made without a log entry, and they apply to a copy that no node uses yet. Log
//! indexes and cluster time continue from their previous values, because rows refer to both.

use std::collections::BTreeSet;

use bytes::Bytes;
use trow_raft_types::command::{CREDENTIALS_LEVEL, SYSTEM};
use trow_raft_types::{
    BackupId, ClusterId, Command, Digest, Member, MemberState, NodeId, PartitionId, Planted, Rejection,
    TokenSeed,
};

use super::{Context, members, partitions, retention};
use crate::key::{self, Table, meta};
use crate::lineage::Ancestor;
use crate::row::{BlobRow, Row as _, encode_member};
use crate::rows::Rows;
use crate::writer::Writer;
use crate::{StateError, View, token_seed};

/// The parameters for bootstrapping the new cluster.
pub struct SuccessorBootstrap {
    /// The new cluster's ID.
    pub cluster: ClusterId,
    /// The new cluster's only voter.
    pub founder: NodeId,
    /// The cluster whose nodes the new cluster takes over.
    pub replaces: Ancestor,
    /// The founder's wall clock time, in Unix milliseconds.
    pub at: u64,
    /// Replaces the seed that the lost nodes' disks have.
    pub token_seed: TokenSeed,
    /// The first log index. `log_id` and `membership` are its log ID and membership, as encoded by consensus.
    pub index: u64,
    /// The encoded ID of the first log entry.
    pub log_id: Bytes,
    /// The encoded initial Raft membership.
    pub membership: Bytes,
}

/// The nodes and blobs that a recovery declares lost.
#[derive(Clone, Debug, Default)]
pub struct Losses {
    /// The nodes declared lost. They can rejoin only with new IDs.
    pub nodes: BTreeSet<NodeId>,
    /// The blobs that no survivor has.
    pub blobs: Vec<Digest>,
}

/// Records the `losses`. The other members keep their partitions, so their replicas count from the start.
pub(crate) fn recover(
    writer: &mut Writer<'_>,
    beginning: &SuccessorBootstrap,
    losses: &Losses,
) -> Result<(), StateError> {
    let cx = context(writer, beginning)?;
    for &node in &losses.nodes {
        // Only a node that is not a member is rejected.
        if members::remove(writer, &cx, node)?.is_err() {
            writer.mark(Table::Removed, &key::node(node))?;
        }
        writer.set_number(
            Table::Meta,
            &[meta::DECLARED_LOST, &key::node(node)].concat(),
            beginning.cluster.0,
        )?;
    }
    mark_lost(writer, &losses.blobs)?;
    bootstrap(writer, beginning)
}

/// Combines a backup's rows with the members of `nodes`, the cluster that has received all of the backup's
/// blobs except `lost`. Then applies `changes`, and returns the first rejection.
pub(crate) fn restore(
    writer: &mut Writer<'_>,
    beginning: &SuccessorBootstrap,
    backup: BackupId,
    nodes: &View,
    lost: &[Digest],
    changes: &[Command],
) -> Result<Option<Rejection>, StateError> {
    strip_node_state(writer)?;
    let source = writer.number(Table::Meta, meta::CLUSTER)?;
    writer.set_number(Table::Meta, &meta::of_cluster(meta::RESTORED, source), backup.0)?;
    writer.set_number(Table::Meta, meta::RF, nodes.rf()?.into())?;
    for (table, prefix) in [
        (Table::Member, &[][..]),
        (Table::Removed, &[]),
        (Table::Partition, &[]),
        (Table::Sealed, &[]),
        (Table::Meta, meta::REPLACED),
        (Table::Meta, meta::REPLACED_TERM),
        (Table::Meta, meta::REPLACED_LEADER),
        (Table::Meta, meta::REPLACED_COMMITTED),
        (Table::Meta, meta::DECLARED_LOST),
    ] {
        nodes
            .rows()
            .scan_prefix(table, prefix, &mut |key, value| writer.put(table, key, value).map(|()| true))?;
    }
    // The backup directory may have contained a blob that was marked as lost when the backup was taken.
    for partition in PartitionId::all() {
        for (digest, here) in nodes.blobs_in(partition, None, usize::MAX)? {
            if let Some(row) =
                writer.blob(&digest)?.filter(|row| row.lost && !here.lost && row.size == here.size)
            {
                writer.set_blob(&digest, Some(&BlobRow { lost: false, ..row }))?;
            }
        }
    }
    for digest in away_blobs(nodes.rows())? {
        if let Some((row, here)) = writer.blob(&digest)?.zip(nodes.blob(&digest)?) {
            writer.set_blob(&digest, Some(&BlobRow { away: here.away, ..row }))?;
        }
    }
    mark_lost(writer, lost)?;
    // The cluster ID is still the backup's, so a replication rule that these add is held like the others.
    let cx = Context { now: beginning.at, ..context(writer, beginning)? };
    for command in changes {
        if let Err(rejection) = super::dispatch(writer, &cx, command)? {
            return Ok(Some(rejection));
        }
    }
    bootstrap(writer, beginning).map(|()| None)
}

fn mark_lost(writer: &mut Writer<'_>, blobs: &[Digest]) -> Result<(), StateError> {
    for digest in blobs {
        if let Some(row) = writer.blob(digest)? {
            writer.set_blob(digest, Some(&BlobRow { lost: true, ..row }))?;
        }
    }
    Ok(())
}

/// Reduces the rows to those of a backup, by removing node state, secrets and blobs awaiting collection.
pub(crate) fn strip_node_state(writer: &mut Writer<'_>) -> Result<(), StateError> {
    for digest in away_blobs(writer)? {
        if let Some(row) = writer.blob(&digest)? {
            writer.set_blob(&digest, Some(&BlobRow { away: Vec::new(), ..row }))?;
        }
    }
    let mut unlinked = Vec::new();
    writer.scan(Table::Blob, &[], None, &mut |key, value| {
        if BlobRow::read(value)?.unlinked_since.is_some() {
            unlinked.extend(key::only_digest(key));
        }
        Ok(true)
    })?;
    for digest in unlinked {
        if !writer.has_prefix(Table::DeletedUse, &key::digest(&digest))? {
            writer.set_blob(&digest, None)?;
        }
    }
    for table in Table::ALL.iter().filter(|table| table.is_node_state()) {
        writer.remove_prefix(*table, &[])?;
    }
    writer.remove_prefix(Table::Meta, meta::ORIGIN)?;
    writer.remove(Table::Meta, meta::RESTORING).map(drop)
}

fn away_blobs(rows: &impl Rows) -> Result<Vec<Digest>, StateError> {
    rows.collect(Table::Away, &[], |key, _| key::only_digest(key::split_number(key)?.1))
}

fn bootstrap(writer: &mut Writer<'_>, beginning: &SuccessorBootstrap) -> Result<(), StateError> {
    let (cx, Ancestor { cluster: replaced, end, committed }) =
        (context(writer, beginning)?, beginning.replaces);
    writer.set_number(Table::Meta, meta::CLUSTER, beginning.cluster.0)?;
    writer.set_number(Table::Meta, meta::FOUNDER, beginning.founder.0)?;
    writer.set_number(Table::Meta, meta::BEGAN_AT, beginning.at)?;
    for (prefix, number) in [
        (meta::REPLACED, end.index),
        (meta::REPLACED_TERM, end.term),
        (meta::REPLACED_LEADER, end.leader.0),
        (meta::REPLACED_COMMITTED, committed),
    ] {
        writer.set_number(Table::Meta, &meta::of_cluster(prefix, replaced.0), number)?;
    }
    token_seed::replace(writer, cx.index, (cx.level >= CREDENTIALS_LEVEL).then_some(beginning.token_seed))?;
    // The founder may have been joining or leaving.
    if let Some(founder) = writer.member(beginning.founder)? {
        let founder = Member { state: MemberState::Active, ..founder };
        writer.put(Table::Member, &key::node(founder.id), &encode_member(&founder))?;
    }
    // All nodes start with empty logs and restart their proposal numbering.
    for table in [Table::Proposer, Table::Recent, Table::Backup] {
        writer.remove_prefix(table, &[])?;
    }
    // Entries missing from this metadata may have added or deleted blob files.
    partitions::reset_readiness(writer, &cx, PartitionId::all().collect())?;
    // Those entries may also have recorded pulls and Pods. Retention must not treat the gap as a period of disuse.
    if cx.supports_gc() {
        let _ = retention::record_pulls(writer, &cx, &[], true)?;
        writer.remove(Table::Meta, meta::RUNNING_AT)?;
    }
    writer.put(Table::Consensus, meta::MEMBERSHIP, &beginning.membership)?;
    writer.advance(beginning.index, &beginning.log_id)
}

fn context(writer: &Writer<'_>, beginning: &SuccessorBootstrap) -> Result<Context<'static>, StateError> {
    Ok(Context {
        index: beginning.index,
        level: writer.number(Table::Meta, meta::LEVEL)? as u32,
        time: writer.number(Table::Meta, meta::TIME)?,
        now: 0,
        actor: SYSTEM,
        planted: Planted::NONE,
    })
}
