//! Inspects the newest log entries, which may not have been applied yet.

use std::io;

use bytes::Bytes;
use openraft::RaftLogReader as _;
use openraft::storage::RaftLogStorage as _;
use trow_raft_state::lineage::LogEnd;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Envelope, Member, NodeId, codec};

use crate::log_store::LogStore;
use crate::types::{Entry, LogId};

/// The number of entries read per batch.
const WINDOW: u64 = 64;
/// The maximum number of entries that [`last_change`] searches. The log of an idle cluster can have
/// millions of housekeeping entries.
const SEARCHED_MAX: u64 = 50_000;
/// The maximum number of entries that [`policies`] searches. A client is waiting for it.
const UNAPPLIED_MAX: u64 = 1024;

pub(crate) fn position(id: Option<LogId>) -> LogEnd {
    let of =
        |id: LogId| LogEnd { term: id.leader_id.term, leader: NodeId(id.leader_id.node_id), index: id.index };
    id.map(of).unwrap_or_default()
}

fn envelope(entry: &Entry) -> io::Result<Option<Envelope>> {
    let decoded = entry.payload.envelope.as_ref().map(|encoded| codec::decode_envelope(encoded.0.clone()));
    decoded.transpose().map_err(io::Error::other)
}

/// Returns the position of the last entry proposed by a client, or where the search stopped if it found none.
pub(crate) async fn last_change(log: &LogStore) -> io::Result<LogEnd> {
    let mut log = log.clone();
    let state = log.get_log_state().await?;
    let (compacted, end) = (position(state.last_purged_log_id), position(state.last_log_id));
    let mut next = end.index;
    while next > compacted.index {
        let first = next.saturating_sub(WINDOW).max(compacted.index) + 1;
        for entry in log.try_get_log_entries(first..=next).await?.iter().rev() {
            let is_change = envelope(entry)?.is_some_and(|envelope| envelope.actor != SYSTEM);
            if is_change || end.index - entry.log_id.index >= SEARCHED_MAX {
                return Ok(position(Some(entry.log_id)));
            }
        }
        next = first - 1;
    }
    // The log may have been compacted further during the search.
    Ok(position(log.get_log_state().await?.last_purged_log_id))
}

/// Returns the earliest proposal time of the last few entries up to `index`, because the proposers' clocks may differ.
pub(crate) async fn time_of(log: &LogStore, index: u64) -> io::Result<Option<u64>> {
    let (mut log, mut times) = (log.clone(), Vec::new());
    let first =
        index.saturating_sub(WINDOW).max(position(log.get_log_state().await?.last_purged_log_id).index) + 1;
    for entry in log.try_get_log_entries(first.min(index + 1)..index + 1).await? {
        times.extend(envelope(&entry)?.map(|envelope| envelope.now).filter(|now| *now > 0));
    }
    Ok(times.into_iter().rev().take(3).min())
}

/// Returns the index and the document of each image policy in the entries after `applied`, oldest first.
pub(crate) async fn policies(log: &LogStore, applied: u64) -> io::Result<Vec<(u64, Bytes)>> {
    let mut log = log.clone();
    let last = position(log.get_log_state().await?.last_log_id).index;
    if last.saturating_sub(applied) > UNAPPLIED_MAX {
        return Err(io::Error::other(format!("more than {UNAPPLIED_MAX} log entries are not applied")));
    }
    let mut policies = Vec::new();
    for first in (applied + 1..=last).step_by(WINDOW as usize) {
        for entry in log.try_get_log_entries(first..(first + WINDOW).min(last + 1)).await? {
            if let Some(Command::SetPolicy { document, .. }) = envelope(&entry)?.map(|it| it.command) {
                policies.push((entry.log_id.index, document));
            }
        }
    }
    Ok(policies)
}

/// Updates `members`, the members as of entry `applied`, with the joins and removals in later entries.
pub(crate) async fn update_members(
    log: &LogStore,
    applied: u64,
    members: &mut Vec<Member>,
) -> io::Result<()> {
    let mut log = log.clone();
    let last = position(log.get_log_state().await?.last_log_id).index;
    for first in (applied + 1..=last).step_by(WINDOW as usize) {
        for entry in log.try_get_log_entries(first..(first + WINDOW).min(last + 1)).await? {
            match envelope(&entry)?.map(|envelope| envelope.command) {
                Some(Command::ChangeMember { member }) => {
                    members.retain(|known| known.id != member.id);
                    members.push(member);
                }
                Some(Command::RemoveMember { node }) => members.retain(|known| known.id != node),
                _ => {}
            }
        }
    }
    Ok(())
}
