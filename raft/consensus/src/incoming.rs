//! Validates requests of other members before consensus sees them, and turns them into openraft's types.
//!
//! openraft asserts what its own protocol guarantees, and a failed assertion ends the process. But a member
//! may be broken, or its key stolen. So a request must have the form that the protocol gives it, its numbers
//! must leave room to go on counting, its entries must decode, and it must not change what is committed here.

use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use trow_raft_types::codec::{self, CodecError};

use super::types::{LogId, SnapshotMeta, TypeConfig, Vote};
use super::wire::{self, WireError};
use crate::proto::raft as pb;

/// No index and no term reaches this: it would take a hundred thousand years at a million per second.
const COUNT_MAX: u64 = 1 << 62;

/// No member's term is ahead of another's by this much, because an election takes about a second.
const JUMP_MAX: u64 = 1 << 32;

/// Why no working member sends such a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Forged {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("the vote is not valid for {0}")]
    Vote(&'static str),
    #[error("the {0} is out of range")]
    Beyond(&'static str),
    #[error("the {0} is from a later leader than the vote")]
    Later(&'static str),
    #[error("the entries are not consecutive")]
    Order,
    #[error("an entry cannot be applied: {0}")]
    Entry(#[from] CodecError),
    #[error("an entry cannot be applied: {}", .0.why)]
    Newer(Newer),
    #[error("the request conflicts with committed entries")]
    Committed,
}

/// Entries of which one has content that this version does not know. A newer one may have written it.
#[derive(Debug)]
pub(crate) struct Newer {
    vote: Vote,
    /// The entry before the first of them.
    prev: Option<LogId>,
    /// The index of the entry that this version does not know.
    pub(crate) at: u64,
    pub(crate) why: CodecError,
}

impl Newer {
    /// Whether the leader of `vote` sends them as the next ones of a log that is committed up to `committed`
    /// and ends with `last`. The leader will go on sending them, and the log cannot continue without them.
    pub(crate) fn continues(&self, vote: &Vote, committed: Option<LogId>, last: Option<u64>) -> bool {
        let follows = vote.committed && self.vote == *vote;
        follows && self.is_attached(last) && committed.is_none_or(|id| self.at > id.index)
    }

    /// Whether the leader of `vote` sends them, and the log that ends with `last` lacks entries before them.
    pub(crate) fn is_later(&self, vote: &Vote, last: Option<u64>) -> bool {
        vote.committed && self.vote == *vote && !self.is_attached(last)
    }

    fn is_attached(&self, last: Option<u64>) -> bool {
        self.prev.is_none_or(|prev| last.is_some_and(|last| prev.index <= last))
    }

    /// The request without the entries, so that none of them gets into the log.
    pub(crate) fn without_entries(self) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: self.vote,
            prev_log_id: self.prev,
            entries: Vec::new(),
            leader_commit: None,
        }
    }
}

/// The leader that wrote the entry, in the order in which leaders follow one another.
fn leader_of(id: &LogId) -> (u64, u64) {
    (id.leader_id.term, id.leader_id.node_id)
}

fn vote(vote: Option<pb::Vote>, committed: bool, whose: &'static str) -> Result<Vote, Forged> {
    let vote = wire::vote_from(vote)?;
    if vote.committed != committed {
        return Err(Forged::Vote(whose));
    }
    if vote.leader_id.term >= COUNT_MAX {
        return Err(Forged::Beyond("term"));
    }
    Ok(vote)
}

/// The vote in the reply to a request with the vote `sent`. It may be a candidate's or a leader's, but it
/// cannot say that this node leads a later term.
pub(crate) fn seen_vote(seen: Option<pb::Vote>, sent: &Vote) -> Result<Vote, Forged> {
    let committed = seen.is_some_and(|vote| vote.committed);
    let seen = vote(seen, committed, "a member")?;
    reachable(&seen, sent.leader_id.term)?;
    let mine = seen.leader_id.node_id == sent.leader_id.node_id;
    if committed && mine && seen.leader_id.term > sent.leader_id.term {
        return Err(Forged::Vote("another member"));
    }
    Ok(seen)
}

/// Checks that elections can have reached the vote's term, seen from a node in `term`. After a vote in the
/// highest possible term no election would be possible any more.
pub(crate) fn reachable(vote: &Vote, term: u64) -> Result<(), Forged> {
    match vote.leader_id.term > term.saturating_add(JUMP_MAX) {
        true => Err(Forged::Beyond("term")),
        false => Ok(()),
    }
}

fn log_id(id: pb::LogId, vote: &Vote, what: &'static str) -> Result<LogId, Forged> {
    check_log_id(wire::log_id_from(id), vote, what)
}

/// Checks the index, and that the entry is not of a later leader than the vote.
fn check_log_id(id: LogId, vote: &Vote, what: &'static str) -> Result<LogId, Forged> {
    if id.index >= COUNT_MAX {
        return Err(Forged::Beyond(what));
    }
    if leader_of(&id) > (vote.leader_id.term, vote.leader_id.node_id) {
        return Err(Forged::Later(what));
    }
    Ok(id)
}

/// Entries of a leader, or its heartbeat.
pub(crate) fn append(request: pb::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, Forged> {
    let vote = vote(request.vote, true, "a leader")?;
    let prev = request.prev.map(|id| log_id(id, &vote, "previous entry")).transpose()?;
    let (mut last, mut entries) = (prev, Vec::with_capacity(request.entries.len()));
    for bytes in request.entries {
        let at = last.map_or(0, |last| last.index + 1);
        let newer = |why| Forged::Newer(Newer { vote, prev, at, why });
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
            return Err(Forged::Order);
        }
        // Once committed, an entry that cannot be applied would end every node for good.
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

/// Leaves out entries that are `committed` here already, which a leader sends again when it does not know how
/// far this node is. Refuses entries that contradict those: consensus would cut back the log for them.
pub(crate) fn beyond(
    committed: Option<LogId>,
    mut request: AppendEntriesRequest<TypeConfig>,
) -> Result<AppendEntriesRequest<TypeConfig>, Forged> {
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
        return Err(Forged::Committed);
    }
    request.entries.retain(|entry| entry.log_id.index > known);
    request.prev_log_id = Some(committed);
    Ok(request)
}

/// A candidate's request for votes.
pub(crate) fn candidacy(request: pb::VoteRequest) -> Result<VoteRequest<TypeConfig>, Forged> {
    let vote = vote(request.vote, false, "a candidate")?;
    let last = request.last_log_id.map(|id| log_id(id, &vote, "last entry")).transpose()?;
    let mut rpc = VoteRequest::new(vote, last);
    rpc.leadership_transfer = request.transfer;
    Ok(rpc)
}

/// A leader that hands over.
pub(crate) fn transfer(request: pb::TransferRequest) -> Result<TransferLeaderRequest<TypeConfig>, Forged> {
    let from = vote(request.from, true, "a leader")?;
    let last = request.last_log_id.map(|id| log_id(id, &from, "last entry")).transpose()?;
    Ok(TransferLeaderRequest::new(from, request.to, last))
}

/// The header of a snapshot from a leader.
pub(crate) fn snapshot(header: pb::SnapshotHeader) -> Result<(Vote, SnapshotMeta), Forged> {
    let vote = vote(header.vote, true, "a leader")?;
    let (last, meta) = state(header)?;
    check_log_id(last, &vote, "last entry")?;
    Ok((vote, meta))
}

/// The header of a state that this node asked for: its last entry, and where it stands.
pub(crate) fn state(header: pb::SnapshotHeader) -> Result<(LogId, SnapshotMeta), Forged> {
    let last: LogId = wire::log_id_from(header.last_log_id.ok_or(WireError::Missing("last_log_id"))?);
    if last.index >= COUNT_MAX {
        return Err(Forged::Beyond("last entry"));
    }
    let last_membership = wire::stored_membership_from(header.membership)?;
    if last_membership.log_id().as_ref().is_some_and(|id| id.index > last.index || id > &last) {
        return Err(Forged::Later("membership"));
    }
    Ok((last, SnapshotMeta { last_log_id: Some(last), last_membership }))
}

/// Checks that a snapshot by a later leader than that of what is `committed` here also has a later index.
pub(crate) fn snapshot_beyond(committed: Option<LogId>, last: Option<LogId>) -> Result<(), Forged> {
    match (committed, last) {
        (Some(committed), Some(last)) if last > committed && last.index <= committed.index => {
            Err(Forged::Committed)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
