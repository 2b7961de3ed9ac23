//! The client and server for audit log queries between members. Neither requires a quorum.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures::future::BoxFuture;
use http::Method;
use serde::{Deserialize, Serialize};
use trow_api_admin::audit::filter::Filter;
use trow_cluster::call::{CallError, PeerCall, PeerCalls, route};
use trow_cluster::client::PeerClient;
use trow_cluster::peers::Peers;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::StateError;
use trow_raft_types::{ClusterId, NodeId};

use super::pull_counter::PullCounts;
use super::request_files::{Cursor, RequestPage};
use super::{Audit, ChangePage, MissingEntries};

/// A query for one member's audit log.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum AuditRequest {
    /// Requests the end positions of the audit log.
    Ends { cluster: ClusterId },
    /// Requests the change records after a log index.
    Changes { cluster: ClusterId, after: u64, filter: Filter },
    /// Requests the request records after a cursor.
    Requests { from: Cursor, filter: Filter },
    /// Requests the member's pull counts.
    Pulls,
}

/// The response to the [`AuditRequest`] variant of the same name.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum AuditResponse {
    /// The end positions, and the `gaps` that the member could not write.
    Ends { changes: u64, requests: Cursor, gaps: Vec<String> },
    /// A page of change records.
    Changes(ChangePage),
    /// A page of request records.
    Requests(RequestPage),
    /// The member's pull counts.
    Pulls(PullCounts),
}

/// The reason why a query to a member failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum AuditPeerError {
    /// The member did not respond. A retry may succeed.
    #[error("is unreachable")]
    Unreachable,
    /// The member's version has no audit log.
    #[error("runs a version without an audit log")]
    Unsupported,
    /// The member failed to read its files.
    #[error("failed to read its audit log ({0})")]
    Unreadable(String),
}

/// The members and clusters that a query covers.
#[derive(Clone, Debug, Default)]
pub struct QueryScope {
    /// The members with their names, this node first.
    pub members: Vec<(NodeId, String)>,
    /// The clusters replaced by a recovery or restore, oldest first, each with its last log index.
    pub replaced: Vec<(ClusterId, u64)>,
    /// The current cluster.
    pub cluster: ClusterId,
}

type SendRequest =
    dyn Fn(NodeId, AuditRequest) -> BoxFuture<'static, Result<AuditResponse, AuditPeerError>> + Send + Sync;

/// A client for the audit logs of all members.
#[derive(Clone)]
pub struct AuditClient {
    /// Returns the query scope according to this node's metadata.
    pub scope: Arc<dyn Fn() -> Result<QueryScope, StateError> + Send + Sync>,
    /// Sends a request to one member, which may be this node.
    pub send: Arc<SendRequest>,
}

/// The combined responses to a query for the entries after a log index.
pub struct AuditQueryResult {
    /// Audit records if any member has them, otherwise the smallest gap.
    pub page: ChangePage,
    /// The members whose queries failed.
    pub failed: Vec<(NodeId, AuditPeerError)>,
    /// Whether a responding member has not applied these entries yet.
    pub has_lagging_member: bool,
}

impl AuditClient {
    /// Creates a client that reads `audit` locally and queries the other members through `peers`.
    pub fn new(audit: Arc<Audit>, peers: Peers, metadata: Metadata) -> AuditClient {
        let (me, name) = (peers.id(), peers.me().name.clone());
        let calls = PeerCalls::new(metadata.clone(), PeerClient::from_peers(&peers));
        let roster = move || {
            let view = metadata.local();
            let others = view.members()?.into_iter().filter(|member| member.id != me);
            let members =
                [(me, name.clone())].into_iter().chain(others.map(|member| (member.id, member.name)));
            let mut replaced = view.replaced()?;
            replaced.sort_by_key(|(_, last)| *last);
            Ok(QueryScope {
                members: members.collect(),
                replaced,
                cluster: view.cluster()?.unwrap_or_default(),
            })
        };
        let ask = move |node, question| -> BoxFuture<'static, _> {
            let (audit, calls) = (audit.clone(), calls.clone());
            Box::pin(async move { Ok(calls.call::<AuditRequest>(node, question, &audit).await?) })
        };
        AuditClient { scope: Arc::new(roster), send: Arc::new(ask) }
    }

    /// Queries `nodes` in turn for the changes after the index `after`, until one has them. All nodes write
    /// identical records, so each entry is returned once.
    pub async fn changes(
        &self,
        nodes: &[NodeId],
        cluster: ClusterId,
        after: u64,
        filter: &Filter,
    ) -> AuditQueryResult {
        let mut found =
            AuditQueryResult { page: ChangePage::End, failed: Vec::new(), has_lagging_member: false };
        let mut gaps: Vec<MissingEntries> = Vec::new();
        for node in nodes {
            match (self.send)(*node, AuditRequest::Changes { cluster, after, filter: filter.clone() }).await {
                Ok(AuditResponse::Changes(page @ ChangePage::Lines { through, .. })) if through > after => {
                    return AuditQueryResult { page, ..found };
                }
                Ok(AuditResponse::Changes(ChangePage::Missing(gap))) if gap.through > after => gaps.push(gap),
                Ok(_) => found.has_lagging_member = true,
                Err(why) => found.failed.push((*node, why)),
            }
        }
        let shortest = gaps.into_iter().min_by_key(|gap| (gap.through, gap.time));
        AuditQueryResult { page: shortest.map_or(ChangePage::End, ChangePage::Missing), ..found }
    }
}

impl PeerCall for AuditRequest {
    type Response = AuditResponse;
    type Handler = Arc<Audit>;
    const METHOD: Method = Method::POST;
    const PATH: &str = "/audit";
    const TIMEOUT: Duration = Duration::from_secs(5);
    /// Pages contain whole entries, and deleting an image produces a record per tag.
    const RESPONSE_MAX: usize = 64 << 20;

    async fn handle(self, audit: &Arc<Audit>) -> Result<AuditResponse, String> {
        let audit = audit.clone();
        blocking(move || audit.read(self)).await.map_err(|error| error.to_string())
    }
}

impl From<CallError> for AuditPeerError {
    fn from(error: CallError) -> AuditPeerError {
        match error {
            CallError::Unreachable(_) | CallError::NoLeader => AuditPeerError::Unreachable,
            CallError::Unsupported => AuditPeerError::Unsupported,
            CallError::Failed(why) => AuditPeerError::Unreadable(why),
        }
    }
}

impl Audit {
    /// Returns the route for the peer listener.
    pub fn peer_router(self: Arc<Self>) -> Router {
        route::<AuditRequest>(self)
    }

    /// Serves a request, using blocking I/O. Queued records are written first, so that a query sees every
    /// request that completed before it.
    pub(crate) fn read(&self, question: AuditRequest) -> io::Result<AuditResponse> {
        let node = self.request_queue.node();
        Ok(match question {
            AuditRequest::Pulls => AuditResponse::Pulls(self.pull_tally.read()),
            AuditRequest::Ends { cluster } => {
                let changes = self.flush_changes().end(cluster);
                let requests = self.flush_requests();
                let gaps = requests.gaps(cluster, node).map(|gap| gap.to_json()).collect();
                AuditResponse::Ends { changes, requests: requests.end(), gaps }
            }
            AuditRequest::Changes { cluster, after, filter } => {
                let source = self.flush_changes().source(cluster, after, filter.since)?;
                AuditResponse::Changes(source.page(after, &filter)?)
            }
            AuditRequest::Requests { from, filter } => {
                let source = self.flush_requests().source(from, filter.since)?;
                AuditResponse::Requests(source.page(&filter, self.cluster(), node)?)
            }
        })
    }
}
