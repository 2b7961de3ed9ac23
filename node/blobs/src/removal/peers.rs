//! Collects the [`FilesReport`] of every member, and serves this node's to the others.

use std::time::Duration;

use axum::Router;
use http::Method;
use serde::{Deserialize, Serialize};
use trow_api_admin::types::gc::{FilesReport, MemberFiles};
use trow_cluster::call::{CallError, PeerCall, PeerCalls, route};
use trow_raft_state::StateError;

use super::Removal;

/// The blob files of all members. Each reports as of this node's applied index, in order of their names.
pub struct ClusterFiles {
    /// This node's files.
    pub local: Removal,
    /// Reaches the other members.
    pub calls: PeerCalls,
}

impl ClusterFiles {
    /// Returns every member's report.
    pub async fn reports(&self) -> Result<Vec<MemberFiles>, StateError> {
        self.call_all(GetReport).await
    }

    /// Deletes every member's unknown files, and returns their reports.
    pub async fn delete_unknown(&self) -> Result<Vec<MemberFiles>, StateError> {
        self.call_all(DeleteUnknown).await
    }

    async fn call_all<C>(&self, at_index: fn(u64) -> C) -> Result<Vec<MemberFiles>, StateError>
    where
        C: PeerCall<Response = FilesReport, Handler = Removal>,
    {
        let request = at_index(self.local.state.view()?.applied()?);
        let results = self.calls.call_all(request, &self.local).await?;
        let members = results.into_iter().map(|(member, report)| MemberFiles {
            id: member.id.to_string(),
            name: member.name,
            too_old: matches!(report, Err(CallError::Unsupported)),
            files: report.ok(),
        });
        Ok(members.collect())
    }
}

/// Returns the routes for the peer listener.
pub fn router(removal: Removal) -> Router {
    route::<GetReport>(removal.clone()).merge(route::<DeleteUnknown>(removal))
}

/// Requests a member's report as of a log index.
#[derive(Clone, Serialize, Deserialize)]
struct GetReport(u64);

impl PeerCall for GetReport {
    type Response = FilesReport;
    type Handler = Removal;
    const METHOD: Method = Method::GET;
    const PATH: &str = "/gc/files/{index}";
    const TIMEOUT: Duration = Duration::from_secs(6);

    async fn handle(self, removal: &Removal) -> Result<FilesReport, String> {
        Ok(removal.report(self.0, false).await)
    }
}

/// Like [`GetReport`], but the member first deletes its unknown files.
#[derive(Clone, Serialize, Deserialize)]
struct DeleteUnknown(u64);

impl PeerCall for DeleteUnknown {
    type Response = FilesReport;
    type Handler = Removal;
    const METHOD: Method = Method::POST;
    const PATH: &str = "/gc/files/{index}";
    const TIMEOUT: Duration = Duration::from_secs(20);

    async fn handle(self, removal: &Removal) -> Result<FilesReport, String> {
        Ok(removal.report(self.0, true).await)
    }
}
