//! Requests to an upload's home, which is this node or another one.

use std::sync::Arc;

use axum::body::Body;
use http::Method;
use trow_api_oci::ByteStream;
use trow_raft_types::{Algorithm, Digest, NodeId, RepoName};

use crate::blobs::peers::wire::{Claimed, Finished, UploadQuery};
use crate::blobs::peers::{LONG, PeerBlobs, PeerError, QUICK, body_of};
use crate::blobs::uploads::hand_over::HandOver;
use crate::blobs::uploads::home::Home;
use crate::blobs::uploads::issuer::TicketIssuer;
use crate::blobs::uploads::request::Upload;
use crate::blobs::uploads::ticket::Ticket;

/// The home of an upload, and what it said of it.
pub struct Place {
    /// The node that is the home now.
    pub home: NodeId,
    /// How far the upload is there, and the ticket to go on with.
    pub claimed: Claimed,
}

/// Asks homes.
pub struct HomeClient {
    /// This node.
    pub me: NodeId,
    /// Its own side as a home.
    pub here: Arc<Home>,
    /// Knows of what it is the home.
    pub hand_over: Arc<HandOver>,
    /// The other nodes.
    pub peers: PeerBlobs,
    /// Reads and seals tickets.
    pub issuer: TicketIssuer,
}

impl HomeClient {
    /// Begins an upload with `node` as its home.
    ///
    /// # Errors
    /// It cannot, or did not answer.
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

    /// Asks `node` whether it is the upload's home, or tells it to become so.
    ///
    /// # Errors
    /// It is not, or did not answer.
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

    /// Appends `body`, which begins at `at`.
    ///
    /// # Errors
    /// The home did not take all of it, or did not answer.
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

    /// Appends the rest, and makes the home and its mirrors hold the whole.
    ///
    /// # Errors
    /// The home does not hold it, or did not answer.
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

    /// Makes the home bring its mirrors level and say how far they all are.
    ///
    /// # Errors
    /// They are not, or it did not answer.
    pub async fn progress(&self, repo: &RepoName, place: &Place) -> Result<Claimed, PeerError> {
        if place.home == self.me {
            let ticket = self.issuer.read_claimed(repo, &place.claimed)?;
            return Ok(self.here.progress(repo, &ticket).await?);
        }
        let request = place.upload(repo).request(Method::GET, "/upload", &UploadQuery::default());
        self.peers.ask(place.home, LONG, request, Body::empty()).await
    }

    /// Makes the home and its mirrors drop the upload.
    ///
    /// # Errors
    /// It did not answer.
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
