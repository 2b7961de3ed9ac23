//! Deduplicates retried commands, so that each is applied at most once.
//!
//! The store keeps the outcomes of each proposer's last [`OUTCOMES_PER_PROPOSER`] sequence numbers. A proposer never has
//! more than that many in flight, counted from its oldest, so a number below this window already had a
//! response. It is rejected: its outcome may have been discarded, and reapplying it could revert a later
//! command. When the proposer restarts, a new window replaces the old one.

use bytes::Bytes;
use trow_raft_types::codec::{decode_applied, encode_applied};
use trow_raft_types::limits::OUTCOMES_PER_PROPOSER;
use trow_raft_types::{Applied, Envelope, NodeId, Planted, Variant};

use crate::StateError;
use crate::key::{self, Table};
use crate::row::Proposer;
use crate::rows::Rows;
use crate::writer::Writer;

/// The result of checking a command for duplication.
pub(super) enum Seen {
    /// The command is new and must be applied.
    New,
    /// The command was already applied, with this outcome.
    Duplicate(Applied),
    /// The command is too old to determine whether it was applied.
    Expired,
    /// The proposer was removed, along with its outcomes.
    Removed,
}

fn proposer(writer: &Writer<'_>, node: NodeId) -> Result<Option<Proposer>, StateError> {
    writer.row(Table::Proposer, &key::node(node))
}

pub(super) fn lookup(writer: &Writer<'_>, envelope: &Envelope, planted: Planted) -> Result<Seen, StateError> {
    if writer.has(Table::Removed, &key::node(envelope.node))? {
        return Ok(Seen::Removed);
    }
    let Some(proposer) = proposer(writer, envelope.node)? else {
        return Ok(Seen::New);
    };
    if planted.is(Variant::H10NoOutcomeTable) || envelope.boot > proposer.boot {
        return Ok(Seen::New);
    }
    if envelope.boot < proposer.boot || envelope.seq.saturating_add(OUTCOMES_PER_PROPOSER) <= proposer.highest
    {
        return Ok(Seen::Expired);
    }
    let key = key::recent(envelope.node, envelope.boot, envelope.seq);
    match writer.get(Table::Recent, &key)? {
        None => Ok(Seen::New),
        Some(bytes) => Ok(Seen::Duplicate(decode_applied(Bytes::from(bytes))?)),
    }
}

pub(super) fn record_outcome(
    writer: &mut Writer<'_>,
    envelope: &Envelope,
    applied: &Applied,
) -> Result<(), StateError> {
    let Envelope { node, boot, seq, .. } = *envelope;
    // The command may have removed its own proposer.
    if writer.has(Table::Removed, &key::node(node))? {
        return Ok(());
    }
    let before = proposer(writer, node)?;
    let highest = match &before {
        Some(before) if before.boot == boot => before.highest.max(seq),
        _ => seq,
    };
    let oldest = |highest: u64| highest.saturating_sub(OUTCOMES_PER_PROPOSER - 1);
    match &before {
        Some(before) if before.boot != boot => discard_outcomes(writer, node)?,
        // Remove only the rows that just left the window. Scanning from the start would revisit every tombstone.
        Some(before) => {
            let window = oldest(before.highest)..oldest(highest);
            remove_all(
                writer,
                &key::recent(node, boot, window.start),
                Some(&key::recent(node, boot, window.end)),
            )?;
        }
        None => {}
    }
    writer.put_row(Table::Proposer, &key::node(node), &Proposer { boot, highest })?;
    writer.put(Table::Recent, &key::recent(node, boot, seq), &encode_applied(applied))
}

/// Discards all outcomes of `node`.
pub(super) fn discard_outcomes(writer: &mut Writer<'_>, node: NodeId) -> Result<(), StateError> {
    let from = key::node(node);
    remove_all(writer, &from, key::after_prefix(&from).as_deref())
}

fn remove_all(writer: &mut Writer<'_>, from: &[u8], to: Option<&[u8]>) -> Result<(), StateError> {
    let mut old = Vec::new();
    writer.scan(Table::Recent, from, to, &mut |key, _| {
        old.push(key.to_vec());
        Ok(true)
    })?;
    for key in old {
        writer.remove(Table::Recent, &key)?;
    }
    Ok(())
}
