//! Entry points for fuzz targets. Each accepts any bytes, asserts invariants, and returns whether the input was
//! valid.
//!
//! The tests run them on the corpus in `chaos-tests/fuzz/corpus`.

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use prost::Message as _;
use trow_raft_types::codec;

use crate::proto::raft as pb;
use crate::types::{LogId, TypeConfig};
use crate::{validation, wire};

/// Checks that log entries, log IDs and memberships survive re-encoding.
pub fn log_entries(bytes: &[u8]) -> bool {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Ok(id) = wire::decode_log_id(&bytes) {
        assert_eq!(wire::decode_log_id(&wire::encode_log_id(&id)).ok(), Some(id));
    }
    if let Ok(stored) = wire::decode_stored_membership(&bytes) {
        let again = wire::decode_stored_membership(&wire::encode_stored_membership(&stored));
        assert_eq!(again.ok(), Some(stored));
    }
    let Ok(entry) = wire::decode_entry(bytes) else { return false };
    let again = wire::decode_entry(wire::encode_entry(&entry));
    assert_eq!(again.ok().as_ref(), Some(&entry));
    true
}

/// Checks that a Raft request is rejected or well formed. The first byte selects the kind of request.
pub fn raft_frames(bytes: &[u8]) -> bool {
    let Some((kind, message)) = bytes.split_first() else { return false };
    let bytes = Bytes::copy_from_slice(message);
    match kind % 5 {
        0 => pb::AppendRequest::decode(bytes).is_ok_and(append),
        1 => pb::VoteRequest::decode(bytes).is_ok_and(|request| {
            let Ok(rpc) = validation::vote_request(request) else { return false };
            assert!(!rpc.vote.committed && rpc.vote.leader_id.term.checked_add(1 << 62).is_some());
            assert!(rpc.last_log_id.is_none_or(|id| id.leader_id.term <= rpc.vote.leader_id.term));
            true
        }),
        2 => pb::TransferRequest::decode(bytes).is_ok_and(|request| {
            let Ok(rpc) = validation::transfer(request) else { return false };
            assert!(rpc.from_leader().committed);
            true
        }),
        3 => pb::SnapshotHeader::decode(bytes).is_ok_and(|header| {
            let Ok((vote, meta)) = validation::snapshot(header) else { return false };
            let last = meta.last_log_id.expect("a snapshot stands somewhere");
            assert!(last.leader_id.term <= vote.leader_id.term);
            assert!(meta.last_membership.log_id().is_none_or(|id| id <= last));
            true
        }),
        _ => pb::ProposeRequest::decode(bytes)
            .is_ok_and(|request| codec::decode_envelope(request.envelope).is_ok()),
    }
}

fn append(request: pb::AppendRequest) -> bool {
    let Ok(rpc) = validation::append(request.clone()) else { return false };
    assert_eq!(rpc.entries.len(), request.entries.len());
    assert_consecutive(&rpc);
    // Simulate some of the entries being committed locally already.
    let ids = || rpc.prev_log_id.into_iter().chain(rpc.entries.iter().map(|entry| entry.log_id));
    let elsewhere = |id: LogId| LogId { index: id.index.saturating_sub(1), ..id };
    for committed in ids().chain(ids().map(elsewhere)) {
        let again = validation::append(request.clone()).expect("it was taken before");
        let Ok(rest) = validation::strip_committed(Some(committed), again) else { continue };
        assert_consecutive(&rest);
        assert!(rest.entries.iter().all(|entry| entry.log_id.index > committed.index));
        assert!(rest.prev_log_id.is_some_and(|prev| prev.index >= committed.index));
    }
    true
}

fn assert_consecutive(rpc: &AppendEntriesRequest<TypeConfig>) {
    let first = rpc.prev_log_id.map_or(0, |id| id.index + 1);
    for (index, entry) in (first..).zip(&rpc.entries) {
        assert_eq!(entry.log_id.index, index);
        assert!(entry.log_id.leader_id.term <= rpc.vote.leader_id.term);
    }
}

#[cfg(test)]
#[path = "../../../chaos-tests/fuzz/replay.rs"]
mod replay;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_corpus_of_log_entries_survives_reencoding() {
        replay::corpus("log_entries", log_entries);
    }

    #[test]
    fn the_corpus_of_raft_frames_is_refused_or_well_formed() {
        replay::corpus("raft_frames", raft_frames);
    }
}
