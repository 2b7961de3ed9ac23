//! Proposes commands, with limits on their size and on the number in flight.
//!
//! A retry after an unknown outcome reuses the sequence number, so the command is applied only once, even
//! if the leader changes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use trow_raft_types::command::{ACCESS_LEVEL, CREDENTIALS_LEVEL};
use trow_raft_types::limits::{ENTRY_MAX, PROPOSALS_IN_FLIGHT};
use trow_raft_types::{
    Applied, ClientRequest, Command, Origin, Planted, TagPatterns, TokenSeed, Variant, codec,
};

use super::leader_client::{LeaderClient, Purpose};
use super::leader_role::ProposalResult;
use super::metrics::Meter;
use super::quorum::QuorumWatch;
use super::sequence::SequenceAllocator;
use super::{ProposeError, level};
use crate::state_machine::Machine;

/// How long a proposal waits for a leader or for capacity.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a proposal that may have been appended is retried before its outcome is reported as unknown.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for a committed command to be applied locally.
const LOCAL_APPLY_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Proposer {
    sequence: Arc<SequenceAllocator>,
    leader: Arc<LeaderClient>,
    quorum: Arc<QuorumWatch>,
    machine: Machine,
    planted: Planted,
    meter: Meter,
    /// Limits the total size in bytes of in-flight proposals.
    byte_budget: Semaphore,
}

impl Proposer {
    pub(super) fn new(
        numbers: Arc<SequenceAllocator>,
        leader: Arc<LeaderClient>,
        quorum: Arc<QuorumWatch>,
        machine: Machine,
        planted: Planted,
        meter: Meter,
    ) -> Proposer {
        let room = Semaphore::new(PROPOSALS_IN_FLIGHT);
        Proposer { sequence: numbers, leader, quorum, machine, planted, meter, byte_budget: room }
    }

    /// See [`Metadata::propose`](super::Metadata::propose).
    pub(super) fn propose<'a>(
        &'a self,
        actor: &'a str,
        command: Command,
        fixed_tags: TagPatterns,
        purpose: Purpose,
    ) -> BoxFuture<'a, Result<Applied, ProposeError>> {
        // Box the large future, which would otherwise be embedded in every request's future.
        Box::pin(async move {
            let began = Instant::now();
            let result = self.try_propose(actor, command, fixed_tags, purpose).await;
            self.meter.record_proposal(&result, began.elapsed());
            result
        })
    }

    async fn try_propose(
        &self,
        actor: &str,
        command: Command,
        fixed_tags: TagPatterns,
        purpose: Purpose,
    ) -> Result<Applied, ProposeError> {
        let active = self.machine.view().level().unwrap_or_default();
        let command = command.for_level(active);
        level::check(&self.machine, self.planted, command.level())?;
        let mut request = ClientRequest { immutable_tags: fixed_tags, ..ClientRequest::default() };
        if !request.immutable_tags.0.is_empty() {
            level::check(&self.machine, self.planted, ACCESS_LEVEL)?;
        }
        // Versions below this feature level reject entries that have an origin.
        request.origin = Origin::current().filter(|_| active >= ACCESS_LEVEL).unwrap_or_default();
        if active < CREDENTIALS_LEVEL {
            request.origin.token.clear();
        }
        request.token_seed = command.replaces_token_seed(active).then(|| TokenSeed(rand::random()));
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let number = tokio::time::timeout_at(deadline, self.sequence.next());
        let number = number.await.map_err(|_| ProposeError::Busy)?;
        let envelope = codec::encode_envelope(&number.envelope(actor, command, request));
        if envelope.len() > ENTRY_MAX && !self.planted.is(Variant::C7Unbounded) {
            return Err(ProposeError::TooLarge(envelope.len()));
        }
        let bytes = envelope.len().min(PROPOSALS_IN_FLIGHT) as u32;
        let room = tokio::time::timeout_at(deadline, self.byte_budget.acquire_many(bytes)).await;
        let _room = room.map_err(|_| ProposeError::Busy)?.map_err(|_| ProposeError::NoLeader)?;

        let applied = self.deliver(envelope, purpose).await?;
        self.machine.applied_within(applied.index, LOCAL_APPLY_TIMEOUT).await;
        Ok(applied)
    }

    /// Submits the envelope to the current leader, retrying until it gets an outcome or times out.
    async fn deliver(&self, envelope: Bytes, purpose: Purpose) -> Result<Applied, ProposeError> {
        let start = Instant::now();
        // Set once an attempt may have been appended to a log.
        let mut unknown: Option<String> = None;
        let mut busy = false;
        loop {
            let limit =
                if unknown.is_some() && self.quorum.now().quorum { RETRY_TIMEOUT } else { WAIT_TIMEOUT };
            if start.elapsed() >= limit {
                return Err(match unknown {
                    Some(why) => ProposeError::Unknown(why),
                    None if busy => ProposeError::Busy,
                    None => ProposeError::NoLeader,
                });
            }
            match self.leader.propose(envelope.clone(), purpose, self.deadline(start)).await {
                ProposalResult::Applied(bytes) => {
                    return codec::decode_applied(bytes)
                        .map_err(|error| ProposeError::Unknown(error.to_string()));
                }
                ProposalResult::Rejected(why) => return Err(ProposeError::Rejected(why)),
                ProposalResult::Unknown(why) => unknown = Some(why),
                ProposalResult::Busy => busy = true,
                ProposalResult::Forward => {}
            }
            tokio::time::sleep(Duration::from_millis(40)).await;
        }
    }

    /// Completes when a proposal that began at `start` times out: after [`RETRY_TIMEOUT`], or after
    /// [`WAIT_TIMEOUT`] if there is no quorum.
    async fn deadline(&self, start: Instant) {
        let no_quorum = async {
            tokio::time::sleep_until(start + WAIT_TIMEOUT).await;
            let mut leadership = self.quorum.watch();
            if leadership.wait_for(|leadership| !leadership.quorum).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = no_quorum => {}
            () = tokio::time::sleep_until(start + RETRY_TIMEOUT) => {}
        }
    }
}
