//! `mode: secondary`, which makes this cluster a read-only copy of another Trow cluster, its primary.
//!
//! A `pass` compares the `inventory` of both sites, queues what differs for `copy`, and applies the `deletions`. It also
//! copies the [`SharedState`], and merges the `release_ages`. `compare` does the comparison for administrators.
//!
//! - **Invariant:** only a complete inventory from the `primary` moves a tag or deletes anything. An HTTP status never
//!   does.
//! - **Invariant:** the lag advances only to the start of a pass whose changes have all arrived (`progress`).

mod acknowledgements;
pub(crate) mod compare;
mod copy;
mod deletions;
pub(crate) mod inventory;
mod pass;
mod primary;
mod progress;
mod release_ages;
pub(crate) mod rescue;
mod serve;
pub(crate) mod verify;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use trow_raft_types::RepoName;

use crate::error::CopyError;
use crate::rule::RuleHandle;
use inventory::Inventory;
pub use primary::Primary;
use progress::Progress;

/// The policies and accounts, which a secondary copies.
pub trait SharedState: Send + Sync {
    /// Makes this site's the same as the primary's, and adds the differences that remain by design to `notes`. A change
    /// that fails does not prevent the others. Returns whether there were any.
    fn copy<'a>(
        &'a self,
        primary: &'a Primary,
        notes: &'a mut Vec<String>,
    ) -> BoxFuture<'a, Result<bool, CopyError>>;

    /// Returns what [`SharedState::copy`] would change, and adds to `notes` in the same way.
    fn differences<'a>(
        &'a self,
        primary: &'a Primary,
        notes: &'a mut Vec<String>,
    ) -> BoxFuture<'a, Result<Vec<SharedDifference>, CopyError>>;
}

/// A policy or an account that differs between the sites.
pub struct SharedDifference {
    /// Its name, for display.
    pub name: String,
    /// What copying does to it.
    pub effect: Effect,
}

/// What copying does to a policy or an account.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Only the primary has it.
    Added,
    /// Both sites have it.
    Replaced,
    /// Only this site has it.
    Deleted,
}

/// What the leader of a secondary keeps in memory. The next leader starts with a pass.
pub(crate) struct Follower {
    rule: Arc<RuleHandle>,
    primary: Primary,
    shared: Arc<dyn SharedState>,
    /// The primary's inventory of each repository that differs. It is locked while it is replaced.
    inventories: Mutex<HashMap<RepoName, Arc<tokio::sync::Mutex<Option<Listed>>>>>,
    progress: Mutex<Progress>,
    /// The primary's log index up to which the release ages are merged.
    release_ages_through: AtomicU64,
}

/// The primary's inventory of one repository.
struct Listed {
    inventory: Arc<Inventory>,
    /// Whether the queue reflects it.
    is_queued: bool,
}

impl Follower {
    pub(crate) fn new(rule: Arc<RuleHandle>, shared: Arc<dyn SharedState>) -> Follower {
        Follower {
            primary: Primary::following(rule.clone()),
            rule,
            shared,
            inventories: Mutex::default(),
            progress: Mutex::default(),
            release_ages_through: AtomicU64::new(0),
        }
    }

    fn slot(&self, repo: &RepoName) -> Arc<tokio::sync::Mutex<Option<Listed>>> {
        self.inventories.lock().entry(repo.clone()).or_default().clone()
    }

    /// Returns the primary's inventory of a repository, as of the last pass or later.
    async fn inventory(&self, repo: &RepoName) -> Result<Arc<Inventory>, CopyError> {
        let mut slot = self.slot(repo).lock_owned().await;
        if let Some(listed) = &*slot {
            return Ok(listed.inventory.clone());
        }
        let inventory = Arc::new(self.primary.inventory(repo).await?);
        *slot = Some(Listed { inventory: inventory.clone(), is_queued: false });
        Ok(inventory)
    }
}
