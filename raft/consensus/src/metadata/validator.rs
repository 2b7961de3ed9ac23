//! Authorizes and validates peer requests, and logs rejections.
//!
//! A sender must be authenticated by its TLS certificate and act on its own behalf. It must not have this
//! node's identity, which indicates a copied data directory. A removed node is rejected and told why.
//! Votes, entries and snapshots are accepted even from unknown nodes, because this node may have missed a
//! membership change.

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use tonic::{Request, Status};
use trow_raft_types::command::max_level;
use trow_raft_types::limits::{ACTOR_MAX, ENTRY_MAX};
use trow_raft_types::{Command, Digest, Envelope, NodeId, Planted, codec};

use super::log_limiter::{LogLimiter, LogTopic};
use super::raft_status::{EntryPosition, RaftStatus};
use super::tasks::Tasks;
use super::{PeerId, level};
use crate::state_machine::Machine;
use crate::types::{TypeConfig, Vote};
use crate::validation::{self, InvalidMessage, UnsupportedEntries};
use crate::version_check::exit_outdated_for_leader;

/// The validator for peer requests and their senders.
pub(super) struct RequestValidator {
    pub(super) me: NodeId,
    pub(super) tasks: Tasks,
    pub(super) status: RaftStatus,
    pub(super) machine: Machine,
    pub(super) planted: Planted,
    pub(super) log_limiter: LogLimiter,
}

impl RequestValidator {
    /// Authorizes the sender of `request` and returns its ID.
    pub(super) fn authorize_peer<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        if self.tasks.are_stopped() {
            return Err(Status::unavailable("shutting down"));
        }
        let PeerId(peer) = *request
            .extensions()
            .get::<PeerId>()
            .ok_or_else(|| Status::unauthenticated("the connection is not authenticated"))?;
        // Otherwise, Raft would see a second leader with its own vote.
        if peer == self.me {
            if let Some(left_out) = self.log_limiter.allow(peer, LogTopic::DuplicateIdentity) {
                tracing::error!(%peer, left_out, "rejected peer with this node's own identity, one data directory is a copy");
            }
            return Err(Status::permission_denied("the sender has the identity of this node"));
        }
        let removed = self.machine.view().removed(peer);
        if removed.map_err(|error| Status::internal(error.to_string()))? {
            if let Some(left_out) = self.log_limiter.allow(peer, LogTopic::Removed) {
                tracing::info!(%peer, left_out, "rejected request from a removed node");
            }
            return Err(Status::permission_denied("the node was removed from the cluster"));
        }
        Ok(peer)
    }

    /// Like [`Self::authorize_peer`], but also requires the sender to be a member.
    pub(super) fn authorize_member<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        let peer = self.authorize_peer(request)?;
        if !self.status.is_member(peer) {
            if let Some(left_out) = self.log_limiter.allow(peer, LogTopic::NonMember) {
                tracing::warn!(%peer, left_out, "rejected request from a non-member");
            }
            return Err(Status::permission_denied("not a member"));
        }
        Ok(peer)
    }

    /// Checks that the vote is the sender's own and that its term is plausible.
    pub(super) fn check_vote(&self, peer: NodeId, vote: &Vote) -> Result<(), Status> {
        if vote.leader_id.node_id != peer.0 {
            if let Some(left_out) = self.log_limiter.allow(peer, LogTopic::Impersonation) {
                tracing::warn!(%peer, left_out, "rejected request sent on behalf of another node");
            }
            return Err(Status::permission_denied("the vote is not the sender's own"));
        }
        validation::check_term(vote, self.status.term()).map_err(|error| self.reject_invalid(peer, &error))
    }

    /// Validates a forwarded proposal. The inner error is the leader's reason for rejecting it. The outer error
    /// means that no correct member would send it.
    pub(super) fn check_proposal(&self, peer: NodeId, bytes: &Bytes) -> Result<Result<(), String>, Status> {
        let envelope = codec::decode_envelope(bytes.clone());
        let envelope = envelope.map_err(|error| Status::invalid_argument(error.to_string()))?;
        // Retries are deduplicated by proposer and sequence number.
        if envelope.node != peer {
            if let Some(left_out) = self.log_limiter.allow(peer, LogTopic::Impersonation) {
                tracing::warn!(%peer, left_out, claimed = %envelope.node, "rejected proposal sent on behalf of another node");
            }
            return Err(Status::permission_denied("the proposal is not the sender's own"));
        }
        check_well_formed(bytes.len(), &envelope).map_err(Status::invalid_argument)?;
        let level = envelope.level.max(envelope.command.level());
        let allowed = level::check(&self.machine, self.planted, level).map_err(|error| error.to_string());
        Ok(allowed.and_then(|()| check_forwardable(&envelope.command)))
    }

    /// Logs a request that no correct member would send, and returns the error response.
    pub(super) fn reject_invalid(&self, peer: NodeId, error: &InvalidMessage) -> Status {
        if let Some(left_out) = self.log_limiter.allow(peer, LogTopic::InvalidRequest) {
            tracing::error!(%peer, left_out, cause = %error, "rejected invalid peer request");
        }
        Status::invalid_argument(error.to_string())
    }

    /// Handles entries that this version cannot decode.
    ///
    /// If they come from the leader and directly continue this node's log, the cluster has been upgraded. The
    /// process then exits, because the leader would resend them forever. If earlier entries are missing too,
    /// the request is passed to Raft without its entries, so that the leader sends the missing ones first.
    /// Otherwise, the request is rejected.
    pub(super) fn handle_unsupported_entries(
        &self,
        peer: NodeId,
        newer: UnsupportedEntries,
    ) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
        match self.status.position_of(peer, &newer) {
            Some(EntryPosition::Next) if self.status.is_member(peer) => {
                exit_outdated_for_leader(peer, newer.at, &newer.why)
            }
            Some(EntryPosition::AfterGap) => Ok(newer.without_entries()),
            Some(EntryPosition::Next) | None => {
                Err(self.reject_invalid(peer, &InvalidMessage::Unsupported(newer)))
            }
        }
    }

    /// Exits the process if a snapshot that this version cannot read comes from the current leader, which would
    /// resend it forever.
    pub(super) fn exit_if_from_leader(
        &self,
        peer: NodeId,
        vote: Vote,
        last: u64,
        error: &dyn std::error::Error,
    ) {
        if self.status.leader_and_vote() == Some((peer, vote)) && self.status.is_member(peer) {
            exit_outdated_for_leader(peer, last, error);
        }
    }
}

/// Rejects a proposal that could not be replicated, or whose rows would fail validation in a snapshot.
fn check_well_formed(len: usize, envelope: &Envelope) -> Result<(), &'static str> {
    if len > ENTRY_MAX {
        return Err("the proposal exceeds the maximum entry size");
    }
    if envelope.actor.len() > ACTOR_MAX {
        return Err("the proposal's actor name is too long");
    }
    if envelope.level < envelope.request.level() {
        return Err("the proposal uses features above its declared feature level");
    }
    match envelope.command.manifest() {
        Some(manifest) if Digest::of(manifest.digest.algorithm(), &manifest.bytes) != manifest.digest => {
            Err("the manifest does not match its digest")
        }
        _ => Ok(()),
    }
}

/// Rejects commands that peers may not propose. Only the leader raises the feature level, because it knows
/// which levels it supports. A level that no version supports would stop every node permanently.
fn check_forwardable(command: &Command) -> Result<(), String> {
    match command {
        Command::SetLevel { .. } => Err("only the leader can raise the feature level".to_owned()),
        Command::Bootstrap { level, .. } if *level > max_level() => {
            Err(format!("this version supports feature level {} at most", max_level()))
        }
        _ => Ok(()),
    }
}
