//! Recovery from a lost quorum, in which the running members continue as a new cluster.
//!
//! The most advanced survivor with intact metadata performs it, and any other node forwards the request.
//! Invariant: nothing changes while a majority of the voters responds, or while an unreachable member is not
//! declared lost.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router, middleware};
use futures::future::try_join_all;
use http::{Request, header};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use trow_api_admin::types::recovery::{RecoveryRequest, RecoveryResponse, steps_to_repeat};
use trow_blobs::peers::PeerBlobs;
use trow_blobs::store::Store;
use trow_cluster::call::require_peer;
use trow_cluster::peers::HelloResponse;
use trow_raft_consensus::metadata::{Losses, RecoveryDraft};
use trow_raft_types::{Digest, NodeId, clock};

use super::RecoveryError::{self, Refused, Unavailable};
use super::survey::{Survey, Survivor, SurvivorReport};
use super::{ClusterReplacer, MissingContent, RecoveryTransport, missing};

/// The timeout for a running node's report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Performs a recovery, or forwards it to another survivor. Cheap to clone.
#[derive(Clone)]
pub struct QuorumRecovery {
    /// Creates the new cluster.
    pub replacer: ClusterReplacer,
    /// The other nodes.
    pub peers: PeerBlobs,
    /// Connections to the other nodes, including those that the local metadata does not list.
    pub transport: RecoveryTransport,
    /// This node's blobs.
    pub store: Store,
    /// Returns whether the scrub found that this node's metadata differs from the majority's.
    pub state_differs: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// The outcome on the survivor whose metadata is to be used.
#[derive(Serialize, Deserialize)]
enum Attempt {
    Done(Box<RecoveryResponse>),
    /// Nothing was changed, because its metadata has this defect.
    Corrupt(String),
}

impl QuorumRecovery {
    /// Executes `request`, on this node or on the most advanced survivor.
    ///
    /// # Errors
    /// The reason why nothing was changed.
    pub async fn recover(&self, request: RecoveryRequest) -> Result<RecoveryResponse, RecoveryError> {
        let call = self.survey().await?;
        // A source of an earlier version reports no voters, and checks the request itself.
        let request = match call.source().report.voters.is_empty() {
            true => request,
            false => RecoveryRequest {
                lost: call.check(&request.lost, request.dry_run).map_err(Refused)?,
                ..request
            },
        };
        let mut corrupt = Vec::new();
        for source in call.sources_and_others().0 {
            let attempt = match source.id == self.replacer.metadata.id() {
                true => self.attempt(&request, &call).await?,
                false => self.forward(source, &request).await?,
            };
            match attempt {
                Attempt::Corrupt(why) => corrupt.push((source.name.clone(), why)),
                Attempt::Done(mut document) => {
                    document.corrupt = corrupt.into_iter().map(|(name, _)| name).collect();
                    document.pending = pending_steps(&document);
                    return Ok(*document);
                }
            }
        }
        Err(no_intact_source(&call, &corrupt))
    }

    /// Forwards the recovery to `source`. It may take hours, so the wait ends only if the node stops responding.
    async fn forward(&self, source: &Survivor, request: &RecoveryRequest) -> Result<Attempt, RecoveryError> {
        let post = |path| Request::post(path).header(header::CONTENT_TYPE, "application/json");
        let body = || Body::from(serde_json::json!(request).to_string());
        let work = async {
            if let Some(attempt) =
                self.transport.request_json(source.id, post("/recovery/attempt"), body()).await?
            {
                return Ok(attempt);
            }
            let done: Option<Result<_, RecoveryError>> =
                self.transport.request_json(source.id, post("/recovery"), body()).await?;
            Ok(done.ok_or_else(|| "it does not support recovery".to_owned())?.map(Attempt::Done))
        };
        let unresponsive = async {
            let mut failures = 0;
            while failures < 3 {
                sleep(REPORT_TIMEOUT / 2).await;
                failures = if self.report_of(source.id).await.is_ok() { 0 } else { failures + 1 };
            }
        };
        let outcome: Result<Result<Attempt, RecoveryError>, String> = tokio::select! {
            outcome = work => outcome,
            () = unresponsive => Err("it stopped responding".to_owned()),
        };
        outcome.map_err(|error| {
            let name = &source.name;
            Unavailable(format!(
                "the request to {name} failed ({error}), and the recovery may have begun there: run `trow cluster status` \
                 on {name} before you try again"
            ))
        })?
    }

    /// Recovers with this node's metadata.
    async fn attempt(&self, request: &RecoveryRequest, call: &Survey) -> Result<Attempt, RecoveryError> {
        let metadata = &self.replacer.metadata;
        let source = call.source();
        if source.id != metadata.id() {
            return Err(Unavailable(format!(
                "the survivors cannot all reach each other, and {0} has a newer log: run this on {0}",
                source.name
            )));
        }
        call.check(&request.lost, request.dry_run).map_err(Refused)?;
        if (self.state_differs)() {
            return Ok(Attempt::Corrupt("the scrub found that it differs from the majority's".to_owned()));
        }
        if let Some(why) = metadata.verify_state(|_| async {}).await {
            return Ok(Attempt::Corrupt(why));
        }
        let log_id = metadata.local().applied()?;
        let mut document = RecoveryResponse {
            survivors: call.names(true),
            lost: call.names(false),
            source: source.name.clone(),
            log_id,
            complete_until: metadata.time_of(log_id).await.map(clock::timestamp),
            no_quorum_since: humantime::format_rfc3339_seconds(metadata.leadership().since).to_string(),
            missing: None,
            corrupt: Vec::new(),
            incomplete_logs: call.with_incomplete_log(),
            pending: Vec::new(),
            cluster_id: None,
        };
        let (this, running, nodes) = (self.clone(), call.running(), call.excluded());
        let others: Vec<NodeId> =
            running.iter().copied().filter(|node| *node != source.id && !nodes.contains(node)).collect();
        if request.dry_run {
            let look = |dir| async move { Ok(this.draft(dir, &others).await?.2) };
            document.missing = Some(self.replacer.dry_run(look).await?);
            return Ok(Attempt::Done(Box::new(document)));
        }
        let (found, missing) = tokio::sync::oneshot::channel();
        let write = |dir| async move {
            let end = this.replacer.metadata.log_end().await;
            let (draft, blobs, missing) = this.draft(dir, &others).await?;
            let _ = found.send(missing);
            let cluster = draft.finish(Losses { nodes: nodes.clone(), blobs }).await?;
            // Writing a large metadata store takes long enough for a lost node to boot.
            let call = this.survey().await?;
            if call.running() != running || call.excluded() != nodes || call.source().report.end != end {
                return Err(Unavailable(
                    "the membership changed during the recovery, so nothing was changed: see `trow cluster status`"
                        .to_owned(),
                ));
            }
            Ok(cluster)
        };
        let cluster = self.replacer.replace(write).await?;
        tracing::warn!(%cluster, lost = ?document.lost, log_id = document.log_id, "recovered from the loss of a majority");
        (document.cluster_id, document.missing) = (Some(cluster), missing.await.ok());
        Ok(Attempt::Done(Box::new(document)))
    }

    /// Copies this node's metadata to `dir`, and finds the blobs that neither this node nor the `others` have.
    async fn draft(
        &self,
        dir: PathBuf,
        others: &[NodeId],
    ) -> Result<(RecoveryDraft, Vec<Digest>, MissingContent), RecoveryError> {
        let draft = self.replacer.metadata.draft_recovery(&dir).await?;
        let (blobs, missing) = missing::find(draft.view()?, &self.store, &self.peers, others).await?;
        Ok((draft, blobs, missing))
    }

    /// Finds every running node of this cluster, and collects the reports.
    async fn survey(&self) -> Result<Survey, RecoveryError> {
        let (metadata, report) = (&self.replacer.metadata, self.report().await?);
        let (id, view) = (metadata.id(), metadata.local());
        let Some(name) =
            report.members.iter().find(|member| member.id == id).map(|member| member.name.clone())
        else {
            return Err(Refused(
                "this node is not a cluster member: point --server at a surviving node".to_owned(),
            ));
        };
        let mut named = report.members.clone();
        let (me, mut others) = (Survivor { id, name, report }, Vec::new());
        // A report may name members that appear only in that node's log, and those may name further members.
        loop {
            let mut found = self.transport.reachable(named.clone()).await;
            found.retain(|answer| {
                let node = answer.node.id;
                let is_ours = answer.cluster.is_some() || named.iter().any(|member| member.id == node);
                is_ours
                    && !view.removed(node).unwrap_or(false)
                    && others.iter().all(|known: &Survivor| known.id != node)
            });
            let greeted: Vec<NodeId> =
                found.iter().flat_map(|answer| &answer.members).map(|member| member.id).collect();
            others.extend(try_join_all(found.into_iter().map(|answer| self.survivor(answer))).await?);
            let mut needs_another_round = false;
            for member in others.iter().flat_map(|other| &other.report.members) {
                if named.iter().all(|known| known.id != member.id) {
                    needs_another_round |= !greeted.contains(&member.id);
                    named.push(member.clone());
                }
            }
            if !needs_another_round {
                return Ok(Survey::new(me, others));
            }
        }
    }

    /// A node that is running must never count as lost, so a missing report fails the recovery.
    async fn survivor(&self, answer: HelloResponse) -> Result<Survivor, RecoveryError> {
        let (id, name) = (answer.node.id, answer.node.name);
        if answer.removed {
            return Err(Refused(format!(
                "{name} has a newer log, and this node was removed from its cluster: run this on {name} ({})",
                answer.node.client
            )));
        }
        match self.report_of(id).await {
            Ok(Some(report)) => Ok(Survivor { id, name, report }),
            Ok(None) => Err(Refused(format!(
                "{name} is reachable, but its version does not support recovery: upgrade it to this node's version"
            ))),
            Err(error) => Err(Unavailable(format!(
                "{name} is running, but did not report its log ({error}), so nothing was changed: try again, or run \
                 this on {name}. If that fails too, stop {name}, keep its data directory, and pass it to --lost"
            ))),
        }
    }

    async fn report_of(&self, node: NodeId) -> Result<Option<SurvivorReport>, String> {
        let asked = self.transport.request_json(node, Request::get("/recovery"), Body::empty());
        timeout(REPORT_TIMEOUT, asked).await.map_err(|_| "timed out".to_owned())?
    }

    async fn report(&self) -> Result<SurvivorReport, RecoveryError> {
        let metadata = &self.replacer.metadata;
        let (end, members) = (metadata.log_end().await, metadata.members_in_log().await?);
        Ok(SurvivorReport { end, members, voters: metadata.voters(), abstains: metadata.is_abstaining() })
    }

    /// Returns the routes for the peer listener.
    pub fn peer_router(&self) -> Router {
        let report = async |State(this): State<QuorumRecovery>| {
            this.report()
                .await
                .map(Json)
                .map_err(|error| (http::StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
        };
        let attempt = async |State(this): State<QuorumRecovery>, Json(request): Json<RecoveryRequest>| {
            Json(async { this.attempt(&request, &this.survey().await?).await }.await)
        };
        // For versions before feature level 10, which may not have found the most advanced survivor.
        let recover = async |State(this): State<QuorumRecovery>, Json(request): Json<RecoveryRequest>| {
            Json(this.recover(request).await)
        };
        let routes = Router::new()
            .route("/recovery", get(report).post(recover))
            .route("/recovery/attempt", post(attempt));
        routes.with_state(self.clone()).route_layer(middleware::from_fn(require_peer))
    }
}

/// Returns the steps that remain for the operator after this recovery.
fn pending_steps(document: &RecoveryResponse) -> Vec<String> {
    let mut steps = Vec::new();
    if !document.lost.is_empty() {
        steps.push(
            "Add nodes to restore full replication. Lost nodes that come back rejoin automatically."
                .to_owned(),
        );
    }
    if !document.lost.is_empty() || !document.incomplete_logs.is_empty() {
        let unknown = || format!("{} last had contact with the other nodes", document.source);
        let since = document.complete_until.clone().unwrap_or_else(unknown);
        steps.extend(steps_to_repeat(&since, &since));
    }
    if !document.incomplete_logs.is_empty() {
        steps.push(format!(
            "Repeat all pushes and deletes after log entry {}, which the log of {} may have lost. Keep the disks of the lost \
             nodes: `trow salvage` copies images from them.",
            document.log_id,
            document.incomplete_logs.join(", ")
        ));
    }
    if document.missing.as_ref().is_some_and(|missing| missing.blobs > 0) {
        steps.push(
            "Repair the images with lost blobs (`trow lost list`): run `trow lost repair BACKUP_DIR`, or push them \
             with skopeo. crane, regctl and oras skip the upload, because the manifest exists."
                .to_owned(),
        );
    }
    steps.extend(
        document
            .corrupt
            .iter()
            .map(|name| format!("Check the disk and the memory of {name}: its metadata was corrupt.")),
    );
    steps
}

/// Builds the error for when every most advanced survivor has corrupt metadata. `corrupt` has each name and
/// cause.
fn no_intact_source(call: &Survey, corrupt: &[(String, String)]) -> RecoveryError {
    let found: Vec<String> =
        corrupt.iter().map(|(name, why)| format!("the metadata of {name} is corrupt ({why})")).collect();
    let names: Vec<String> = corrupt.iter().map(|(name, _)| name.clone()).collect();
    let (listed, first) = (names.join(", "), &call.source().name);
    let fall_back = match call.sources_and_others().1.first().filter(|next| next.report.end.index > 0) {
        Some(next) => format!(
            "Or continue with the older metadata of {0}, which ends with log entry {1} instead of {2}: stop \
             {listed}, keep the data directory, and run on {0}: trow recover --lost {3}",
            next.name,
            next.report.end.index,
            call.source().report.end.index,
            [call.names(false), names].concat().join(" --lost ")
        ),
        None => "No other survivor has metadata.".to_owned(),
    };
    Refused(format!(
        "{}, so nothing was changed. Start another member if its disk is left, or restore a backup to a new cluster. Without \
         a backup, copy the images that {first} still serves with `trow export`, and do not delete its data directory. {fall_back}",
        found.join("; ")
    ))
}
