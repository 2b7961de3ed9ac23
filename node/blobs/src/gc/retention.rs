//! Enforces the retention policy, one repository at a time: starts and cancels notice periods, and deletes
//! images.

use std::sync::Arc;
use std::time::SystemTime;

use trow_api_policy::retention::RetentionPolicy;
use trow_api_policy::retention::immutable::ImmutableTags;
use trow_api_policy::retention::plan::{Clock, PendingDeletion, Plan, plan};
use trow_raft_state::{StateError, View};
use trow_raft_types::limits::STEP;
use trow_raft_types::{Command, Reference, RepoKind, RepoName};

use super::Settings;
use super::in_use::{self, ListWorkloads};
use super::steps::{GcError, StepRunner};

/// Makes one pass over all repositories.
pub async fn run(
    steps: &StepRunner,
    settings: Settings,
    workloads: Option<&ListWorkloads>,
) -> Result<(), GcError> {
    let load = |view: &View| Ok((revisions(view)?, RetentionPolicy::load(view)?, ImmutableTags::load(view)?));
    let (loaded, rules, immutable) = steps.read(load).await?;
    let rules = Arc::new(rules);
    let immutable = Arc::new(immutable);
    if loaded.0 == 0 {
        return Ok(());
    }
    for repo in steps.read(|view| view.repos(None, usize::MAX)).await? {
        let planned = || {
            let rules = rules.clone();
            let immutable = immutable.clone();
            let repo = repo.clone();
            let clock = Clock { now: SystemTime::now(), grace: settings.grace };
            steps.read(move |view| {
                // A secondary receives the deletions of its primary's retention.
                let is_copied = repo.kind() == RepoKind::Local && view.is_secondary()?;
                // A changed policy ends the pass, and leaves the notice periods to the next one.
                let is_current = revisions(view)? == loaded;
                let plan = if is_current && !is_copied {
                    plan(view, &rules, &immutable, &repo, clock)?
                } else {
                    Plan::default()
                };
                Ok((plan, view.applied()?))
            })
        };
        let (Plan { due, no_longer_due: saved }, _) = planned().await?;
        for some in saved.chunks(STEP) {
            steps.commit(Command::SetDue { add: Vec::new(), remove: with_repo(&repo, some) }).await?;
        }
        for some in references_where(&due, |one| !one.notice_started).chunks(STEP) {
            steps.commit(Command::SetDue { add: with_repo(&repo, some), remove: Vec::new() }).await?;
        }
        let is_over = |one: &PendingDeletion| one.notice_started && one.notice_remaining.is_zero();
        if !rules.deletion_enabled || !settings.deletion_enabled || !due.iter().any(is_over) {
            continue;
        }
        // A failure to list workloads must not be mistaken for no images in use. Plan again with the fresh list.
        if !in_use::update(steps, workloads).await? {
            tracing::warn!(%repo, "retention paused because Kubernetes workloads cannot be listed");
            continue;
        }
        let (Plan { due, .. }, planned) = planned().await?;
        for some in references_where(&due, is_over).chunks(STEP) {
            steps.commit(Command::DeleteDue { references: with_repo(&repo, some), planned }).await?;
            let what: Vec<String> = some.iter().map(Reference::to_string).collect();
            tracing::info!(%repo, ?what, "retention deleted images");
        }
    }
    Ok(())
}

/// Returns the revisions of the retention policy and the access policy.
fn revisions(view: &View) -> Result<(u64, u64), StateError> {
    Ok((view.retention_revision()?, view.access_versions()?.document))
}

fn references_where(due: &[PendingDeletion], is_one: impl Fn(&PendingDeletion) -> bool) -> Vec<Reference> {
    due.iter().filter(|one| is_one(one)).map(|one| one.reference.clone()).collect()
}

fn with_repo(repo: &RepoName, references: &[Reference]) -> Vec<(RepoName, Reference)> {
    references.iter().map(|reference| (repo.clone(), reference.clone())).collect()
}
