//! Recovery from the loss of a majority: the members that answer go on as a new cluster.
//!
//! The survivor whose log is furthest ahead does it; any other passes the request on to that one. Always holds: nothing is
//! changed while a majority of the voters answers, or while a silent member is not named as lost.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router, middleware};
use futures::future::join_all;
use http::{Request, header};
use serde::{Deserialize, Serialize};
use trow_raft::metadata::LogEnd;
use trow_raft::{ClusterId, Member, NodeId};

use super::RecoveryError::{self, Refused, Unavailable};
use super::{Founder, Missing, missing};
use crate::blobs::peers::answer::only_peers;
use crate::blobs::peers::wire::Fault;
use crate::blobs::peers::{PeerBlobs, PeerError};
use crate::blobs::store::Store;

/// How long a member that lives may take to say where its log ends, and to do the whole recovery.
const ANSWER: Duration = Duration::from_secs(5);
const WORK: Duration = Duration::from_secs(24 * 3600);

/// `POST recovery`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecoveryRequest {
    /// Names or ids of the members that are gone for good.
    #[serde(default)]
    pub lost: Vec<String>,
    /// Only say what would be done. The silent members need not be named then.
    #[serde(default)]
    pub dry_run: bool,
}

/// What a recovery did, or would do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecoveryDocument {
    /// The members that answer, by name.
    pub survivors: Vec<String>,
    /// The others.
    pub lost: Vec<String>,
    /// The survivor whose state is taken.
    pub source: String,
    /// It has every acknowledged change up to this log entry. Later ones may be missing.
    pub log_id: u64,
    /// Since when it knows of no quorum, in RFC 3339. That is its own start, if it was started since.
    pub no_quorum_since: String,
    /// What no survivor has; null if that was not looked for, since it is not a dry run.
    pub missing: Option<Missing>,
    /// The new cluster; null in a dry run.
    pub cluster_id: Option<ClusterId>,
}

/// Recovers, or asks another survivor to. Cheap to clone.
#[derive(Clone)]
pub struct Survivors {
    /// Begins the new cluster.
    pub founder: Founder,
    /// The other nodes.
    pub peers: PeerBlobs,
    /// This node's blobs.
    pub store: Store,
}

/// The members, and where the log of each ends that answers.
struct RollCall(Vec<(Member, Option<LogEnd>)>);

impl Survivors {
    /// Does what `request` asks for, here or on the survivor that is furthest ahead.
    ///
    /// # Errors
    /// Why nothing was changed.
    pub async fn recover(&self, request: RecoveryRequest) -> Result<RecoveryDocument, RecoveryError> {
        let call = self.roll_call(&request).await?;
        let furthest = call.furthest(self.founder.metadata.id());
        if furthest.id == self.founder.metadata.id() {
            return self.recover_here(&request, &call).await;
        }
        let body = Body::from(serde_json::to_vec(&request).unwrap_or_default());
        let asked = Request::post("/recovery").header(header::CONTENT_TYPE, "application/json");
        self.peers.ask(furthest.id, WORK, asked, body).await.map_err(|error| {
            Unavailable(format!(
                "{} was asked and did not answer ({error}): see `trow cluster status`, then try again",
                furthest.name
            ))
        })?
    }

    async fn recover_here(
        &self,
        request: &RecoveryRequest,
        call: &RollCall,
    ) -> Result<RecoveryDocument, RecoveryError> {
        let metadata = &self.founder.metadata;
        let (me, survivors) = (metadata.id(), call.survivors());
        if call.furthest(me).id != me {
            return Err(Unavailable(
                "the survivors do not all reach each other: see `trow cluster status` on each".to_owned(),
            ));
        }
        let mut document = RecoveryDocument {
            survivors: call.names(true),
            lost: call.names(false),
            source: call.furthest(me).name.clone(),
            log_id: metadata.local().applied()?,
            no_quorum_since: humantime::format_rfc3339_seconds(metadata.leadership().since).to_string(),
            missing: None,
            cluster_id: None,
        };
        if request.dry_run {
            let others: Vec<NodeId> = survivors.into_iter().filter(|node| *node != me).collect();
            document.missing = Some(missing::find(metadata, &self.store, &self.peers, &others).await?);
            return Ok(document);
        }
        let (this, request) = (self.clone(), request.clone());
        let write = |dir: std::path::PathBuf| async move {
            let metadata = &this.founder.metadata;
            let end = metadata.log_end().await;
            let cluster = metadata.write_recovered(&dir, survivors.clone()).await?;
            // Writing a large state takes long enough for a machine to boot.
            if this.roll_call(&request).await?.survivors() != survivors || metadata.log_end().await != end {
                return Err(Unavailable(
                    "members came or went meanwhile, so nothing was changed: see `trow cluster status`"
                        .to_owned(),
                ));
            }
            Ok(cluster)
        };
        let cluster = self.founder.found(write).await?;
        tracing::warn!(%cluster, lost = ?document.lost, log_id = document.log_id, "recovered from the loss of a majority: this node begins a new cluster with its state");
        Ok(RecoveryDocument { cluster_id: Some(cluster), ..document })
    }

    /// Asks every member, and checks that a recovery is right with these answers.
    async fn roll_call(&self, request: &RecoveryRequest) -> Result<RollCall, RecoveryError> {
        let metadata = &self.founder.metadata;
        let mut members = metadata.local().members()?;
        if !members.iter().any(|member| member.id == metadata.id()) {
            return Err(Refused(
                "this node is no member of a cluster: name a survivor with --server".to_owned(),
            ));
        }
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let answers = join_all(members.into_iter().map(|member| self.ask(member))).await;
        let call = RollCall(answers.into_iter().collect::<Result<_, _>>()?);
        call.check(&metadata.voters(), request).map_err(Refused)?;
        Ok(call)
    }

    async fn ask(&self, member: Member) -> Result<(Member, Option<LogEnd>), RecoveryError> {
        if member.id == self.founder.metadata.id() {
            return Ok((member, Some(self.founder.metadata.log_end().await)));
        }
        match self.peers.ask(member.id, ANSWER, Request::get("/recovery"), Body::empty()).await {
            Err(PeerError::Fault(Fault::Unknown)) => Err(Refused(format!(
                "{} answers, but its version of Trow cannot recover: start it with this node's version",
                member.name
            ))),
            answer => Ok((member, answer.ok())),
        }
    }

    /// The routes for the peer listener.
    pub fn peer_router(&self) -> Router {
        let log_end = async |State(this): State<Survivors>| Json(this.founder.metadata.log_end().await);
        let recover = async |State(this): State<Survivors>, Json(request): Json<RecoveryRequest>| {
            Json(async { this.recover_here(&request, &this.roll_call(&request).await?).await }.await)
        };
        let routes = Router::new().route("/recovery", get(log_end).post(recover));
        routes.with_state(self.clone()).route_layer(middleware::from_fn(only_peers))
    }
}

impl RollCall {
    fn survivors(&self) -> BTreeSet<NodeId> {
        self.0.iter().filter(|(_, end)| end.is_some()).map(|(member, _)| member.id).collect()
    }

    fn names(&self, answers: bool) -> Vec<String> {
        self.0
            .iter()
            .filter(|(_, end)| end.is_some() == answers)
            .map(|(member, _)| member.name.clone())
            .collect()
    }

    /// The survivor whose log is furthest ahead; `me` among equals.
    fn furthest(&self, me: NodeId) -> &Member {
        let furthest = self.0.iter().max_by_key(|(member, end)| (*end, member.id == me));
        &furthest.expect("this node is among them").0
    }

    fn check(&self, voters: &BTreeSet<NodeId>, request: &RecoveryRequest) -> Result<(), String> {
        let answering = self.survivors().intersection(voters).count();
        if answering * 2 > voters.len() {
            return Err(format!(
                "{answering} of {} voters answer, which is a majority, so there is nothing to recover from: \
                 `trow cluster remove` takes out a member that is gone for good",
                voters.len()
            ));
        }
        let is_named =
            |member: &Member, name: &String| member.name == *name || member.id.to_string() == *name;
        for name in &request.lost {
            match self.0.iter().find(|(member, _)| is_named(member, name)) {
                None => {
                    return Err(format!(
                        "{name:?} is neither the name nor the id of a member; those that do not answer are {}",
                        self.names(false).join(", ")
                    ));
                }
                Some((_, Some(_))) => {
                    return Err(format!("{name} answers, so it is not lost: leave it out, or stop it first"));
                }
                Some((_, None)) => {}
            }
        }
        let unnamed = self
            .0
            .iter()
            .filter(|(member, end)| end.is_none() && !request.lost.iter().any(|name| is_named(member, name)));
        match unnamed.map(|(member, _)| member.name.as_str()).collect::<Vec<_>>().join(", ") {
            unnamed if unnamed.is_empty() || request.dry_run => Ok(()),
            unnamed => Err(format!(
                "no answer from {unnamed}: start what can be started. Only if these are gone for good: trow recover --lost {}",
                self.names(false).join(" --lost ")
            )),
        }
    }
}
