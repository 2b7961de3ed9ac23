//! Rejects pushes to repositories that have reached their quota.
//!
//! Each node computes usage independently and ignores uploads in progress, so concurrent pushes can exceed a
//! quota. Exact accounting made concurrent pushes fail in Harbor (goharbor/harbor#19902).

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use trow_api_policy::access::Verb;
use trow_api_policy::retention::unused::UnusedManifests;
use trow_api_policy::retention::usage::{self, QuotaReport, Usage};
use trow_api_policy::size::human_bytes;
use trow_api_spec::{Error, Problem};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::NewManifest;
use trow_raft_types::{Digest, RepoName};

use super::cached_count::CachedCount;
use crate::auth::Sender;

/// The maximum time that a push waits for usage to be computed.
const USAGE_TIMEOUT: Duration = Duration::from_millis(250);

/// Checks pushes against the quotas.
pub struct Quotas(CachedCount<Arc<QuotaReport>>);

impl Default for Quotas {
    fn default() -> Quotas {
        Quotas(CachedCount::new(|view| QuotaReport::read(view).map(Arc::new)))
    }
}

impl Quotas {
    /// Fails with 403 if a quota of the repository has no space for a blob of `length` bytes, which may be unknown.
    /// `sender` is `None` for a replication rule.
    pub async fn check_upload(
        &self,
        metadata: &Metadata,
        sender: Option<&Sender>,
        repo: &RepoName,
        length: u64,
    ) -> Result<(), Error> {
        let Some(report) = self.report(metadata, repo).await? else { return Ok(()) };
        for usage in report.of(repo) {
            let exceeds = |bytes: u64| bytes.saturating_add(length.max(1)) > usage.quota.size;
            if exceeds(usage.used) {
                let needed = if length > 0 {
                    format!(" (the blob needs {})", human_bytes(length))
                } else {
                    String::new()
                };
                let remedy = format!("delete images or ask for a higher limit{needed}");
                let (view, usage, sender, repo) =
                    (metadata.local(), usage.clone(), sender.cloned(), repo.clone());
                return blocking(move || Err(full(&view, &usage, sender.as_ref(), &repo, &remedy)?)).await;
            }
            if exceeds(usage.unreferenced) {
                let remedy = format!(
                    "the blobs of unfinished pushes ({}) are also limited to that size: find and free them \
                     in the console or with `trow quota`, or ask for a higher limit",
                    human_bytes(usage.unreferenced)
                );
                return Err(exceeded(usage, &remedy));
            }
        }
        Ok(())
    }

    /// Fails with 403 if the manifest would make a quota of the repository exceed its limit by more than one blob.
    /// Most clients do not declare the size of an upload, so one blob can always exceed the limit.
    pub async fn check_manifest(
        &self,
        metadata: &Metadata,
        sender: Option<&Sender>,
        repo: &RepoName,
        manifest: &NewManifest,
    ) -> Result<(), Error> {
        let Some(report) = self.report(metadata, repo).await? else { return Ok(()) };
        let blobs: Vec<Digest> =
            manifest.blobs.iter().chain(manifest.foreign_layers.iter().flatten()).copied().collect();
        let (view, sender, repo) = (metadata.local(), sender.cloned(), repo.clone());
        let check = move || {
            for usage in report.of(&repo) {
                let (total, largest) = added_bytes(&view, usage, &repo, &blobs)?;
                if total > 0 && usage.used.saturating_add(total - largest) > usage.quota.size {
                    let remedy = format!(
                        "the image adds {}: delete images or ask for a higher limit",
                        human_bytes(total)
                    );
                    return Err(full(&view, usage, sender.as_ref(), &repo, &remedy)?);
                }
            }
            Ok(())
        };
        blocking(check).await
    }

    /// Returns whether `blob` already counts towards all quotas of the repository.
    pub(crate) fn already_count(
        &self,
        metadata: &Metadata,
        repo: &RepoName,
        blob: Option<Digest>,
    ) -> Result<bool, StateError> {
        let Some((report, blob)) = self.0.last().zip(blob) else { return Ok(false) };
        let view = metadata.local();
        report
            .of(repo)
            .try_fold(true, |all, usage| Ok(all && usage::is_counted(&view, &usage.quota, repo, &blob)?))
    }

    /// Returns the usage, unless no quota applies to the repository or the first count is not finished.
    async fn report(
        &self,
        metadata: &Metadata,
        repo: &RepoName,
    ) -> Result<Option<Arc<QuotaReport>>, StateError> {
        let revision = metadata.local().retention_revision()?;
        let is_free =
            |report: Arc<QuotaReport>| report.revision == revision && report.of(repo).next().is_none();
        if revision == 0 || self.0.last().is_some_and(is_free) {
            return Ok(None);
        }
        Ok(self.0.get(metadata, USAGE_TIMEOUT).await)
    }
}

/// Returns the total size of the `blobs` in `repo` that the quota does not count yet, and the size of the largest.
fn added_bytes(
    view: &View,
    usage: &Usage,
    repo: &RepoName,
    blobs: &[Digest],
) -> Result<(u64, u64), StateError> {
    let (mut total, mut largest) = (0_u64, 0);
    for blob in blobs {
        if view.link(repo, blob)?.is_some() && !usage::is_counted(view, &usage.quota, repo, blob)? {
            let size = view.blob(blob)?.map_or(0, |row| row.size);
            (total, largest) = (total.saturating_add(size), largest.max(size));
        }
    }
    Ok((total, largest))
}

async fn blocking(check: impl FnOnce() -> Result<(), Error> + Send + 'static) -> Result<(), Error> {
    tokio::task::spawn_blocking(check).await.map_err(|cause| Error::internal(&cause))?
}

/// Returns the error for a full quota. It names the unused manifests in the repositories that the sender can push to.
fn full(
    view: &View,
    usage: &Usage,
    sender: Option<&Sender>,
    repo: &RepoName,
    remedy: &str,
) -> Result<Error, StateError> {
    let Some(sender) = sender else { return Ok(exceeded(usage, remedy)) };
    let mut others = usage.repos.clone();
    others.retain(|other| other != repo && sender.permissions.may(Verb::Create, other));
    let (in_scope, out_of_scope): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|other| sender.may_upload(other));
    let unused = UnusedManifests::find(view, &[vec![repo.clone()], in_scope].concat())?.advice();
    let advice = match unused {
        Some(advice) => format!("; {advice}"),
        // A token must reveal nothing about repositories outside its scopes.
        None if !out_of_scope.is_empty() => {
            "; `trow quota list` names any platforms that no tag or index uses".to_owned()
        }
        None => String::new(),
    };
    Ok(exceeded(usage, &format!("{remedy}{advice}")))
}

fn exceeded(usage: &Usage, remedy: &str) -> Error {
    let (repos, used, size) = (usage.quota.repos.to_strings(), usage.used, usage.quota.size);
    let why = format!(
        "quota exceeded for {}: {} of {} used; {remedy}",
        repos.join(", "),
        human_bytes(used),
        human_bytes(size)
    );
    Error::new(Problem::Denied, why)
        .detail(json!({ "repos": repos, "used": used, "unreferenced": usage.unreferenced, "limit": size }))
}
