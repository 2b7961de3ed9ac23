//! `policy`: gets and sets the policy for images, and explains its decisions.
//!
//! A policy is parsed before it is set, so that every node can read it. An answer that no quorum confirmed is marked as stale.
//! Where the policy comes from an object in Kubernetes, it is not set here.

mod explain;

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use futures::future::BoxFuture;
use http::Uri;
use serde::Deserialize;
use trow_api_admin::types::policy::{PolicyDocument, PolicySetDocument};
use trow_api_admission::Explainer;
use trow_api_policy::image_policy::{self, Invalid, LENGTH_MAX, Policy};
use trow_raft_consensus::{Metadata, ProposeError};
use trow_raft_types::{Applied, Command, Outcome, Rejection};

use super::error::{AdminError, NO_QUORUM};
use super::metadata::{SPREAD, accepted, changed, read_or_stale};
use super::request;
pub(super) use explain::explain;

/// Where the policy comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Whoever sets it here.
    Commands,
    /// An object in Kubernetes.
    Object {
        /// Its name.
        object: String,
        /// The command that changes it.
        edit: String,
    },
    /// One of the two; it cannot be found out now.
    Unknown {
        /// The object, if there is one.
        object: String,
        /// The command that changes it.
        edit: String,
        /// Why nobody knows.
        why: String,
    },
}

/// Finds that out.
pub type AskOrigin = Arc<dyn Fn() -> BoxFuture<'static, Origin> + Send + Sync>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetQuery {
    /// The revision that must be replaced; any, if it is missing.
    revision: Option<u64>,
}

/// The present policy.
pub(super) async fn get(metadata: &Metadata, explainer: &Explainer) -> Result<PolicyDocument, AdminError> {
    let (view, stale) = read_or_stale(metadata).await;
    let Some(row) = view.policy()? else {
        return Ok(PolicyDocument { stale, ..PolicyDocument::default() });
    };
    let text = String::from_utf8_lossy(&row.document).into_owned();
    let warnings = match Policy::parse(&text) {
        Ok(policy) => explainer.warnings(&policy)?,
        Err(invalid) => unreadable(invalid),
    };
    Ok(PolicyDocument { revision: Some(row.revision), document: Some(text), warnings, stale })
}

/// Replaces the policy, if it still has the revision that the query names.
pub(super) async fn set(
    metadata: &Metadata,
    actor: &str,
    explainer: &Explainer,
    origin: &AskOrigin,
    uri: &Uri,
    body: Body,
) -> Result<Response, AdminError> {
    let base = request::query::<SetQuery>(uri)?.revision;
    let text = request::text(body, "a policy", LENGTH_MAX).await?;
    let doubt = may_be_set_here(origin().await)?;
    let converted = image_policy::convert(&text).map_err(AdminError::Policy)?;
    let (document, converted) = match converted {
        Some(document) => (document, true),
        None => (text, false),
    };
    let policy = Policy::parse(&document).map_err(AdminError::Policy)?;
    let (applied, mut warnings) = change(metadata, explainer, actor, base, document, &policy).await?;
    warnings.extend(doubt);
    let log_id = applied.index;
    Ok(changed(PolicySetDocument { revision: log_id, converted, warnings, log_id }, &applied))
}

/// Makes `document`, which was read as `policy`, the policy of the cluster on behalf of `actor`, if the present one has the
/// revision `base`. Returns what is odd about it, too, once every node that can be reached decides by it.
///
/// # Errors
/// The policy was not set, or nobody knows whether it was.
pub async fn change(
    metadata: &Metadata,
    explainer: &Explainer,
    actor: &str,
    base: Option<u64>,
    document: String,
    policy: &Policy,
) -> Result<(Applied, Vec<String>), AdminError> {
    check_level(metadata, policy)?;
    // Before it is set, so that an error means that it was not set.
    let warnings = explainer.warnings(policy)?;
    let command = Command::SetPolicy { base, document: document.into() };
    let applied = metadata.propose(actor, command).await.map_err(not_set)?;
    if let (Some(base), Outcome::Rejected(Rejection::RevisionDiffers { current })) = (base, &applied.outcome)
    {
        return Err(AdminError::Conflict(other_revision(base, *current)));
    }
    let applied = accepted(applied)?;
    metadata.wait_applied_everywhere(applied.index, SPREAD).await;
    tracing::info!(revision = applied.index, by = actor, warnings = warnings.len(), "image policy updated");
    Ok((applied, warnings))
}

/// Refuses to set a policy that comes from an object. A warning says that it may come from one: an API server that does not
/// answer must keep nobody from opening a policy.
fn may_be_set_here(origin: Origin) -> Result<Option<String>, AdminError> {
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

/// Refuses a policy that a node of the cluster may be too old to read: that node would deny every image.
///
/// # Errors
/// It needs a higher feature level: when there will be one.
pub fn check_level(metadata: &Metadata, policy: &Policy) -> Result<(), AdminError> {
    metadata.check_level(policy.level()).map_err(|error| {
        AdminError::Conflict(format!("the policy was not set, because `match` uses a selector: {error}"))
    })
}

/// The error when a policy was not set, or nobody knows whether it was.
fn not_set(error: ProposeError) -> AdminError {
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

fn other_revision(base: u64, current: u64) -> String {
    match (base, current) {
        (_, 0) => format!("expected revision {base}, but no policy is set: use revision 0"),
        (0, _) => format!("a policy already exists with revision {current}: review it and use that revision"),
        _ => format!(
            "the policy is now at revision {current}, not {base}: review the changes and use that revision"
        ),
    }
}
