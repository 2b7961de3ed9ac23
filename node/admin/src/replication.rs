//! `replication…`: the replication policy and its rules.

use std::convert::Infallible;

use axum::body::Body;
use futures::StreamExt as _;
use trow_api_admin::endpoints::replication::{
    ApproveRule, CheckReplicationPolicy, DismissItem, FinishRule, GetReplicationHistory,
    GetReplicationPolicy, GetReplicationStatus, ListLosses, RunRule, SetReplicationPolicy, VerifyRule,
};
use trow_api_admin::types::policy::{PolicyCheck, PolicyHistory, PolicyResponse, SetPolicyResponse};
use trow_api_admin::types::replication::{ReplicationStatus, RunResponse};
use trow_api_admin::types::secondary::Losses;
use trow_api_admin::types::target::Target;
use trow_api_policy::declaration::PolicyName;
use trow_api_policy::image_policy::LENGTH_MAX;
use trow_api_policy::replication::ReplicationPolicy;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::PolicyKind;
use trow_replication::{Replication, RequestError};

use super::apply::manual::ManualChange;
use super::error::AdminError;
use super::metadata::{Committed, read_or_stale};
use super::request::{self, Request};
use super::revisions;
use super::router::Scope;
use super::secondary::Site;

/// The number of failures in the status of all rules, and of a single one.
const FAILURES_MAX: (usize, usize) = (10, 1000);

pub(crate) fn routes(routes: &mut Scope<'_, Site>) {
    routes.add(get);
    routes.add(history);
    routes.add(set);
    routes.add(check);
    routes.add(status);
    routes.add(run);
    routes.add(verify);
    routes.add(losses);
    routes.add(approve);
    routes.add(dismiss);
    routes.add(finish);
}

async fn get(r: Request<GetReplicationPolicy, Site>) -> Result<PolicyResponse, AdminError> {
    revisions::get(&r.metadata, PolicyName::Replication, r.parameters()?.revision, current(&r.metadata)).await
}

async fn history(r: Request<GetReplicationHistory, Site>) -> Result<PolicyHistory, AdminError> {
    revisions::history(&r.metadata, PolicyKind::Replication).await
}

async fn current(metadata: &Metadata) -> Result<PolicyResponse, AdminError> {
    let (view, stale) = read_or_stale(metadata).await;
    let policy =
        view.replication()?.map(|row| (row.revision, String::from_utf8_lossy(&row.document).into_owned()));
    let (revision, document) = policy.unzip();
    let parsed = document.as_deref().and_then(|text| ReplicationPolicy::parse(text).ok());
    Ok(PolicyResponse {
        revision,
        document,
        warnings: parsed.unwrap_or_default().warnings,
        stale,
        ..PolicyResponse::default()
    })
}

async fn check(r: Request<CheckReplicationPolicy, Site>) -> Result<PolicyCheck, AdminError> {
    let text = request::text(r.body(), "a replication policy", LENGTH_MAX).await?;
    let policy = ReplicationPolicy::parse(&text).map_err(AdminError::Policy)?;
    Ok(PolicyCheck {
        warnings: r.state.replication().check_policy(policy, None).await?,
        ..PolicyCheck::default()
    })
}

async fn set(r: Request<SetReplicationPolicy, Site>) -> Result<Committed<SetPolicyResponse>, AdminError> {
    let (query, text) = (r.parameters()?, request::text(r.body(), "a replication policy", LENGTH_MAX).await?);
    let manual = ManualChange::check(&r, PolicyName::Replication, query.is_override)?;
    let policy = ReplicationPolicy::parse(&text).map_err(AdminError::Policy)?;
    if query.is_override {
        // A rejected policy must not leave an override behind.
        r.state.replication().check_policy(policy.clone(), None).await?;
    }
    let drift = manual.record(&r, query.revision, &text).await?;
    let (index, mut warnings) =
        r.state.replication().set_policy(r.actor(), (policy, text), query.revision).await?;
    warnings.extend(drift);
    Ok(Committed {
        body: SetPolicyResponse {
            revision: index,
            converted: false,
            warnings,
            unconfirmed: Vec::new(),
            log_id: index,
        },
        index,
    })
}

async fn status(r: Request<GetReplicationStatus, Site>) -> Result<ReplicationStatus, AdminError> {
    let (rule, (view, stale)) = (r.parameters()?.rule, read_or_stale(&r.metadata).await);
    let (only, failures) = (rule.clone(), if rule.is_some() { FAILURES_MAX.1 } else { FAILURES_MAX.0 });
    let status = blocking(move || trow_replication::status(&view, only.as_deref(), failures)).await?;
    match rule {
        Some(rule) if status.rules.is_empty() && !stale => Err(RequestError::NoSuchRule(rule).into()),
        _ => Ok(ReplicationStatus { stale, ..status }),
    }
}

async fn verify(r: Request<VerifyRule, Site>) -> Result<Body, AdminError> {
    let (rule, text) =
        (r.parameters()?.rule, request::text(r.body(), "a replication policy", LENGTH_MAX).await?);
    let policy = (!text.is_empty())
        .then(|| ReplicationPolicy::parse(&text))
        .transpose()
        .map_err(AdminError::Policy)?;
    let line = |event| Ok::<_, Infallible>(serde_json::to_string(&event).unwrap_or_default() + "\n");
    Ok(Body::from_stream(r.state.replication().verify(&rule, policy, r.state.clone()).await?.map(line)))
}

async fn run(r: Request<RunRule, Site>) -> Result<RunResponse, AdminError> {
    let rule = r.parameters()?.rule;
    let names = r.json().await?.names;
    r.audited(("replication", "run"), r.state.replication().run_rule(r.actor(), &rule, &names)).await
}

async fn losses(r: Request<ListLosses, Site>) -> Result<Losses, AdminError> {
    Ok(r.state.replication().losses(&r.parameters()?.rule, &*r.state).await?)
}

async fn approve(r: Request<ApproveRule, Site>) -> Result<(), AdminError> {
    Ok(r.state.replication().approve(r.actor(), &r.parameters()?, &*r.state).await?)
}

async fn dismiss(r: Request<DismissItem, Site>) -> Result<(), AdminError> {
    let DismissItem { rule, name } = r.parameters()?;
    Ok(r.state.replication().dismiss(r.actor(), &rule, &name).await?)
}

async fn finish(r: Request<FinishRule, Site>) -> Result<(), AdminError> {
    let FinishRule { rule, revision } = r.parameters()?;
    Ok(r.state.replication().finish(r.actor(), &rule, revision, &*r.state).await?)
}

/// Rejects a deletion that a rule could undo.
pub(super) async fn check_deletion(replication: &Replication, target: &Target) -> Result<(), AdminError> {
    let Target { repo, reference } = target;
    replication
        .migrations()
        .prepare_deletion(repo, reference.as_ref())
        .await
        .map_err(AdminError::Conflict)?;
    if target.reference.is_none() {
        replication.check_repository_deletion(&target.repo).await?;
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
