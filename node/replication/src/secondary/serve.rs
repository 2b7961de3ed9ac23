//! The primary's side: the pages that a secondary reads.

use std::time::{Duration, Instant};

use trow_api_admin::endpoints::secondary::{
    GetSuccessor, ListInventory, ListReleaseAges, ListRepositoryInventory,
};
use trow_api_admin::types::secondary::{
    InventoryEntry, PrimaryPage, RepositoryHash, SharedValue, SiteRole, Successor,
};
use trow_api_oci::migration::Rules as _;
use trow_raft_consensus::blocking;
use trow_raft_state::View;
use trow_raft_types::{Reference, Rejection, RepoKind, RepoName};

use super::{Primary, acknowledgements, inventory, release_ages};
use crate::Replication;
use crate::error::RequestError;
use crate::requests::READ_TIMEOUT;

/// The maximum number of entries in a page of an inventory.
const PAGE_MAX: usize = 5000;
/// The time after which a page of hashes ends early.
const PAGE_TIME: Duration = Duration::from_secs(2);

impl Replication {
    /// Returns a page with the items and the cursor that `read` finds after a quorum read.
    ///
    /// # Errors
    /// Fails without a quorum, or during a restore, when the cluster is not yet what it will be. The other pages also
    /// fail if a parameter is invalid.
    pub async fn primary_page<T: Send + 'static>(
        &self,
        nonce: u64,
        read: impl FnOnce(&View) -> Result<(Vec<T>, Option<String>), RequestError> + Send + 'static,
    ) -> Result<PrimaryPage<T>, RequestError> {
        let view = self.0.metadata.read(READ_TIMEOUT).await?;
        let is_migrating = self.progress()?.is_some();
        blocking(move || {
            let Some(cluster) = view.cluster()?.filter(|_| view.is_restoring().is_ok_and(|is| !is)) else {
                return Err(RequestError::Conflict(Rejection::Restoring.to_string()));
            };
            let role = match view.secondary_rule()? {
                None => SiteRole::Primary,
                Some((_, rule)) if view.is_held(&rule)? => SiteRole::ReadOnly,
                Some(_) => SiteRole::Secondary,
            };
            let (items, next) = read(&view)?;
            Ok(PrimaryPage {
                nonce,
                cluster,
                index: view.applied()?,
                acknowledged: acknowledgements::all(&view)?,
                role,
                promoted_after: view.promoted_after()?,
                is_migrating,
                items,
                next,
            })
        })
        .await
    }

    /// Returns a page with the site that this cluster's `secondary` rule names, if that responds.
    ///
    /// # Errors
    /// See [`Replication::primary_page`].
    pub async fn successor(&self, query: GetSuccessor) -> Result<PrimaryPage<Successor>, RequestError> {
        let (rule, mut found) = (self.0.metadata.read(READ_TIMEOUT).await?.secondary_rule()?, Vec::new());
        if let Some((name, _)) = rule {
            let remote = Primary::observed(self.unfinished_rule(&name).await?);
            match remote.page(|nonce| ListReleaseAges { since: u64::MAX, nonce, after: None }).await {
                Ok(page) => found.push(Successor { cluster: page.cluster }),
                Err(cause) => tracing::warn!(rule = name, %cause, "failed to reach the next primary"),
            }
        }
        self.primary_page(query.nonce, move |_| Ok((found, None))).await
    }

    /// Returns a page of repositories.
    ///
    /// # Errors
    /// See [`Replication::primary_page`].
    pub async fn inventory(&self, query: ListInventory) -> Result<PrimaryPage<RepositoryHash>, RequestError> {
        let (cx, after) = (self.0.clone(), query.after.as_deref().map(parse).transpose()?);
        self.primary_page(query.nonce, move |view| {
            let (mut items, began) = (Vec::new(), Instant::now());
            for found in cx.hashes.after(view, after) {
                let (repo, hash) = found?;
                let next =
                    (items.len() + 1 == PAGE_MAX || began.elapsed() > PAGE_TIME).then(|| repo.to_string());
                items.push(RepositoryHash { repo, hash });
                if next.is_some() {
                    return Ok((items, next));
                }
            }
            Ok((items, None))
        })
        .await
    }

    /// Returns a page of a repository's tags and manifests.
    ///
    /// # Errors
    /// See [`Replication::primary_page`].
    pub async fn repository_inventory(
        &self,
        query: ListRepositoryInventory,
    ) -> Result<PrimaryPage<InventoryEntry>, RequestError> {
        let (repo, after): (RepoName, Option<Reference>) =
            (parse(&query.repo)?, query.after.as_deref().map(parse).transpose()?);
        if repo.kind() != RepoKind::Local {
            return Err(RequestError::Invalid(format!("{repo} is reserved, and each site has its own")));
        }
        self.primary_page(query.nonce, move |view| {
            let items = inventory::entries(view, &repo, after.as_ref())?
                .take(PAGE_MAX)
                .collect::<Result<Vec<_>, _>>()?;
            let next = items.get(PAGE_MAX - 1).map(|last| inventory::reference(last).to_string());
            Ok((items, next))
        })
        .await
    }

    /// Returns a page of the records of release ages.
    ///
    /// # Errors
    /// See [`Replication::primary_page`].
    pub async fn release_ages(
        &self,
        query: ListReleaseAges,
    ) -> Result<PrimaryPage<SharedValue>, RequestError> {
        let ListReleaseAges { since, nonce, after } = query;
        self.primary_page(nonce, move |view| Ok(release_ages::page(view, since, after.as_deref())?)).await
    }
}

pub(super) fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, RequestError> {
    text.parse().map_err(|why| RequestError::Invalid(format!("{text:?}: {why}")))
}
