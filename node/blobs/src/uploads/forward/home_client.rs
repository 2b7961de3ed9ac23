//! Requests to an upload's coordinator, which may be this node or a peer.

use std::sync::Arc;

use axum::body::Body;
use http::Method;
use trow_api_oci::ByteStream;
use trow_raft_types::{Algorithm, Digest, NodeId, RepoName};

use crate::peers::wire::{Claimed, Finished, UploadQuery};
use crate::peers::{LONG, PeerBlobs, PeerError, QUICK, body_of};
use crate::uploads::hand_over::HandOver;
use crate::uploads::home::Home;
use crate::uploads::issuer::TicketIssuer;
use crate::uploads::request::Upload;
use crate::uploads::ticket::Ticket;

/// An upload's coordinator and the status that it reported.
pub struct Place {
    /// The current coordinator.
    pub home: NodeId,
    /// The upload's length and the ticket for the next request.
    pub claimed: Claimed,
}

/// The client for upload coordinators.
pub struct HomeClient {
    /// This node.
    pub me: NodeId,
    /// This node's coordinator role.
    pub here: Arc<Home>,
    /// Handles claims on this node.
    pub hand_over: Arc<HandOver>,
    /// The other nodes.
    pub peers: PeerBlobs,
    /// Reads and seals tickets.
    pub issuer: TicketIssuer,
}

impl HomeClient {
    /// Starts an upload with `node` as its coordinator.
    ///
    /// # Errors
    /// The node cannot start the upload, or did not respond.
    pub async fn begin(
        &self,
        node: NodeId,
        repo: &RepoName,
        hint: Option<Algorithm>,
    ) -> Result<Claimed, PeerError> {
        if node == self.me {
            return Ok(self.here.begin(repo, hint).await?);
        }
        let query = UploadQuery { hint: hint.map(Into::into), ..UploadQuery::default() };
        let request = Upload { repo, ticket: "" }.request(Method::POST, "/upload", &query);
        self.peers.ask(node, QUICK * 2, request, Body::empty()).await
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
    ) -> Result<Claimed, PeerError> {
        if node == self.me {
            return Ok(self.hand_over.claim(repo, ticket, takeover, closing).await?);
        }
        let ticket = self.issuer.seal(repo, ticket);
        let query = UploadQuery { takeover, closing, ..UploadQuery::default() };
        let request = Upload { repo, ticket: &ticket }.request(Method::POST, "/upload/claim", &query);
        self.peers.ask(node, if takeover { LONG } else { QUICK }, request, Body::empty()).await
    }

    /// Appends `body` at offset `at`.
    ///
    /// # Errors
    /// The coordinator did not accept all of it, or did not respond.
    pub async fn append(
        &self,
        repo: &RepoName,
        place: &Place,
        at: u64,
        body: ByteStream,
    ) -> Result<Claimed, PeerError> {
        if place.home == self.me {
            let ticket = self.issuer.read_claimed(repo, &place.claimed)?;
            return Ok(self.here.append(repo, &ticket, Some(at), body).await?);
        }
        let query = UploadQuery { at: Some(at), ..UploadQuery::default() };
        let request = place.upload(repo).request(Method::PATCH, "/upload", &query);
        self.peers.ask(place.home, LONG, request, body_of(body)).await
    }

    /// Appends the rest, and has the coordinator and its replicas persist the blob.
    ///
    /// # Errors
    /// The coordinator did not persist the blob, or did not respond.
    pub async fn finish(
        &self,
        repo: &RepoName,
        place: &Place,
        digest: &Digest,
        at: u64,
        body: ByteStream,
    ) -> Result<Finished, PeerError> {
        if place.home == self.me {
            let ticket = self.issuer.read_claimed(repo, &place.claimed)?;
            return Ok(self.here.finish(repo, &ticket, digest, Some(at), body).await?);
        }
        let query = UploadQuery { at: Some(at), digest: Some(*digest), ..UploadQuery::default() };
        let request = place.upload(repo).request(Method::POST, "/upload/hold", &query);
        self.peers.ask(place.home, LONG, request, body_of(body)).await
    }

    /// Has the coordinator sync its replicas, and returns their common progress.
    ///
    /// # Errors
    /// The replicas cannot be synced, or the coordinator did not respond.
    pub async fn progress(&self, repo: &RepoName, place: &Place) -> Result<Claimed, PeerError> {
        if place.home == self.me {
            let ticket = self.issuer.read_claimed(repo, &place.claimed)?;
            return Ok(self.here.progress(repo, &ticket).await?);
        }
        let request = place.upload(repo).request(Method::GET, "/upload", &UploadQuery::default());
        self.peers.ask(place.home, LONG, request, Body::empty()).await
    }

    /// Has the coordinator and its replicas discard the upload.
    ///
    /// # Errors
    /// The coordinator did not respond.
    pub async fn cancel(&self, repo: &RepoName, place: &Place) -> Result<(), PeerError> {
        if place.home == self.me {
            let ticket = self.issuer.read_claimed(repo, &place.claimed)?;
            return Ok(self.here.cancel(repo, &ticket).await?);
        }
        let request = place.upload(repo).request(Method::DELETE, "/upload", &UploadQuery::default());
        self.peers.send(place.home, QUICK, request, Body::empty()).await.map(drop)
    }
}

impl Place {
    fn upload<'a>(&'a self, repo: &'a RepoName) -> Upload<'a> {
        Upload { repo, ticket: &self.claimed.ticket }
    }
}
