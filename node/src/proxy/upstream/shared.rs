//! What stays when the settings of upstreams change.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::{ArcSwap, ArcSwapOption};
use trow_api_spec::{Host, Prefixes};

use super::budget::Budget;
use super::credential_helper::CredentialHelpers;
use super::dns::Lookup;
use super::login_history::LoginHistory;
use super::meter::Meter;
use super::proxies::Proxies;
use super::settings::HostSettings;
use super::via::ViaName;

/// Clients can name any host. With more budgets than this, those that are not in use are dropped.
const BUDGETS_MAX: usize = 1024;

pub(super) struct Shared {
    pub(super) lookup: Arc<dyn Lookup>,
    pub(super) proxies: Proxies,
    /// Empty until the node knows its cluster.
    pub(super) via: Arc<ArcSwapOption<ViaName>>,
    pub(super) meter: Arc<Meter>,
    pub(super) helpers: ArcSwap<CredentialHelpers>,
    pub(super) prefixes: Prefixes,
    pub(super) logins: LoginHistory,
    budgets: Mutex<HashMap<Host, SizedBudget>>,
}

/// A budget with the settings that it was made for.
struct SizedBudget {
    rate: u64,
    concurrency: u64,
    budget: Arc<Budget>,
}

impl Shared {
    pub(super) fn new(lookup: Arc<dyn Lookup>, proxies: Proxies) -> Shared {
        Shared {
            lookup,
            proxies,
            via: Arc::default(),
            meter: Arc::default(),
            helpers: ArcSwap::default(),
            prefixes: Prefixes::default(),
            logins: LoginHistory::default(),
            budgets: Mutex::default(),
        }
    }

    /// The budget of a host. One for other settings is replaced, and the new one respects the limits that the
    /// upstream itself asked for.
    pub(super) fn budget(&self, host: &Host, settings: &HostSettings) -> Arc<Budget> {
        let HostSettings { rate, concurrency, .. } = *settings;
        let mut budgets = self.budgets.lock().unwrap_or_else(PoisonError::into_inner);
        let old = budgets.get(host);
        if let Some(old) = old.filter(|old| (old.rate, old.concurrency) == (rate, concurrency)) {
            return old.budget.clone();
        }
        let budget =
            old.map_or_else(|| Budget::new(rate, concurrency), |old| old.budget.resized(rate, concurrency));
        let budget = Arc::new(budget);
        if budgets.len() >= BUDGETS_MAX {
            budgets.retain(|_, sized| Arc::strong_count(&sized.budget) > 1);
        }
        budgets.insert(host.clone(), SizedBudget { rate, concurrency, budget: budget.clone() });
        budget
    }
}
