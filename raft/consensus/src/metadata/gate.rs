//! Which requests of other members this node listens to, and what it logs and answers otherwise.
//!
//! A sender must be proven by its TLS certificate, speak for itself, not share this node's identity (a copied
//! data directory) and not have been removed, of which it is told. Votes, entries and snapshots are taken
//! even from nodes that are not known as members, because a node that was away may have missed who became
//! one.

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use tonic::{Request, Status};
use trow_raft_types::command::{ACCESS_LEVEL, max_level};
use trow_raft_types::limits::{ACTOR_MAX, ENTRY_MAX};
use trow_raft_types::{ClientRequest, Command, Digest, Envelope, NodeId, Planted, codec};

use super::complaints::{About, Complaints};
use super::raft_status::{Place, RaftStatus};
use super::tasks::Tasks;
use super::{PeerId, level};
use crate::incoming::{self, Forged, Newer};
use crate::machine::Machine;
use crate::too_old::too_old_for;
use crate::types::{TypeConfig, Vote};

/// Checks senders and their requests.
pub(super) struct Gate {
    pub(super) me: NodeId,
    pub(super) tasks: Tasks,
    pub(super) status: RaftStatus,
    pub(super) machine: Machine,
    pub(super) planted: Planted,
    pub(super) complaints: Complaints,
}

impl Gate {
    /// Who sent the request.
    pub(super) fn sender<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        if self.tasks.are_stopped() {
            return Err(Status::unavailable("shutting down"));
        }
        let PeerId(peer) = *request
            .extensions()
            .get::<PeerId>()
            .ok_or_else(|| Status::unauthenticated("the connection is not authenticated"))?;
        // Otherwise consensus would hear of a second leader under its own vote.
        if peer == self.me {
            if let Some(left_out) = self.complaints.due(peer, About::Identity) {
                tracing::error!(%peer, left_out, "rejected peer with this node's own identity, one data directory is a copy");
            }
            return Err(Status::permission_denied("the sender has the identity of this node"));
        }
        let removed = self.machine.view().removed(peer);
        if removed.map_err(|error| Status::internal(error.to_string()))? {
            if let Some(left_out) = self.complaints.due(peer, About::Removed) {
                tracing::info!(%peer, left_out, "rejected request from a removed node");
            }
            return Err(Status::permission_denied("the node was removed from the cluster"));
        }
        Ok(peer)
    }

    /// Who sent the request, which only members may send.
    pub(super) fn member<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        let peer = self.sender(request)?;
        if !self.status.is_member(peer) {
            if let Some(left_out) = self.complaints.due(peer, About::Stranger) {
                tracing::warn!(%peer, left_out, "rejected request from a non-member");
            }
            return Err(Status::permission_denied("not a member"));
        }
        Ok(peer)
    }

    /// Checks that a candidate or leader uses its own name, and a term that elections can have reached.
    pub(super) fn vote(&self, peer: NodeId, vote: &Vote) -> Result<(), Status> {
        if vote.leader_id.node_id != peer.0 {
            if let Some(left_out) = self.complaints.due(peer, About::Name) {
                tracing::warn!(%peer, left_out, "rejected request sent on behalf of another node");
            }
            return Err(Status::permission_denied("the vote is not the sender's own"));
        }
        incoming::reachable(vote, self.status.term()).map_err(|error| self.forged(peer, &error))
    }

    /// Checks a proposal that is to become an entry. The inner error is the reason for which the leader
    /// refuses it, the outer one that no working member sends such a proposal.
    pub(super) fn proposal(&self, peer: NodeId, bytes: &Bytes) -> Result<Result<(), String>, Status> {
        let envelope = codec::decode_envelope(bytes.clone());
        let envelope = envelope.map_err(|error| Status::invalid_argument(error.to_string()))?;
        // Retries are recognised by the proposer and its numbers.
        if envelope.node != peer {
            if let Some(left_out) = self.complaints.due(peer, About::Name) {
                tracing::warn!(%peer, left_out, claimed = %envelope.node, "rejected proposal sent on behalf of another node");
            }
            return Err(Status::permission_denied("the proposal is not the sender's own"));
        }
        well_formed(bytes.len(), &envelope).map_err(Status::invalid_argument)?;
        let level = envelope.level.max(envelope.command.level());
        let allowed = level::check(&self.machine, self.planted, level).map_err(|error| error.to_string());
        Ok(allowed.and_then(|()| may_come_from_others(&envelope.command)))
    }

    /// The answer to a request that no working member sends.
    pub(super) fn forged(&self, peer: NodeId, error: &Forged) -> Status {
        if let Some(left_out) = self.complaints.due(peer, About::Forged) {
            tracing::error!(%peer, left_out, cause = %error, "rejected invalid peer request");
        }
        Status::invalid_argument(error.to_string())
    }

    /// What to do with entries that this version does not know.
    ///
    /// If the leader sends them as the next ones of this node's log, the cluster has moved on to a newer
    /// version. The process ends then, as it would be sent the same entries for ever. If entries before them
    /// are missing here too, consensus gets a request without the entries: its answer tells the leader what
    /// is missing, which then sends that first. In all other cases they are refused.
    pub(super) fn newer(
        &self,
        peer: NodeId,
        newer: Newer,
    ) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
        match self.status.place_of(peer, &newer) {
            Some(Place::Next) if self.status.is_member(peer) => too_old_for(peer, newer.at, &newer.why),
            Some(Place::AfterGap) => Ok(newer.without_entries()),
            Some(Place::Next) | None => Err(self.forged(peer, &Forged::Newer(newer))),
        }
    }

    /// Ends the process if it is the leader that this node follows which sends a state that this version
    /// cannot read: it would be sent the same for ever.
    pub(super) fn end_if_left_behind(
        &self,
        peer: NodeId,
        vote: Vote,
        last: u64,
        error: &dyn std::error::Error,
    ) {
        if self.status.followed() == Some((peer, vote)) && self.status.is_member(peer) {
            too_old_for(peer, last, error);
        }
    }
}

/// Refuses what could not be sent on to the other members, or whose rows none would take from a snapshot.
fn well_formed(len: usize, envelope: &Envelope) -> Result<(), &'static str> {
    if len > ENTRY_MAX {
        return Err("the proposal exceeds the maximum entry size");
    }
    if envelope.actor.len() > ACTOR_MAX {
        return Err("the proposal's actor name is too long");
    }
    if envelope.request != ClientRequest::default() && envelope.level < ACCESS_LEVEL {
        return Err("the proposal uses features above its declared feature level");
    }
    match &envelope.command {
        Command::PutManifest { manifest, .. } | Command::PutCached { manifest, .. }
            if Digest::of(manifest.digest.algorithm(), &manifest.bytes) != manifest.digest =>
        {
            Err("the manifest does not match its digest")
        }
        _ => Ok(()),
    }
}

/// Only the leader raises the feature level, because it knows what it supports itself. A level that no
/// program supports would end every node for good.
fn may_come_from_others(command: &Command) -> Result<(), String> {
    match command {
        Command::SetLevel { .. } => Err("only the leader can raise the feature level".to_owned()),
        Command::Bootstrap { level, .. } if *level > max_level() => {
            Err(format!("this version supports feature level {} at most", max_level()))
        }
        _ => Ok(()),
    }
}
