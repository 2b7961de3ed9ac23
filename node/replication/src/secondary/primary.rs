//! The client for the primary's admin API.
//!
//! **Invariant:** it returns a page only if that answers this very request, and continues the history of the earlier
//! pages. Anything else, including a 404, is an error.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use trow_api_admin::client::{Call, IntoCall};
use trow_api_admin::endpoint::Json;
use trow_api_admin::endpoints::secondary::{
    Acknowledge, GetSuccessor, ListInventory, ListRepositoryInventory,
};
use trow_api_admin::types::secondary::{PrimaryPage, SiteRole};
use trow_cache::upstream::UpstreamError;
use trow_raft_state::View;
use trow_raft_state::replication::RuleRow;
use trow_raft_types::replication::{PrimaryPosition, RuleStep, SecondaryStep};
use trow_raft_types::{ClusterId, Digest, RepoKind, RepoName};

use super::inventory::Inventory;
use crate::error::CopyError;
use crate::rule::RuleHandle;

/// The maximum number of pages in one list.
const PAGES_MAX: usize = 10_000;

/// The primary of a `secondary` rule.
pub struct Primary {
    rule: Arc<RuleHandle>,
    /// Whether a page from another history holds the rule.
    is_followed: bool,
    known: Mutex<Known>,
}

/// What the primary has reported.
#[derive(Clone, Copy, Default)]
pub(super) struct Known {
    /// Its latest position.
    pub(super) position: Option<PrimaryPosition>,
    pub(super) role: Option<SiteRole>,
    pub(super) promoted_after: Option<u64>,
    pub(super) is_migrating: bool,
    /// The log index in the rule's row.
    stored: u64,
}

impl Primary {
    /// Returns the client of a running rule.
    pub(super) fn following(rule: Arc<RuleHandle>) -> Primary {
        let primary = Primary { rule, is_followed: true, known: Mutex::default() };
        primary.resume();
        primary
    }

    /// Returns a client that changes nothing. Unless the rule is held, it accepts only the stored history.
    pub(super) fn observed(rule: Arc<RuleHandle>) -> Primary {
        let primary = Primary { rule, is_followed: false, known: Mutex::default() };
        if primary.ensure_following(&primary.rule.cx.metadata.local()).is_ok() {
            primary.resume();
        }
        primary
    }

    /// Continues from the position in the rule's row, which another leader may have advanced.
    pub(super) fn resume(&self) {
        let Some(stored) = self.rule.row().ok().and_then(|row| row.primary()) else { return };
        let mut known = self.known.lock();
        known.position = known.position.filter(|latest| latest.continues(stored)).or(Some(stored));
        known.stored = stored.index;
    }

    pub(super) fn known(&self) -> Known {
        *self.known.lock()
    }

    /// Returns the name under which the rule's changes appear in the audit log.
    pub fn actor(&self) -> String {
        self.rule.actor()
    }

    /// Fails unless the rule may change this site according to `view`.
    ///
    /// # Errors
    /// Fails if the rule is held, finished or replaced.
    pub fn ensure_following(&self, view: &View) -> Result<(), CopyError> {
        match view.rule(&self.rule.rule.name)? {
            Some(row) if row.id == self.rule.id && !row.is_finished && !view.is_held(&row)? => Ok(()),
            _ => Err(CopyError::Stale),
        }
    }

    /// Stores the latest position in the rule's row.
    pub(super) async fn store_position(&self) -> Result<(), CopyError> {
        match self.known() {
            Known { position: Some(position), stored, .. } if position.index > stored => {
                self.propose(position).await
            }
            _ => Ok(()),
        }
    }

    async fn propose(&self, position: PrimaryPosition) -> Result<(), CopyError> {
        self.rule
            .commit(RuleStep::Secondary(SecondaryStep::Follow { position, base: self.known().stored }))
            .await?;
        self.known.lock().stored = position.index;
        Ok(())
    }

    /// Returns the page that `request` asks for with the given nonce.
    ///
    /// # Errors
    /// Fails for anything but a valid page.
    pub async fn page<T, E>(&self, request: impl FnOnce(u64) -> E) -> Result<PrimaryPage<T>, CopyError>
    where
        T: DeserializeOwned,
        E: IntoCall<Response = Json<PrimaryPage<T>>>,
    {
        // Every JSON implementation preserves a number of this size.
        let (nonce, earlier) = (rand::random::<u32>().into(), self.known().position);
        let page: PrimaryPage<T> = serde_json::from_slice(&self.send(request(nonce).into_call()).await?)
            .map_err(|why| self.failure(format_args!("returned an invalid or truncated list: {why}")))?;
        if page.nonce != nonce {
            return Err(
                self.failure("returned the response to another request: check the proxy in front of it")
            );
        }
        let own = self.own_id()?;
        if own == page.cluster {
            return Err(self.failure("its name leads to this cluster; set connect_to"));
        }
        let acknowledged = page.acknowledged.get(&own.to_string()).copied().unwrap_or(0);
        let position = PrimaryPosition { cluster: page.cluster, index: page.index, acknowledged };
        if earlier.is_some_and(|earlier| !position.continues(earlier)) {
            if self.is_followed {
                self.store_position().await?;
                self.propose(position).await?;
                tracing::warn!(rule = self.rule.rule.name, cluster = %page.cluster, index = page.index, "primary was replaced or rolled back");
            }
            return Err(self.failure("it was restored, recovered, replaced or rolled back"));
        }
        let mut known = self.known.lock();
        if known.position.is_none_or(|latest| position.continues(latest)) {
            *known = Known {
                position: Some(position),
                role: Some(page.role),
                promoted_after: page.promoted_after,
                is_migrating: page.is_migrating,
                ..*known
            };
        }
        Ok(page)
    }

    fn own_id(&self) -> Result<ClusterId, CopyError> {
        self.rule.cx.metadata.local().cluster()?.ok_or(CopyError::Stale)
    }

    /// Fails unless the primary accepts changes, or is read-only in order to follow this site. Otherwise another site may
    /// be the primary.
    pub(super) async fn check_role(&self) -> Result<(), CopyError> {
        let why = match self.known().role {
            Some(SiteRole::Secondary) => {
                "it is itself a secondary, so the lag is unknown: follow its primary instead"
            }
            Some(SiteRole::ReadOnly) => {
                match self.page(|nonce| GetSuccessor { nonce }).await?.items.first() {
                    Some(next) if next.cluster == self.own_id()? => return Ok(()),
                    Some(_) => {
                        "it is going to follow another site, so the lag is unknown: follow that site instead"
                    }
                    None => {
                        "it is read-only, and cannot reach the site that it is going to follow: see its log"
                    }
                }
            }
            Some(SiteRole::Primary) | None => return Ok(()),
        };
        Err(self.failure(why))
    }

    /// Makes the primary record that this site has seen its current state.
    pub(super) async fn acknowledge(&self) -> Result<(), CopyError> {
        let secondary = self.own_id()?.to_string();
        self.page(|nonce| Acknowledge { secondary, nonce }).await.map(drop)
    }

    async fn send<R>(&self, Call { method, uri, .. }: Call<R>) -> Result<bytes::Bytes, CopyError> {
        match self.rule.remote()?.background.call_admin_api(method, &uri).await {
            Ok(Some(body)) => Ok(body),
            Ok(None) => Err(self.failure("returned 404 for its inventory: it must be a current version of Trow, and any proxy must forward /-/trow/")),
            Err(UpstreamError::Denied(why)) => Err(CopyError::Outage(
                format!("{why}; the account in remote.{}.auth_file needs `cluster: [replicate]` there", self.rule.rule.remote),
                Duration::ZERO,
            )),
            Err(other) => Err(CopyError::Outage(other.to_string(), other.rate_limit_delay().unwrap_or_default())),
        }
    }

    /// Returns the items of all pages. `request` receives a nonce and a cursor.
    ///
    /// # Errors
    /// Fails unless every page is valid.
    pub async fn list<T, E>(&self, request: impl Fn(u64, Option<String>) -> E) -> Result<Vec<T>, CopyError>
    where
        T: DeserializeOwned,
        E: IntoCall<Response = Json<PrimaryPage<T>>>,
    {
        let (mut items, mut after, mut cursors) = (Vec::new(), None, HashSet::new());
        while cursors.len() < PAGES_MAX && cursors.insert(after.clone()) {
            let page = self.page(|nonce| request(nonce, after)).await?;
            items.extend(page.items);
            after = page.next;
            if after.is_none() {
                return Ok(items);
            }
        }
        Err(self.failure(format_args!("repeats a page of a list, or has more than {PAGES_MAX} pages")))
    }

    /// Returns whether the remote still has everything that a finished rule has seen of it.
    pub(super) async fn continues(&self, finished: &RuleRow) -> Result<bool, CopyError> {
        self.page(|nonce| ListInventory { nonce, after: None }).await?;
        // If this site was restored since, its acknowledgements are under its earlier ID.
        let acknowledged =
            if finished.cluster == self.own_id()?.0 { finished.primary_acknowledged } else { 0 };
        let earlier = finished.primary().map(|earlier| PrimaryPosition { acknowledged, ..earlier });
        Ok(self.known().position.zip(earlier).is_some_and(|(now, earlier)| now.continues(earlier)))
    }

    /// Returns the hash of each repository.
    pub(super) async fn repositories(&self) -> Result<BTreeMap<RepoName, Digest>, CopyError> {
        let all = self.list(|nonce, after| ListInventory { nonce, after }).await?;
        Ok(all
            .into_iter()
            .filter(|it| it.repo.kind() == RepoKind::Local)
            .map(|it| (it.repo, it.hash))
            .collect())
    }

    pub(super) async fn inventory(&self, repo: &RepoName) -> Result<Inventory, CopyError> {
        let entries = self
            .list(|nonce, after| ListRepositoryInventory { repo: repo.to_string(), nonce, after })
            .await?;
        Ok(entries.into_iter().collect())
    }

    /// Returns the error for a primary that cannot be followed at the moment.
    pub fn failure(&self, why: impl std::fmt::Display) -> CopyError {
        CopyError::Outage(format!("remote {}: {why}", self.rule.rule.remote), Duration::ZERO)
    }
}

impl Known {
    /// Returns what an operator should know about the primary's own state.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> + use<> {
        let read_only = "the primary is read-only, because it has a secondary rule of its own: if that names this site, \
                         finish this rule to complete the switchover";
        let migrating = "the primary is being migrated, and passes on only the images that it has copied";
        let notes = [(self.role == Some(SiteRole::ReadOnly), read_only), (self.is_migrating, migrating)];
        notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned())
    }
}
