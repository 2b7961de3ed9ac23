//! Builds requests to peers about an upload.

use http::{Method, Request};
use trow_raft_types::RepoName;

use crate::peers::wire::{self, UploadQuery};

/// Identifies the upload in a request.
#[derive(Clone, Copy)]
pub struct UploadRef<'a> {
    /// The upload's repository.
    pub repo: &'a RepoName,
    /// The sealed ticket.
    pub ticket: &'a str,
}

impl UploadRef<'_> {
    /// Starts a request about this upload.
    pub fn request(self, method: Method, path: &str, query: &UploadQuery) -> http::request::Builder {
        let query = query.encode();
        Request::builder()
            .method(method)
            .uri(format!("{path}?{query}"))
            .header(wire::TICKET, self.ticket)
            .header(wire::REPO, self.repo.as_str())
    }
}
