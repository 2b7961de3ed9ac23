//! `apply`: makes the cluster match a declaration, for `trow apply` and for the chart.
//!
//! `plan` compares the declaration with one view of the metadata, and runs the checks of each `set`. `execute` then
//! commits the steps one by one.
//!
//! - **Invariant:** after any step, the cluster grants no more than it did before, or will at the end.
//! - **Invariant:** a cluster that matches the declaration gets no log entry.

mod chart;
mod execute;
mod lease;
pub(crate) mod manual;
pub(crate) mod owner;
mod pins;
mod plan;
mod policies;
mod pruned;
mod robots;
mod roots;
mod status;

use std::collections::BTreeMap;
use std::sync::Arc;

use trow_api_admin::endpoints::apply::ApplyDeclaration;
use trow_api_admin::types::apply::{ApplyRequest, ApplyResponse};
use trow_api_oci::Auth;
use trow_api_policy::access::Permissions;
use trow_api_policy::declaration::{CHART, Declaration, PolicyName, TOTAL_MAX};
use trow_api_spec::Prefixes;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_types::Origin;
use trow_replication::Replication;

pub use chart::initial_commands;
pub(crate) use chart::{has_replaced_placeholder, wait_for_first_attempt};
pub(crate) use robots::{REVOKED, common_part};
pub use status::DeclarationHealth;
pub(crate) use status::DeclarationStatus;

use crate::error::AdminError;
use crate::images::Images;
use crate::policy::ImagePolicy;
use crate::request::{self, Request};
use crate::router::Scope;

/// The maximum size of a request. JSON escapes a newline or a quote as two bytes, and the trust roots come on top.
const REQUEST_MAX: usize = 3 * TOTAL_MAX;

/// Applies declarations with the components that set each kind of object.
pub struct Applier {
    /// Validates the access policy.
    pub auth: Auth,
    /// The repository prefixes that map to upstream registries.
    pub prefixes: Prefixes,
    /// Sets the image policy.
    pub image_policy: Arc<ImagePolicy>,
    /// The settings that the retention policy depends on.
    pub images: Images,
    /// Sets the replication policy.
    pub replication: Replication,
}

/// A declaration with everything that it refers to.
#[derive(Clone)]
struct Input {
    declaration: Declaration,
    /// The content of each robot account's secret file or Secret.
    secrets: BTreeMap<String, String>,
    /// The content of each trust root's file.
    root_files: BTreeMap<String, String>,
    /// Whether a Kubernetes object manages the image policy.
    image_origin: trow_kubernetes::Origin,
    prune: bool,
    /// The permissions with which the access policy is checked.
    caller: Permissions,
    /// The name in the history and the audit log.
    actor: String,
}

impl Applier {
    fn metadata(&self) -> &Metadata {
        &self.auth.parts().metadata
    }

    /// Asks the Kubernetes API only if the image policy is declared.
    async fn image_origin(&self, declaration: &Declaration) -> trow_kubernetes::Origin {
        match declaration.policies.contains_key(&PolicyName::Image) {
            true => (self.image_policy.source)().await,
            false => trow_kubernetes::Origin::Commands,
        }
    }
}

pub(crate) fn routes(routes: &mut Scope<'_, Applier>) {
    routes.add(apply);
}

async fn apply(r: Request<ApplyDeclaration, Applier>) -> Result<ApplyResponse, AdminError> {
    let body = request::text(r.body(), "the request", REQUEST_MAX).await?;
    let ApplyRequest { files, source, secrets, trust_roots, prune, dry_run } = serde_json::from_str(&body)
        .map_err(|why| AdminError::BadRequest(format!("invalid request: {why}")))?;
    let declaration = blocking(move || Declaration::parse(&files, source.as_deref())).await;
    let declaration = declaration.map_err(|errors| AdminError::BadRequest(errors.to_string()))?;
    if declaration.is_chart() {
        return Err(AdminError::BadRequest(format!(
            "the source {CHART} is reserved for the chart: choose another name"
        )));
    }
    let source = declaration.source.clone();
    let (caller, actor) = (r.permissions.clone(), r.actor().to_owned());
    let image_origin = r.state.image_origin(&declaration).await;
    let input = Input { declaration, secrets, root_files: trust_roots, image_origin, prune, caller, actor };
    let plan = if dry_run {
        r.state.plan(input).await?
    } else {
        // A client that disconnects must not leave accounts without their new groups, perhaps its own.
        let applier = r.state.clone();
        let run = async move { applier.apply(input, &|| true).await };
        let task = tokio::spawn(Origin::current().unwrap_or_default().scope(run));
        task.await
            .map_err(|why| AdminError::Unavailable(format!("the changes were interrupted: {why}")))??
    };
    Ok(ApplyResponse {
        source,
        dry_run,
        changes: plan.changes,
        warnings: [plan.skipped, plan.warnings].concat(),
        unconfirmed: plan.unconfirmed,
    })
}
