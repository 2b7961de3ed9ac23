//! State that is preserved when the upstream settings change.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;
use trow_api_spec::{Host, Prefixes};
use trow_tls::proxies::Proxies;

use super::credential_helper::CredentialHelpers;
use super::credential_history::CredentialHistory;
use super::dns::Lookup;
use super::egress::Egress;
use super::metrics::UpstreamMetrics;
use super::rate_limit::RateLimiter;
use super::settings::HostSettings;
use super::via::ViaName;

/// The number of rate limiters above which unused ones are dropped. Clients can request any host.
const LIMITERS_MAX: usize = 1024;

pub(super) struct Shared {
    pub(super) lookup: Arc<dyn Lookup>,
    pub(super) proxies: Proxies,
    /// Empty until the node knows its cluster.
    pub(super) via: Arc<ArcSwapOption<ViaName>>,
    pub(super) meter: Arc<UpstreamMetrics>,
    pub(super) egress: Arc<Egress>,
    pub(super) helpers: ArcSwap<CredentialHelpers>,
    pub(super) prefixes: Prefixes,
    pub(super) credential_history: CredentialHistory,
    limiters: Mutex<HashMap<Host, LimiterEntry>>,
}

/// A rate limiter with the settings that it was created for.
struct LimiterEntry {
    rate: u64,
    concurrency: u64,
    budget: Arc<RateLimiter>,
}

impl Shared {
    pub(super) fn new(lookup: Arc<dyn Lookup>, proxies: Proxies) -> Shared {
        Shared {
            lookup,
            proxies,
            via: Arc::default(),
            meter: Arc::default(),
            egress: Arc::default(),
            helpers: ArcSwap::default(),
            prefixes: Prefixes::default(),
            credential_history: CredentialHistory::default(),
            limiters: Mutex::default(),
        }
    }

    /// Returns the rate limiter for `host`. If its settings have changed, it is replaced by one that preserves
    /// any backoff requested by the upstream.
    pub(super) fn limiter(&self, host: &Host, settings: &HostSettings) -> Arc<RateLimiter> {
        let HostSettings { rate, concurrency, .. } = *settings;
        let mut budgets = self.limiters.lock();
        let old = budgets.get(host);
        if let Some(old) = old.filter(|old| (old.rate, old.concurrency) == (rate, concurrency)) {
            return old.budget.clone();
        }
        let budget = old
            .map_or_else(|| RateLimiter::new(rate, concurrency), |old| old.budget.resized(rate, concurrency));
        let budget = Arc::new(budget);
        if budgets.len() >= LIMITERS_MAX {
            budgets.retain(|_, sized| Arc::strong_count(&sized.budget) > 1);
        }
        budgets.insert(host.clone(), LimiterEntry { rate, concurrency, budget: budget.clone() });
        budget
    }
}
