//! `policy`: gets and sets the image policy, and explains its decisions.
//!
//! A policy is parsed before it is set, so that every node can read it. A response that no quorum confirmed is
//! marked as stale. A policy that a Kubernetes object manages cannot be set here.

mod explain;
mod warnings;

use std::sync::Arc;

use futures::future::{BoxFuture, OptionFuture};
use trow_api_admin::endpoints::policy::{
    CheckImagePolicy, GetImagePolicy, GetImagePolicyHistory, SetImagePolicy,
};
use trow_api_admin::types::errors::NO_QUORUM;
use trow_api_admin::types::policy::{PolicyCheck, PolicyHistory, PolicyResponse, SetPolicyResponse};
use trow_api_admission::Explainer;
use trow_api_policy::declaration::PolicyName;
use trow_api_policy::image_policy::{self, Invalid, LENGTH_MAX, Policy};
use trow_cache::cooldown::ReleaseJobs;
use trow_kubernetes::Origin;
use trow_raft_consensus::{Metadata, ProposeError};
use trow_raft_state::PolicyKind;
use trow_raft_types::command::{MUTATE_LEVEL, PRESENCE_LEVEL, SCAN_LEVEL, TRUST_LEVEL, WORKLOADS_LEVEL};
use trow_raft_types::{Applied, Command, Outcome, Rejection, clock};

pub use warnings::PolicyWarnings;

use super::error::AdminError;
use super::metadata::{PROPAGATION_TIMEOUT, accepted, commit_response, read_or_stale};
use super::request::{self, Request};
use super::revisions;
use super::router::Scope;
use crate::apply::manual::ManualChange;
use crate::metadata::Committed;
use crate::stats::StatsCollector;

/// Determines the source of the image policy.
pub type GetPolicySource = Arc<dyn Fn() -> BoxFuture<'static, Origin> + Send + Sync>;

/// The state of the image policy's routes.
pub struct ImagePolicy {
    /// Evaluates the policy as the admission webhook does.
    pub explainer: Explainer,
    /// Reports whether a Kubernetes object manages the policy.
    pub source: GetPolicySource,
    /// Collects the images that the members have reviewed.
    pub stats: StatsCollector,
    /// Records the images that a minimum release age must not deny.
    pub releases: Option<ReleaseJobs>,
}

impl ImagePolicy {
    /// Rejects a policy that cannot be set, and returns the warnings of any other.
    pub(crate) async fn check(&self, document: &str) -> Result<Vec<String>, AdminError> {
        let policy = Policy::parse(document).map_err(AdminError::Policy)?;
        policy.check_new().map_err(AdminError::Policy)?;
        check_settable(&self.stats.metadata, &self.explainer, document, &policy)?;
        self.preview(&policy).await
    }

    /// Returns the warnings for a policy that is not being set.
    async fn preview(&self, policy: &Policy) -> Result<Vec<String>, AdminError> {
        let doubt = OptionFuture::from(self.releases.as_ref().map(|it| it.before_change(policy))).await;
        Ok(self.explainer.warnings(policy)?.into_iter().chain(doubt.flatten()).collect())
    }
}

pub(crate) fn routes(routes: &mut Scope<'_, ImagePolicy>) {
    routes.add(get);
    routes.add(history);
    routes.add(set);
    routes.add(check);
    routes.add(explain::explain);
}

async fn get(r: Request<GetImagePolicy, ImagePolicy>) -> Result<PolicyResponse, AdminError> {
    revisions::get(
        &r.metadata,
        PolicyName::Image,
        r.parameters()?.revision,
        current(&r.metadata, &r.state.explainer),
    )
    .await
}

async fn history(r: Request<GetImagePolicyHistory, ImagePolicy>) -> Result<PolicyHistory, AdminError> {
    revisions::history(&r.metadata, PolicyKind::Policy).await
}

/// Returns the current policy.
async fn current(metadata: &Metadata, explainer: &Explainer) -> Result<PolicyResponse, AdminError> {
    let (view, stale) = read_or_stale(metadata).await;
    let Some(row) = view.policy()? else {
        return Ok(PolicyResponse { stale, ..PolicyResponse::default() });
    };
    let text = String::from_utf8_lossy(&row.document).into_owned();
    let warnings = match Policy::parse(&text) {
        Ok(policy) => explainer.warnings(&policy)?,
        Err(invalid) => unreadable(invalid),
    };
    Ok(PolicyResponse {
        revision: Some(row.revision),
        document: Some(text),
        warnings,
        stale,
        ..PolicyResponse::default()
    })
}

/// Checks a policy like [`set`], without setting it.
async fn check(r: Request<CheckImagePolicy, ImagePolicy>) -> Result<PolicyCheck, AdminError> {
    let body = r.body();
    let text = request::text(body, "a policy", LENGTH_MAX).await?;
    let converted = image_policy::convert(&text).map_err(AdminError::Policy)?;
    let mut warnings = r.state.check(converted.as_ref().unwrap_or(&text)).await?;
    // A file is also checked before it is put into the Kubernetes object that manages the policy.
    warnings
        .extend(check_source((r.state.source)().await).unwrap_or_else(|managed| Some(managed.to_string())));
    Ok(PolicyCheck { warnings, converted, changes: None })
}

/// Replaces the policy, if it still has the revision that the query names.
async fn set(r: Request<SetImagePolicy, ImagePolicy>) -> Result<Committed<SetPolicyResponse>, AdminError> {
    let metadata = &r.metadata;
    let actor = r.actor();
    let ImagePolicy { explainer, source: origin, releases, .. } = &*r.state;
    let SetImagePolicy { revision: base, is_override } = r.parameters()?;
    let body = r.body();
    let text = request::text(body, "a policy", LENGTH_MAX).await?;
    let doubt = check_source(origin().await)?;
    let manual = ManualChange::check(&r, PolicyName::Image, is_override)?;
    let converted = image_policy::convert(&text).map_err(AdminError::Policy)?;
    let (document, converted) = match converted {
        Some(document) => (document, true),
        None => (text, false),
    };
    let policy = Policy::parse(&document).map_err(AdminError::Policy)?;
    policy.check_new().map_err(AdminError::Policy)?;
    check_settable(metadata, explainer, &document, &policy)?;
    let drift = manual.record(&r, base, &document).await?;
    let (applied, mut warnings) =
        commit_policy(metadata, (explainer, releases.as_ref()), actor, base, document, &policy).await?;
    warnings.extend(doubt.into_iter().chain(drift));
    let log_id = applied.index;
    Ok(commit_response(
        SetPolicyResponse { revision: log_id, converted, warnings, unconfirmed: Vec::new(), log_id },
        &applied,
    ))
}

/// Sets `document`, parsed as `policy`, on behalf of `actor` if the current revision is `base`. Waits for all
/// reachable nodes to apply it, and returns the result with any warnings.
///
/// # Errors
/// Fails if the policy was not set, or the outcome is unknown.
pub async fn commit_policy(
    metadata: &Metadata,
    (explainer, releases): (&Explainer, Option<&ReleaseJobs>),
    actor: &str,
    base: Option<u64>,
    document: String,
    policy: &Policy,
) -> Result<(Applied, Vec<String>), AdminError> {
    check_settable(metadata, explainer, &document, policy)?;
    let doubt = OptionFuture::from(releases.map(|releases| releases.before_change(policy))).await;
    // Compute warnings first, so that an error means that the policy was not set.
    let mut warnings = explainer.warnings(policy)?;
    warnings.extend(doubt.flatten());
    let command = Command::SetPolicy { base, document: document.into() };
    let applied = metadata.propose(actor, command).await.map_err(propose_error)?;
    if let (Some(base), Outcome::Rejected(Rejection::RevisionDiffers { current })) = (base, &applied.outcome)
    {
        return Err(AdminError::Conflict(revision_conflict_message(base, *current)));
    }
    let applied = accepted(applied)?;
    metadata.wait_applied_everywhere(applied.index, PROPAGATION_TIMEOUT).await;
    OptionFuture::from(releases.map(|releases| releases.after_change(policy))).await;
    tracing::info!(revision = applied.index, by = actor, warnings = warnings.len(), "image policy updated");
    Ok((applied, warnings))
}

/// Rejects the change if a Kubernetes object manages the policy. Only warns if that is unknown, because an
/// unreachable API server must not prevent relaxing the policy.
pub(crate) fn check_source(origin: Origin) -> Result<Option<String>, AdminError> {
    match origin {
        Origin::Commands => Ok(None),
        Origin::Object { object, edit } => Err(AdminError::Conflict(format!(
            "the policy is managed by {object}: edit it with `{edit}`. If that object is deleted, its policy \
             remains in effect and can be changed here"
        ))),
        Origin::Unknown { object, edit, why } => Ok(Some(format!(
            "failed to check whether {object} exists: {why}. If it does, it will override this policy once the API \
             is reachable: also update it with `{edit}`"
        ))),
    }
}

/// Rejects a valid policy that this cluster cannot enforce now.
fn check_settable(
    metadata: &Metadata,
    explainer: &Explainer,
    document: &str,
    policy: &Policy,
) -> Result<(), AdminError> {
    check_level(metadata, document, policy)?;
    if policy.needs_scans() && !explainer.has_scans() {
        let why = "the policy was not set, because it has `vulnerabilities` and scanning is disabled: set scan.enabled";
        return Err(AdminError::Conflict(why.to_owned()));
    }
    policy.check_exceptions(clock::now_seconds()).map(drop).map_err(AdminError::Policy)
}

/// Rejects a policy that a member may be too old to parse, since that member would deny every image.
///
/// # Errors
/// Fails if the policy requires a higher feature level. The message says when that will be active.
pub fn check_level(metadata: &Metadata, document: &str, policy: &Policy) -> Result<(), AdminError> {
    super::syntax::check(metadata, "policy", |syntax| Policy::parse_as(document, syntax))?;
    metadata.check_level(policy.level()).map_err(|error| {
        let what = match policy.level() {
            WORKLOADS_LEVEL => "it has `vulnerabilityControllers` or an exception for a package",
            PRESENCE_LEVEL => "a `sourceRepository` has no scheme",
            MUTATE_LEVEL => "a rule or namespace has `mutate`",
            TRUST_LEVEL => "it has `minimumReleaseAge`, `identities` or `attestations`",
            SCAN_LEVEL => "it has `vulnerabilities` or exceptions",
            _ => "`match` uses a selector",
        };
        AdminError::Conflict(format!("the policy was not set, because {what}: {error}"))
    })
}

/// Maps a failed or indeterminate proposal to an error.
fn propose_error(error: ProposeError) -> AdminError {
    let unavailable = AdminError::Unavailable;
    match error {
        ProposeError::NoLeader => {
            unavailable(format!("the policy was not set: {NO_QUORUM}, and retry once the quorum is restored"))
        }
        ProposeError::Busy => unavailable(format!("the policy was not set: {error}; try again")),
        ProposeError::Unknown(why) => unavailable(format!(
            "it is unknown whether the policy was set: {why}. Check with `trow policy get` once the quorum is \
             restored. Retrying is safe, and a retry with a revision fails if the first attempt succeeded"
        )),
        other => other.into(),
    }
}

fn unreadable(invalid: Vec<Invalid>) -> Vec<String> {
    invalid.iter().map(|invalid| format!("this version cannot parse it: {invalid}")).collect()
}

fn revision_conflict_message(base: u64, current: u64) -> String {
    match (base, current) {
        (_, 0) => format!("expected revision {base}, but no policy is set: use revision 0"),
        (0, _) => format!("a policy already exists with revision {current}: review it and use that revision"),
        _ => format!(
            "the policy is now at revision {current}, not {base}: review the changes and use that revision"
        ),
    }
}
