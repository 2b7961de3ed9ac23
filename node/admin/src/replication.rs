//! `replication…`: the replication policy and its rules.

use std::convert::Infallible;

use axum::body::Body;
use futures::StreamExt as _;
use trow_api_admin::endpoints::replication::{
    CheckReplicationPolicy, GetReplicationStatus, SetReplicationPolicy, VerifyRule,
};
use trow_api_admin::types::policy::{PolicyCheck, PolicyResponse, SetPolicyResponse};
use trow_api_admin::types::replication::ReplicationStatus;
use trow_api_admin::types::target::Target;
use trow_api_policy::image_policy::LENGTH_MAX;
use trow_api_policy::replication::ReplicationPolicy;
use trow_blobs::store::blocking;
use trow_raft_consensus::Metadata;
use trow_replication::RequestError;

use super::Admin;
use super::error::AdminError;
use super::metadata::{Committed, read_or_stale};
use super::request::{self, Request};

/// The number of failures in the status of all rules, and of a single one.
const FAILURES_MAX: (usize, usize) = (10, 1000);

pub(super) async fn get(metadata: &Metadata) -> Result<PolicyResponse, AdminError> {
    let (view, stale) = read_or_stale(metadata).await;
    let policy =
        view.replication()?.map(|row| (row.revision, String::from_utf8_lossy(&row.document).into_owned()));
    let (revision, document) = policy.unzip();
    let parsed = document.as_deref().and_then(|text| ReplicationPolicy::parse(text).ok());
    Ok(PolicyResponse { revision, document, warnings: parsed.unwrap_or_default().warnings, stale })
}

pub(super) async fn check(r: Request<CheckReplicationPolicy>) -> Result<PolicyCheck, AdminError> {
    let text = request::text(r.body(), "a replication policy", LENGTH_MAX).await?;
    let policy = ReplicationPolicy::parse(&text).map_err(AdminError::Policy)?;
    Ok(PolicyCheck { warnings: r.admin.replication.check_policy(policy).await?, ..PolicyCheck::default() })
}

pub(super) async fn set(
    r: Request<SetReplicationPolicy>,
) -> Result<Committed<SetPolicyResponse>, AdminError> {
    let (base, text) =
        (r.parameters()?.revision, request::text(r.body(), "a replication policy", LENGTH_MAX).await?);
    let policy = ReplicationPolicy::parse(&text).map_err(AdminError::Policy)?;
    let (index, warnings) = r.admin.replication.set_policy(r.actor(), (policy, text), base).await?;
    Ok(Committed {
        body: SetPolicyResponse { revision: index, converted: false, warnings, log_id: index },
        index,
    })
}

pub(super) async fn status(r: Request<GetReplicationStatus>) -> Result<ReplicationStatus, AdminError> {
    let (rule, (view, stale)) = (r.parameters()?.rule, read_or_stale(&r.admin.metadata).await);
    let (only, failures) = (rule.clone(), if rule.is_some() { FAILURES_MAX.1 } else { FAILURES_MAX.0 });
    let status = blocking(move || trow_replication::status(&view, only.as_deref(), failures)).await?;
    match rule {
        Some(rule) if status.rules.is_empty() && !stale => Err(RequestError::NoSuchRule(rule).into()),
        _ => Ok(ReplicationStatus { stale, ..status }),
    }
}

pub(super) async fn verify(r: Request<VerifyRule>) -> Result<Body, AdminError> {
    let (rule, text) =
        (r.parameters()?.rule, request::text(r.body(), "a replication policy", LENGTH_MAX).await?);
    let policy = (!text.is_empty())
        .then(|| ReplicationPolicy::parse(&text))
        .transpose()
        .map_err(AdminError::Policy)?;
    let line = |event| Ok::<_, Infallible>(serde_json::to_string(&event).unwrap_or_default() + "\n");
    Ok(Body::from_stream(r.admin.replication.verify(&rule, policy).await?.map(line)))
}

/// Rejects a deletion that a rule could undo.
pub(super) async fn check_deletion(admin: &Admin, target: &Target) -> Result<(), AdminError> {
    if let Some(source) = admin.replication.migrations().source(&target.repo)? {
        source.check_deletion().await.map_err(AdminError::Conflict)?;
    }
    if target.reference.is_none() {
        admin.replication.check_repository_deletion(&target.repo).await?;
    }
    Ok(())
}

impl From<RequestError> for AdminError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::NoSuchRule(_) => AdminError::NotFound(error.to_string()),
            RequestError::Invalid(why) => AdminError::BadRequest(why),
            RequestError::Conflict(why) => AdminError::Conflict(why),
            RequestError::Unconfirmed(why) => why.into(),
            RequestError::Propose(error) => error.into(),
            RequestError::State(error) => error.into(),
        }
    }
}
