//! Requests to an upload's coordinator, which may be this node or a peer.

use std::sync::Arc;

use axum::body::Body;
use http::Method;
use trow_api_oci::ByteStream;
use trow_raft_types::{Algorithm, Digest, NodeId, RepoName};

use crate::peers::wire::{StoredBlob, UploadQuery, UploadStatus};
use crate::peers::{LONG_TIMEOUT, PeerBlobs, PeerError, SHORT_TIMEOUT, streaming_body};
use crate::uploads::coordinator::Coordinator;
use crate::uploads::failover::Failover;
use crate::uploads::issuer::TicketIssuer;
use crate::uploads::request::UploadRef;
use crate::uploads::ticket::Ticket;

/// An upload's coordinator and the status that it reported.
pub struct UploadLocation {
    /// The current coordinator.
    pub coordinator: NodeId,
    /// The upload's length and the ticket for the next request.
    pub status: UploadStatus,
}

/// The client for upload coordinators.
pub struct CoordinatorClient {
    /// This node.
    pub me: NodeId,
    /// This node's coordinator role.
    pub local: Arc<Coordinator>,
    /// Handles claims on this node.
    pub failover: Arc<Failover>,
    /// The other nodes.
    pub peers: PeerBlobs,
    /// Reads and seals tickets.
    pub issuer: TicketIssuer,
}

impl CoordinatorClient {
    /// Starts an upload with `node` as its coordinator.
    ///
    /// # Errors
    /// The node cannot start the upload, or did not respond.
    pub async fn begin(
        &self,
        node: NodeId,
        repo: &RepoName,
        hint: Option<Algorithm>,
    ) -> Result<UploadStatus, PeerError> {
        if node == self.me {
            return Ok(self.local.begin(repo, hint).await?);
        }
        let query = UploadQuery { hint: hint.map(Into::into), ..UploadQuery::default() };
        let request = UploadRef { repo, ticket: "" }.request(Method::POST, "/upload", &query);
        self.peers.request_json(node, SHORT_TIMEOUT * 2, request, Body::empty()).await
    }

    /// Checks that `node` is the upload's coordinator, or asks it to take over.
    ///
    /// # Errors
    /// The node is not the coordinator, or did not respond.
    pub async fn claim(
        &self,
        node: NodeId,
        repo: &RepoName,
        ticket: &Ticket,
        takeover: bool,
        closing: bool,
    ) -> Result<UploadStatus, PeerError> {
        if node == self.me {
            return Ok(self.failover.claim(repo, ticket, takeover, closing).await?);
        }
        let ticket = self.issuer.seal(repo, ticket);
        let query = UploadQuery { takeover, closing, ..UploadQuery::default() };
        let request = UploadRef { repo, ticket: &ticket }.request(Method::POST, "/upload/claim", &query);
        self.peers
            .request_json(node, if takeover { LONG_TIMEOUT } else { SHORT_TIMEOUT }, request, Body::empty())
            .await
    }

    /// Appends `body` at offset `at`.
    ///
    /// # Errors
    /// The coordinator did not accept all of it, or did not respond.
    pub async fn append(
        &self,
        repo: &RepoName,
        place: &UploadLocation,
        at: u64,
        body: ByteStream,
    ) -> Result<UploadStatus, PeerError> {
        if place.coordinator == self.me {
            let ticket = self.issuer.read_status(repo, &place.status)?;
            return Ok(self.local.append(repo, &ticket, Some(at), body).await?);
        }
        let query = UploadQuery { at: Some(at), ..UploadQuery::default() };
        let request = place.upload(repo).request(Method::PATCH, "/upload", &query);
        self.peers.request_json(place.coordinator, LONG_TIMEOUT, request, streaming_body(body)).await
    }

    /// Appends the rest, and has the coordinator and its replicas persist the blob.
    ///
    /// # Errors
    /// The coordinator did not persist the blob, or did not respond.
    pub async fn finish(
        &self,
        repo: &RepoName,
        place: &UploadLocation,
        digest: &Digest,
        at: u64,
        body: ByteStream,
    ) -> Result<StoredBlob, PeerError> {
        if place.coordinator == self.me {
            let ticket = self.issuer.read_status(repo, &place.status)?;
            return Ok(self.local.finish(repo, &ticket, digest, Some(at), body).await?);
        }
        let query = UploadQuery { at: Some(at), digest: Some(*digest), ..UploadQuery::default() };
        let request = place.upload(repo).request(Method::POST, "/upload/hold", &query);
        self.peers.request_json(place.coordinator, LONG_TIMEOUT, request, streaming_body(body)).await
    }

    /// Has the coordinator sync its replicas, and returns their common progress.
    ///
    /// # Errors
    /// The replicas cannot be synced, or the coordinator did not respond.
    pub async fn progress(&self, repo: &RepoName, place: &UploadLocation) -> Result<UploadStatus, PeerError> {
        if place.coordinator == self.me {
            let ticket = self.issuer.read_status(repo, &place.status)?;
            return Ok(self.local.progress(repo, &ticket).await?);
        }
        let request = place.upload(repo).request(Method::GET, "/upload", &UploadQuery::default());
        self.peers.request_json(place.coordinator, LONG_TIMEOUT, request, Body::empty()).await
    }

    /// Has the coordinator and its replicas discard the upload.
    ///
    /// # Errors
    /// The coordinator did not respond.
    pub async fn cancel(&self, repo: &RepoName, place: &UploadLocation) -> Result<(), PeerError> {
        if place.coordinator == self.me {
            let ticket = self.issuer.read_status(repo, &place.status)?;
            return Ok(self.local.cancel(repo, &ticket).await?);
        }
        let request = place.upload(repo).request(Method::DELETE, "/upload", &UploadQuery::default());
        self.peers.send(place.coordinator, SHORT_TIMEOUT, request, Body::empty()).await.map(drop)
    }
}

impl UploadLocation {
    fn upload<'a>(&'a self, repo: &'a RepoName) -> UploadRef<'a> {
        UploadRef { repo, ticket: &self.status.ticket }
    }
}
