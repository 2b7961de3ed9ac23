//! Tracks the entries that each peer has acknowledged, to detect log reversion.
//!
//! Raft assumes that a log never loses acknowledged entries. A peer that has lost some is running on an old
//! copy of its data directory and has also lost votes, so it must not be caught up silently. The exception
//! is a peer that has detected the loss itself and abstains from elections.
//!
//! A loss is reported only if the peer lacks an entry that it acknowledged under the same vote before the
//! request was sent. Delayed responses and truncation by another leader therefore do not count. A new
//! leader starts with no records, and brings the peer up to date.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use parking_lot::Mutex;
use trow_raft_types::NodeId;

use crate::types::{LogId, TypeConfig, Vote};

/// The minimum interval between two log lines about the same peer.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A peer lost entries that it had acknowledged.
#[derive(Debug, thiserror::Error)]
#[error(
    "member {peer} lost log entries that it had acknowledged: its data directory is a copy or was restored from an \
     older one; replace that node and keep its blobs, see docs/operations/add-and-remove-nodes.md"
)]
pub(super) struct LostEntries {
    peer: NodeId,
}

/// The last entry that each peer acknowledged. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct AckTracker(Arc<Mutex<BTreeMap<NodeId, Progress>>>);

struct Progress {
    /// The vote under which the peer acknowledged the entries.
    vote: Vote,
    upto: Option<LogId>,
    /// When a loss was last logged for the peer.
    logged: Option<Instant>,
}

impl AckTracker {
    /// Returns the last entry that `peer` acknowledged under `vote`. Call this before sending a request.
    pub(super) fn last_acked(&self, peer: NodeId, vote: &Vote) -> Option<LogId> {
        let peers = self.0.lock();
        peers.get(&peer).filter(|progress| progress.vote == *vote).and_then(|progress| progress.upto)
    }

    /// Records the entries acknowledged by the response to `sent`. `before` is the result of
    /// [`AckTracker::last_acked`] from before the request.
    ///
    /// # Errors
    /// Fails if the peer lacks an entry that it had acknowledged.
    pub(super) fn record_response(
        &self,
        peer: NodeId,
        sent: &AppendEntriesRequest<TypeConfig>,
        before: Option<LogId>,
        answer: &AppendResult<TypeConfig>,
    ) -> Result<(), LostEntries> {
        let stored = match answer {
            Ok(stored) => *stored,
            Err(AppendError::Conflict { .. }) => {
                let denied = before.zip(sent.prev_log_id).is_some_and(|(had, prev)| prev.index <= had.index);
                return if denied { Err(self.report_loss(peer)) } else { Ok(()) };
            }
            Err(AppendError::HigherVote(_)) => return Ok(()),
        };
        let mut peers = self.0.lock();
        match peers.get_mut(&peer) {
            Some(progress) if progress.vote == sent.vote => progress.upto = progress.upto.max(stored),
            // A request from an earlier leadership of this node can finish late.
            Some(progress) if progress.vote > sent.vote => {}
            _ => {
                peers.insert(peer, Progress { vote: sent.vote, upto: stored, logged: None });
            }
        }
        Ok(())
    }

    /// Forgets the acknowledgements of `peer`, so that the entries can be resent.
    pub(super) fn forget(&self, peer: NodeId) {
        self.0.lock().remove(&peer);
    }

    fn report_loss(&self, peer: NodeId) -> LostEntries {
        let error = LostEntries { peer };
        let mut peers = self.0.lock();
        let logged = peers.get_mut(&peer).map(|progress| &mut progress.logged);
        if let Some(logged) = logged.filter(|logged| logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL)) {
            *logged = Some(Instant::now());
            tracing::error!(%peer, "rejected: {error}");
        }
        error
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry as _;
    use openraft::vote::RaftLeaderIdExt as _;

    use super::*;
    use crate::types::{Entry, Payload};

    const PEER: NodeId = NodeId(2);

    fn id(index: u64) -> LogId {
        LogId::new(openraft::alias::LeaderIdOf::<TypeConfig>::new_committed(1, 1), index)
    }

    fn sent(
        term: u64,
        prev: u64,
        entries: std::ops::RangeInclusive<u64>,
    ) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new_committed(term, 1),
            prev_log_id: Some(id(prev)),
            leader_commit: None,
            entries: entries.map(|index| Entry::new(id(index), Payload::default())).collect(),
        }
    }

    /// Sends and hears the answer at once.
    fn exchange(
        known: &AckTracker,
        sent: &AppendEntriesRequest<TypeConfig>,
        answer: AppendResult<TypeConfig>,
    ) -> Result<(), LostEntries> {
        known.record_response(PEER, sent, known.last_acked(PEER, &sent.vote), &answer)
    }

    fn stored(index: u64) -> AppendResult<TypeConfig> {
        Ok(Some(id(index)))
    }

    /// The tracker reads the conflicting entry from the request.
    fn conflict() -> AppendResult<TypeConfig> {
        Err(AppendError::Conflict { log_id: id(0), hint: None })
    }

    #[test]
    fn who_denies_what_it_acknowledged_went_back() {
        let known = AckTracker::default();
        exchange(&known, &sent(1, 9, 10..=12), conflict()).expect("nothing was acknowledged yet");
        exchange(&known, &sent(1, 4, 5..=12), stored(8)).unwrap();
        exchange(&known, &sent(1, 9, 10..=12), conflict()).expect("9 was not acknowledged");
        exchange(&known, &sent(1, 8, 9..=12), stored(12)).unwrap();
        exchange(&known, &sent(1, 13, 14..=14), conflict()).expect("13 was not acknowledged");
        for prev in [8, 12] {
            let error =
                exchange(&known, &sent(1, prev, 13..=13), conflict()).expect_err("it was acknowledged");
            assert!(error.to_string().contains("replace that node"), "{error}");
        }
    }

    #[test]
    fn an_answer_that_was_overtaken_is_no_offence() {
        let known = AckTracker::default();
        let slow = sent(1, 9, 10..=10);
        let before = known.last_acked(PEER, &slow.vote);
        exchange(&known, &sent(1, 4, 5..=12), stored(12)).unwrap();
        known.record_response(PEER, &slow, before, &conflict()).expect("it was sent before");
    }

    #[test]
    fn a_log_that_another_leader_cut_is_no_offence() {
        let known = AckTracker::default();
        exchange(&known, &sent(1, 4, 5..=12), stored(12)).unwrap();
        exchange(&known, &sent(3, 10, 11..=11), conflict()).expect("another leader came between");
        exchange(&known, &sent(3, 5, 6..=11), stored(11)).unwrap();
        exchange(&known, &sent(3, 11, 12..=12), conflict()).expect_err("acknowledged under this vote");
    }

    #[test]
    fn a_late_response_under_an_earlier_vote_is_ignored() {
        let known = AckTracker::default();
        exchange(&known, &sent(3, 5, 6..=11), stored(11)).unwrap();
        exchange(&known, &sent(1, 4, 5..=5), stored(5)).unwrap();
        assert_eq!(known.last_acked(PEER, &sent(3, 11, 12..=12).vote), Some(id(11)));
    }
}
