//! Validates peer requests and converts them to openraft's types.
//!
//! openraft asserts its protocol invariants, and a failed assertion terminates the process. A member may
//! be faulty or compromised, however. A request must therefore be well-formed, its terms and indexes must
//! be far from overflow, its entries must decode, and it must not conflict with committed entries.

use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use trow_raft_types::codec::{self, CodecError};

use crate::proto::raft as pb;
use crate::types::{LogId, SnapshotMeta, TypeConfig, Vote};
use crate::wire::{self, WireError};

/// The upper bound for indexes and terms. Reaching it would take 100,000 years at a million per second.
const COUNT_MAX: u64 = 1 << 62;

/// The maximum plausible difference between two members' terms, given that an election takes about a second.
const TERM_JUMP_MAX: u64 = 1 << 32;

/// The reason why a peer's message is invalid. No correct member sends such a message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidMessage {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("the vote is not valid for {0}")]
    Vote(&'static str),
    #[error("the {0} is out of range")]
    OutOfRange(&'static str),
    #[error("the {0} is from a later leader than the vote")]
    LaterThanVote(&'static str),
    #[error("the entries are not consecutive")]
    NotConsecutive,
    #[error("an entry cannot be applied: {0}")]
    Entry(#[from] CodecError),
    #[error("an entry cannot be applied: {}", .0.why)]
    Unsupported(UnsupportedEntries),
    #[error("the request conflicts with committed entries")]
    ConflictsWithCommitted,
}

/// A batch with an entry that this version cannot decode, possibly written by a newer version.
#[derive(Debug)]
pub(crate) struct UnsupportedEntries {
    vote: Vote,
    /// The entry that precedes the batch.
    prev: Option<LogId>,
    /// The index of the unsupported entry.
    pub(crate) at: u64,
    pub(crate) why: CodecError,
}

impl UnsupportedEntries {
    /// Returns whether the batch is from the leader with `vote` and continues a log that is committed up to
    /// `committed` and ends at `last`. If so, the leader keeps resending it, and the log cannot advance without it.
    pub(crate) fn continues_log(&self, vote: &Vote, committed: Option<LogId>, last: Option<u64>) -> bool {
        let follows = vote.committed && self.vote == *vote;
        follows && self.is_contiguous(last) && committed.is_none_or(|id| self.at > id.index)
    }

    /// Returns whether the batch is from the leader with `vote` and leaves a gap after the log's end, `last`.
    pub(crate) fn is_after_gap(&self, vote: &Vote, last: Option<u64>) -> bool {
        vote.committed && self.vote == *vote && !self.is_contiguous(last)
    }

    fn is_contiguous(&self, last: Option<u64>) -> bool {
        self.prev.is_none_or(|prev| last.is_some_and(|last| prev.index <= last))
    }

    /// Returns the request without its entries, so that none is appended.
    pub(crate) fn without_entries(self) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: self.vote,
            prev_log_id: self.prev,
            entries: Vec::new(),
            leader_commit: None,
        }
    }
}

/// Returns the leader that wrote the entry, as a key that sorts in leader order.
fn leader_of(id: &LogId) -> (u64, u64) {
    (id.leader_id.term, id.leader_id.node_id)
}

fn vote(vote: Option<pb::Vote>, committed: bool, whose: &'static str) -> Result<Vote, InvalidMessage> {
    let vote = wire::vote_from(vote)?;
    if vote.committed != committed {
        return Err(InvalidMessage::Vote(whose));
    }
    if vote.leader_id.term >= COUNT_MAX {
        return Err(InvalidMessage::OutOfRange("term"));
    }
    Ok(vote)
}

/// Validates the vote in the response to a request with the vote `sent`. It may be a candidate's or a
/// leader's, but must not claim that this node leads a later term.
pub(crate) fn response_vote(seen: Option<pb::Vote>, sent: &Vote) -> Result<Vote, InvalidMessage> {
    let committed = seen.is_some_and(|vote| vote.committed);
    let seen = vote(seen, committed, "a member")?;
    check_term(&seen, sent.leader_id.term)?;
    let mine = seen.leader_id.node_id == sent.leader_id.node_id;
    if committed && mine && seen.leader_id.term > sent.leader_id.term {
        return Err(InvalidMessage::Vote("another member"));
    }
    Ok(seen)
}

/// Checks that the vote's term is plausible for a node in `term`. A vote in the highest possible term would
/// prevent all further elections.
pub(crate) fn check_term(vote: &Vote, term: u64) -> Result<(), InvalidMessage> {
    match vote.leader_id.term > term.saturating_add(TERM_JUMP_MAX) {
        true => Err(InvalidMessage::OutOfRange("term")),
        false => Ok(()),
    }
}

fn log_id(id: pb::LogId, vote: &Vote, what: &'static str) -> Result<LogId, InvalidMessage> {
    check_log_id(wire::log_id_from(id), vote, what)
}

/// Checks that the index is in range and that the entry is not from a later leader than `vote`.
fn check_log_id(id: LogId, vote: &Vote, what: &'static str) -> Result<LogId, InvalidMessage> {
    if id.index >= COUNT_MAX {
        return Err(InvalidMessage::OutOfRange(what));
    }
    if leader_of(&id) > (vote.leader_id.term, vote.leader_id.node_id) {
        return Err(InvalidMessage::LaterThanVote(what));
    }
    Ok(id)
}

/// Validates an AppendEntries request or heartbeat.
pub(crate) fn append(request: pb::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, InvalidMessage> {
    let vote = vote(request.vote, true, "a leader")?;
    let prev = request.prev.map(|id| log_id(id, &vote, "previous entry")).transpose()?;
    let (mut last, mut entries) = (prev, Vec::with_capacity(request.entries.len()));
    for bytes in request.entries {
        let at = last.map_or(0, |last| last.index + 1);
        let newer = |why| InvalidMessage::Unsupported(UnsupportedEntries { vote, prev, at, why });
        let entry = match wire::decode_entry(bytes) {
            Err(WireError::Newer) => return Err(newer(CodecError::Unknown { what: "a field" })),
            decoded => decoded?,
        };
        let id = check_log_id(entry.log_id, &vote, "entry")?;
        let follows = match &last {
            Some(last) => id.index == last.index + 1 && leader_of(&id) >= leader_of(last),
            None => id.index == 0,
        };
        if !follows {
            return Err(InvalidMessage::NotConsecutive);
        }
        // A committed entry that cannot be applied would stop every node permanently.
        if let Some(envelope) = &entry.payload.envelope {
            codec::decode_envelope(envelope.0.clone())
                .map_err(|error| if error.is_newer() { newer(error) } else { error.into() })?;
        }
        last = Some(id);
        entries.push(entry);
    }
    let leader_commit = request.commit.map(|id| log_id(id, &vote, "commit")).transpose()?;
    Ok(AppendEntriesRequest { vote, prev_log_id: prev, entries, leader_commit })
}

/// Strips entries that are already `committed` locally, which a leader resends if it does not know this
/// node's progress. Rejects entries that conflict with them, because Raft would truncate the log.
pub(crate) fn strip_committed(
    committed: Option<LogId>,
    mut request: AppendEntriesRequest<TypeConfig>,
) -> Result<AppendEntriesRequest<TypeConfig>, InvalidMessage> {
    let Some(committed) = committed else { return Ok(request) };
    let (known, next) = (committed.index, request.prev_log_id.map_or(0, |id| id.index + 1));
    if next > known + 1 {
        return Ok(request);
    }
    let at_known = match request.prev_log_id {
        Some(prev) if prev.index == known => Some(prev),
        _ => request.entries.iter().map(|entry| entry.log_id).find(|id| id.index == known),
    };
    if at_known.is_some_and(|id| id != committed) {
        return Err(InvalidMessage::ConflictsWithCommitted);
    }
    request.entries.retain(|entry| entry.log_id.index > known);
    request.prev_log_id = Some(committed);
    Ok(request)
}

/// Validates a vote request.
pub(crate) fn vote_request(request: pb::VoteRequest) -> Result<VoteRequest<TypeConfig>, InvalidMessage> {
    let vote = vote(request.vote, false, "a candidate")?;
    let last = request.last_log_id.map(|id| log_id(id, &vote, "last entry")).transpose()?;
    Ok(VoteRequest::new(vote, last))
}

/// Validates a leadership transfer request.
pub(crate) fn transfer(
    request: pb::TransferRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, InvalidMessage> {
    let from = vote(request.from, true, "a leader")?;
    let last = request.last_log_id.map(|id| log_id(id, &from, "last entry")).transpose()?;
    Ok(TransferLeaderRequest::new(from, request.to, last))
}

/// Validates the header of a snapshot from a leader.
pub(crate) fn snapshot(header: pb::SnapshotHeader) -> Result<(Vote, SnapshotMeta), InvalidMessage> {
    let vote = vote(header.vote, true, "a leader")?;
    let (last, meta) = requested_snapshot(header)?;
    check_log_id(last, &vote, "last entry")?;
    Ok((vote, meta))
}

/// Validates the header of a snapshot that this node requested. Returns its last log ID and its position.
pub(crate) fn requested_snapshot(
    header: pb::SnapshotHeader,
) -> Result<(LogId, SnapshotMeta), InvalidMessage> {
    let last: LogId = wire::log_id_from(header.last_log_id.ok_or(WireError::Missing("last_log_id"))?);
    if last.index >= COUNT_MAX {
        return Err(InvalidMessage::OutOfRange("last entry"));
    }
    let last_membership = wire::stored_membership_from(header.membership)?;
    if last_membership.log_id().as_ref().is_some_and(|id| id.index > last.index || id > &last) {
        return Err(InvalidMessage::LaterThanVote("membership"));
    }
    Ok((last, SnapshotMeta { last_log_id: Some(last), last_membership }))
}

/// Checks that a snapshot from a later leader than the `committed` entry also has a higher index.
pub(crate) fn check_snapshot_position(
    committed: Option<LogId>,
    last: Option<LogId>,
) -> Result<(), InvalidMessage> {
    match (committed, last) {
        (Some(committed), Some(last)) if last > committed && last.index <= committed.index => {
            Err(InvalidMessage::ConflictsWithCommitted)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
