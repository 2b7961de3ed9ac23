//! Forwards a client's request to the upload's coordinator, from whichever node the client contacts.
//!
//! A body is streamed as it arrives and sent only once. If the coordinator fails meanwhile, the replica that
//! takes over reports the upload's length. If it lacks part of the body, the client is told to retry, and never
//! that its content was wrong.

mod coordinator_client;
mod counted;
mod find;

use tracing::debug;
use trow_api_oci::{ByteStream, UploadError};
use trow_raft_types::{Algorithm, Digest, RepoName};

use super::body::drain;
use super::ticket::Ticket;
use crate::ClusterState;
use crate::candidates::{self, Members};
use crate::fault::{peer_fault, upload_error};
use crate::peers::PeerError;
use crate::peers::wire::{Fault, StoredBlob, UploadStatus};
use crate::store::Store;
use crate::store::space::AMPLE;
pub use coordinator_client::CoordinatorClient;
use coordinator_client::UploadLocation;
use counted::{BodyCount, counted};
use find::{find, find_successor};

/// Forwards client requests to upload coordinators.
pub struct Forwarder {
    state: ClusterState,
    store: Store,
    coordinators: CoordinatorClient,
}

impl Forwarder {
    /// Creates a forwarder that reaches coordinators through `homes`.
    pub fn new(cluster_state: ClusterState, store: Store, homes: CoordinatorClient) -> Forwarder {
        Forwarder { state: cluster_state, store, coordinators: homes }
    }

    /// Starts an upload. This node coordinates it, unless it is joining or leaving and its replica would not count.
    /// If this node is shutting down or its disk is slow or nearly full, another node is preferred.
    pub async fn begin(&self, repo: &RepoName, hint: Option<Algorithm>) -> Result<UploadStatus, Fault> {
        let view = self.state.view().map_err(Fault::unavailable)?;
        let members = Members::from_view(&view).map_err(Fault::unavailable)?;
        drop(view);
        let me = self.coordinators.me;
        let counts = members.counted.contains(&me);
        let disks = self.coordinators.peers.disks();
        let is_available = counts && !self.coordinators.failover.is_shutting_down();
        let capacity = self.store.space().upload_capacity();
        if is_available && capacity == AMPLE {
            tokio::select! {
                biased;
                () = disks.until_slow(me) => {}
                begun = self.coordinators.begin(me, repo, hint) => return begun.map_err(peer_fault),
            }
        }
        let (silence, is_slow) =
            (|node| self.coordinators.peers.since_contact(node), |node| disks.is_behind(node));
        let mut last = Fault::unavailable(
            "this node is joining or draining, and cannot reach a node that accepts uploads",
        );
        let mut homes = candidates::write_order(&[me], &[], &members, &silence, &is_slow, rand::random());
        // The coordinator's zone does not matter, because it picks a replica in a second zone.
        candidates::move_slow_last(&mut homes, &silence, &is_slow);
        let own = (is_available && capacity != AMPLE).then_some(capacity);
        let of_peer = |node| self.coordinators.peers.upload_capacity(node);
        candidates::prefer_free_space(&mut homes, own, &silence, &of_peer);
        for home in homes {
            match self.coordinators.begin(home, repo, hint).await {
                Ok(claimed) => return Ok(claimed),
                Err(error) => {
                    debug!(%home, %error, "failed to start upload on peer");
                    last = peer_fault(error);
                }
            }
        }
        if counts { self.coordinators.begin(me, repo, hint).await.map_err(peer_fault) } else { Err(last) }
    }

    /// Appends a chunk. Without `at`, it starts at the length last reported to the client.
    pub async fn append(
        &self,
        repo: &RepoName,
        ticket: &Ticket,
        at: Option<u64>,
        body: ByteStream,
    ) -> Result<UploadStatus, UploadError> {
        let place = find(&self.coordinators, repo, ticket, false).await.map_err(upload_error)?;
        if place.status.closed {
            return Err(UploadError::Unknown);
        }
        let begin = at.unwrap_or(ticket.length);
        if begin != place.status.length {
            return Err(self.out_of_order(repo, &place).await);
        }
        let (body, count) = counted(body);
        let error = match self.coordinators.append(repo, &place, begin, body).await {
            Ok(claimed) => return Ok(claimed),
            Err(PeerError::Fault(Fault::OutOfOrder { .. })) => {
                return Err(self.out_of_order(repo, &place).await);
            }
            Err(error) => error,
        };
        let place = self.fail_over(repo, &place, begin, &count, error, false).await?;
        // The new coordinator's data counts only once its replicas have it too.
        self.coordinators.progress(repo, &place).await.map_err(|error| upload_error(peer_fault(error)))
    }

    /// Appends the rest, and has the coordinator and its replicas persist the blob. The caller commits it.
    pub async fn finish(
        &self,
        repo: &RepoName,
        ticket: &Ticket,
        digest: &Digest,
        at: Option<u64>,
        body: ByteStream,
    ) -> Result<StoredBlob, UploadError> {
        let place = match find(&self.coordinators, repo, ticket, true).await {
            Ok(place) => place,
            Err(fault) => {
                // The body may be the whole blob, and many clients read no response until they have sent it.
                drain(body).await;
                return Err(upload_error(fault));
            }
        };
        let begin = at.unwrap_or(ticket.length);
        // The body may start before the coordinator's end only at the offset last reported to the client. That
        // is a retry.
        let in_order = begin == place.status.length || begin == ticket.length;
        if !place.status.closed && (!in_order || begin > place.status.length) {
            return Err(self.out_of_order(repo, &place).await);
        }
        let (body, count) = counted(body);
        let error = match self.coordinators.finish(repo, &place, digest, begin, body).await {
            Ok(finished) => return Ok(finished),
            Err(PeerError::Fault(Fault::OutOfOrder { .. })) => {
                return Err(self.out_of_order(repo, &place).await);
            }
            Err(error) => error,
        };
        let place = self.fail_over(repo, &place, begin, &count, error, true).await?;
        let (end, nothing) = (place.status.length, Box::pin(futures::stream::empty()));
        let again = self.coordinators.finish(repo, &place, digest, end, nothing).await;
        again.map_err(|error| upload_error(peer_fault(error)))
    }

    /// Returns the progress of the coordinator and its replicas.
    pub async fn progress(&self, repo: &RepoName, ticket: &Ticket) -> Result<UploadStatus, Fault> {
        let place = self.find_open(repo, ticket).await?;
        self.coordinators.progress(repo, &place).await.map_err(peer_fault)
    }

    /// Cancels the upload.
    pub async fn cancel(&self, repo: &RepoName, ticket: &Ticket) -> Result<(), Fault> {
        let place = self.find_open(repo, ticket).await?;
        self.coordinators.cancel(repo, &place).await.map_err(peer_fault)
    }

    async fn find_open(&self, repo: &RepoName, ticket: &Ticket) -> Result<UploadLocation, Fault> {
        let place = find(&self.coordinators, repo, ticket, false).await?;
        if place.status.closed { Err(Fault::Unknown) } else { Ok(place) }
    }

    /// Builds the error that tells the client where to resume. The client may discard everything before that
    /// offset, so it covers only data that the coordinator and all its replicas have.
    async fn out_of_order(&self, repo: &RepoName, place: &UploadLocation) -> UploadError {
        let progress = self.coordinators.progress(repo, place).await;
        let progress = progress.map_err(|error| upload_error(peer_fault(error)));
        match progress.and_then(|claimed| self.coordinators.issuer.token(repo, &claimed)) {
            Ok((token, have)) => UploadError::OutOfOrder { have, token: Some(token) },
            Err(error) => error,
        }
    }

    /// Handles a request that the coordinator failed with `error`. Returns the new coordinator if the whole body
    /// had been sent and the new coordinator has all of it.
    async fn fail_over(
        &self,
        repo: &RepoName,
        place: &UploadLocation,
        begin: u64,
        count: &BodyCount,
        error: PeerError,
        closing: bool,
    ) -> Result<UploadLocation, UploadError> {
        let ticket = self.coordinators.issuer.read_status(repo, &place.status).map_err(upload_error)?;
        if let Some(broke) = count.take_error() {
            return Err(UploadError::ClientGone(broke));
        }
        let has_failed = match &error {
            PeerError::Unreachable { .. } => true,
            // The coordinator had been replaced without knowing it.
            PeerError::Fault(Fault::Stale { .. }) => closing,
            PeerError::Fault(_) => false,
        };
        if !has_failed {
            return Err(upload_error(peer_fault(error)));
        }
        if !count.is_complete() {
            return Err(UploadError::Unavailable(error.to_string()));
        }
        let end = begin + count.bytes();
        let fault = peer_fault(error);
        let place = find_successor(&self.coordinators, repo, &ticket, closing, fault).await;
        let place = place.map_err(upload_error)?;
        if place.status.length >= end || (closing && place.status.closed) {
            return Ok(place);
        }
        let have = place.status.length;
        Err(UploadError::Unavailable(format!(
            "the upload coordinator failed, and its successor has {have} of {end} bytes: try again"
        )))
    }
}
