//! The retention policy and its deletion plan.

use std::sync::Arc;
use std::time::SystemTime;

use axum::body::Body;
use trow_api_admin::endpoints::policy::{
    CheckRetentionPolicy, GetRetentionHistory, GetRetentionPlan, GetRetentionPolicy, PreviewRetentionPlan,
    SetRetentionPolicy,
};
use trow_api_admin::types::images::{InUseTracking, PlannedDeletion, RetentionPlan};
use trow_api_admin::types::policy::{PolicyCheck, PolicyHistory, PolicyResponse, SetPolicyResponse};
use trow_api_admin::types::target::Target;
use trow_api_policy::declaration::PolicyName;
use trow_api_policy::image_policy::LENGTH_MAX;
use trow_api_policy::retention::immutable::ImmutableTags;
use trow_api_policy::retention::plan::{Clock, PendingDeletion};
use trow_api_policy::retention::usage::Usage;
use trow_api_policy::retention::{self, RetentionPolicy};
use trow_blobs::gc::steps::StepRunner;
use trow_blobs::gc::{Settings, in_use};
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::{PolicyKind, StateError, View};
use trow_raft_types::command::HISTORY_LEVEL;
use trow_raft_types::{Applied, Command, Outcome, Rejection, RepoName};

use super::Images;
use crate::apply::manual::ManualChange;
use crate::error::AdminError;
use crate::metadata::{Committed, accepted, commit_response, read_or_stale};
use crate::request::{self, Request};
use crate::revisions;
use crate::router::Scope;

pub(crate) fn routes(routes: &mut Scope<'_, Images>) {
    routes.add(get);
    routes.add(history);
    routes.add(set);
    routes.add(check);
    routes.add(current_plan);
    routes.add(preview_plan);
}

async fn get(r: Request<GetRetentionPolicy, Images>) -> Result<PolicyResponse, AdminError> {
    revisions::get(&r.metadata, PolicyName::Retention, r.parameters()?.revision, current(&r.metadata)).await
}

async fn history(r: Request<GetRetentionHistory, Images>) -> Result<PolicyHistory, AdminError> {
    revisions::history(&r.metadata, PolicyKind::Retention).await
}

async fn set(r: Request<SetRetentionPolicy, Images>) -> Result<Committed<SetPolicyResponse>, AdminError> {
    r.state.change(replace(&r, r.parameters()?)).await
}

async fn current_plan(r: Request<GetRetentionPlan, Images>) -> Result<RetentionPlan, AdminError> {
    plan(&r.steps(), r.state.settings, r.parameters()?.after, None).await
}

async fn preview_plan(r: Request<PreviewRetentionPlan, Images>) -> Result<RetentionPlan, AdminError> {
    plan(&r.steps(), r.state.settings, r.parameters()?.after, Some(r.body())).await
}

async fn current(metadata: &Metadata) -> Result<PolicyResponse, AdminError> {
    let (view, stale) = read_or_stale(metadata).await;
    let (revision, document) = view
        .retention()?
        .map(|row| (row.revision, String::from_utf8_lossy(&row.document).into_owned()))
        .unzip();
    let warnings = blocking(move || RetentionPolicy::load(&view)?.warnings(&view)).await?;
    Ok(PolicyResponse { revision, document, warnings, stale, ..PolicyResponse::default() })
}

async fn read(body: Body) -> Result<String, AdminError> {
    request::text(body, "a retention policy", LENGTH_MAX).await
}

async fn check(r: Request<CheckRetentionPolicy, Images>) -> Result<PolicyCheck, AdminError> {
    let warnings = validate(&r.metadata, r.state.settings, &read(r.body()).await?).await?;
    Ok(PolicyCheck { warnings, ..PolicyCheck::default() })
}

/// Rejects a policy that some member cannot apply, and returns the warnings of any other.
pub(crate) async fn validate(
    metadata: &Metadata,
    settings: Settings,
    text: &str,
) -> Result<Vec<String>, AdminError> {
    let rules = RetentionPolicy::parse(text).map_err(AdminError::Policy)?;
    crate::syntax::check(metadata, "retention policy", |syntax| RetentionPolicy::parse_as(text, syntax))?;
    if !rules.ignored_pullers.is_empty() {
        metadata.check_level(HISTORY_LEVEL).map_err(|error| {
            AdminError::Conflict(format!(
                "the retention policy was not set, because it has `ignorePullsBy`: {error}"
            ))
        })?;
    }
    Ok(warnings(metadata, settings, &rules).await?)
}

async fn warnings(
    metadata: &Metadata,
    settings: Settings,
    rules: &RetentionPolicy,
) -> Result<Vec<String>, StateError> {
    let (view, policy) = (metadata.local(), rules.clone());
    let unmatched = blocking(move || policy.warnings(&view)).await?;
    let warnings = [
        (!settings.tracks_running, "images in use are not tracked, because retention.running is false"),
        (settings.interval.is_zero(), "nothing is deleted while gc.interval is 0"),
        (!settings.deletion_enabled, "nothing is deleted while registry.delete is false"),
    ];
    let warnings = warnings
        .iter()
        .filter(|(holds, _)| *holds && rules.deletion_enabled)
        .map(|(_, text)| (*text).to_owned())
        .chain(unmatched)
        .collect();
    Ok(warnings)
}

async fn replace(
    r: &Request<SetRetentionPolicy, Images>,
    query: SetRetentionPolicy,
) -> Result<Committed<SetPolicyResponse>, AdminError> {
    let text = read(r.body()).await?;
    let manual = ManualChange::check(r, PolicyName::Retention, query.is_override)?;
    let mut warnings = validate(&r.metadata, r.state.settings, &text).await?;
    warnings.extend(manual.record(r, query.revision, &text).await?);
    let applied = commit_policy(&r.metadata, r.actor(), query.revision, text).await?;
    let log_id = applied.index;
    Ok(commit_response(
        SetPolicyResponse { revision: log_id, converted: false, warnings, unconfirmed: Vec::new(), log_id },
        &applied,
    ))
}

/// Sets a validated policy if the current revision is `base`.
pub(crate) async fn commit_policy(
    metadata: &Metadata,
    actor: &str,
    base: Option<u64>,
    text: String,
) -> Result<Applied, AdminError> {
    let deletes = RetentionPolicy::parse(&text).is_ok_and(|rules| rules.deletion_enabled);
    let applied = metadata.propose(actor, Command::SetRetention { base, document: text.into() }).await?;
    if let Outcome::Rejected(Rejection::RevisionDiffers { current }) = applied.outcome {
        return Err(AdminError::Conflict(format!(
            "the retention policy was not set, because it has changed to revision {current}: see `trow retention \
             diff`"
        )));
    }
    let applied = accepted(applied)?;
    tracing::info!(revision = applied.index, deletes, "retention policy updated");
    Ok(applied)
}

/// Plans deletions under the policy in `body`, or under the current policy.
async fn plan(
    steps: &StepRunner,
    settings: Settings,
    after: Option<RepoName>,
    body: Option<Body>,
) -> Result<RetentionPlan, AdminError> {
    let rules = Arc::new(match body {
        Some(body) => RetentionPolicy::parse(&read(body).await?).map_err(AdminError::Policy)?,
        None => steps.read(RetentionPolicy::load).await?,
    });
    let deletes = deletes(&rules, settings);
    let running = in_use_tracking(&steps.metadata.local(), settings)?;
    let warnings =
        if after.is_none() { warnings(&steps.metadata, settings, &rules).await? } else { Vec::new() };
    let mut plan =
        RetentionPlan { running, deletes, due: Vec::new(), limits: Vec::new(), warnings, next: None };
    for limit in if after.is_none() { rules.limits.clone() } else { Vec::new() } {
        plan.limits.push(steps.read(move |view| Usage::read(view, limit)).await?.into());
    }
    let clock = Clock { now: SystemTime::now(), grace: settings.grace };
    let immutable = Arc::new(steps.read(ImmutableTags::load).await?);
    for repo in steps.read(move |view| view.repos(after.as_ref().map(RepoName::as_str), usize::MAX)).await? {
        let rules = rules.clone();
        let immutable = immutable.clone();
        let name = repo.clone();
        let due =
            steps.read(move |view| retention::plan::plan(view, &rules, &immutable, &name, clock)).await?.due;
        plan.due.extend(due.into_iter().map(|due| planned(&repo, due)));
        if steps.is_time_up() {
            return Ok(RetentionPlan { next: Some(repo), ..plan });
        }
    }
    Ok(plan)
}

/// Returns whether `rules` delete images with these settings.
pub(crate) fn deletes(rules: &RetentionPolicy, settings: Settings) -> bool {
    rules.deletion_enabled && settings.deletion_enabled && !settings.interval.is_zero()
}

pub(crate) fn planned(repo: &RepoName, due: PendingDeletion) -> PlannedDeletion {
    PlannedDeletion {
        image: Target::of(repo, due.reference).to_string(),
        rule: format!("delete[{}]", due.rule),
        in_ms: u64::try_from(due.notice_remaining.as_millis()).unwrap_or(u64::MAX),
    }
}

pub(crate) fn in_use_tracking(view: &View, settings: Settings) -> Result<InUseTracking, StateError> {
    Ok(match settings.tracks_running {
        false => InUseTracking::Off,
        true if in_use::is_fresh(view, settings.tick)? && !trow_api_oci::workloads::is_interrupted(view)? => {
            InUseTracking::Fresh
        }
        true => InUseTracking::Stale,
    })
}
