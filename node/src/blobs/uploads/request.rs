//! The form of a request to another node about an upload.

use http::{Method, Request};
use trow_raft_types::RepoName;

use crate::blobs::peers::wire::{self, UploadQuery};

/// The upload that a request is about.
#[derive(Clone, Copy)]
pub struct Upload<'a> {
    /// The repository that it is for.
    pub repo: &'a RepoName,
    /// The sealed ticket.
    pub ticket: &'a str,
}

impl Upload<'_> {
    /// A request about this upload.
    pub fn request(self, method: Method, path: &str, query: &UploadQuery) -> http::request::Builder {
        let query = query.encode();
        Request::builder()
            .method(method)
            .uri(format!("{path}?{query}"))
            .header(wire::TICKET, self.ticket)
            .header(wire::REPO, self.repo.as_str())
    }
}
