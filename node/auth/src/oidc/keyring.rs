//! This node's cache of one provider's keys, and its refresh schedule.
//!
//! - **Invariant:** at most one fetch is in flight, and a token whose key is cached never waits for it.
//! - **Invariant:** a failed fetch changes no key.
//! - **Invariant:** tokens with unknown keys trigger at most one fetch per minute.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};
use trow_api_admin::text::human_duration;
use trow_raft_consensus::blocking;
use trow_raft_types::clock;

use super::fetch::Fetcher;
use super::files::KeyFiles;
use super::source::{KEYS_TTL, KeySource, ProviderKeys};
use super::token::{Token, TokenError};

const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);
/// The minimum interval between fetches triggered by tokens, and the maximum backoff after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Keyring {
    source: KeySource,
    fetcher: Fetcher,
    files: KeyFiles,
    /// Set once the file has been read.
    loaded: OnceCell<()>,
    state: Mutex<State>,
    /// Held during a fetch. Contains the time of the last fetch that a token triggered.
    fetch_lock: tokio::sync::Mutex<Option<Instant>>,
}

#[derive(Clone, Default)]
pub(super) struct State {
    /// The last successfully fetched keys, even if they have expired.
    pub last_good: Option<Arc<ProviderKeys>>,
    /// If the last fetch failed: the error, and whether the cached keys were still valid.
    pub last_failure: Option<(String, bool)>,
    pub failures: u64,
}

impl Keyring {
    pub fn new(source: KeySource, fetcher: Fetcher, files: KeyFiles) -> Arc<Keyring> {
        let (loaded, state, turn) = Default::default();
        Arc::new(Keyring { source, fetcher, files, loaded, state, fetch_lock: turn })
    }

    pub fn state(&self) -> State {
        self.state.lock().clone()
    }

    /// Returns the most recently fetched keys, including those from before this node started.
    pub async fn last_good(&self) -> Option<Arc<ProviderKeys>> {
        let load = async || {
            let (files, source) = (self.files.clone(), self.source.clone());
            let kept = blocking(move || files.read(&source, false)).await;
            self.state.lock().last_good = kept.map(Arc::new);
        };
        self.loaded.get_or_init(load).await;
        self.state.lock().last_good.clone()
    }

    /// Verifies that this provider signed the token.
    pub async fn verify(self: &Arc<Self>, token: &Token<'_>) -> Result<(), TokenError> {
        let by_keys_at_hand =
            async || match self.last_good().await.filter(|keys| keys.is_valid(clock::now_seconds())) {
                Some(keys) => keys.verify(token),
                None => Err(TokenError::KeyUnavailable),
            };
        let is_final =
            |verdict: &Result<(), TokenError>| matches!(verdict, Ok(()) | Err(TokenError::Signature));
        let verdict = by_keys_at_hand().await;
        if is_final(&verdict) {
            return verdict;
        }
        // A fetch in flight may return the key, which saves this minute's fetch.
        drop(self.fetch_lock.lock().await);
        let verdict = by_keys_at_hand().await;
        if is_final(&verdict) {
            return verdict;
        }
        self.fetch_if(|caused| may_trigger_fetch(caused, Instant::now())).await;
        match by_keys_at_hand().await {
            Err(TokenError::UnknownKey) if self.state.lock().last_failure.is_some() => {
                Err(TokenError::KeyUnavailable)
            }
            verdict => verdict,
        }
    }

    /// Fetches immediately, then hourly, retrying sooner after a failure. Never returns.
    pub async fn refresh_periodically(self: &Arc<Self>) {
        let mut failures = 0u32;
        loop {
            failures = if self.refresh().await { 0 } else { failures.saturating_add(1) };
            sleep(next_fetch_delay(failures)).await;
        }
    }

    /// Fetches immediately, and returns whether that succeeded.
    pub async fn refresh(self: &Arc<Self>) -> bool {
        self.fetch_if(|_| true).await;
        self.state.lock().last_failure.is_none()
    }

    /// Takes the fetch lock and fetches if `is_due`. Runs in a task, so that a disconnecting client does not cancel
    /// the fetch for others.
    async fn fetch_if(self: &Arc<Self>, is_due: fn(&mut Option<Instant>) -> bool) {
        let this = self.clone();
        let task = tokio::spawn(async move {
            let mut turn = this.fetch_lock.lock().await;
            if is_due(&mut turn) {
                this.fetch().await;
            }
        });
        // The task fails only while the process is exiting.
        let _ = task.await;
    }

    async fn fetch(&self) {
        let before = self.last_good().await;
        let fetched = self.fetcher.fetch(&self.source).await.map(Arc::new);
        match &fetched {
            Ok(keys) => self.record_success(keys),
            Err(error) => self.record_failure(error.to_string()),
        }
        let (files, source) = (self.files.clone(), self.source.clone());
        blocking(move || {
            let lost = before.filter(|_| files.read(&source, true).is_none());
            if let Some(keys) = fetched.ok().or(lost) {
                files.write(&source, &keys);
            }
        })
        .await;
    }

    fn record_success(&self, keys: &Arc<ProviderKeys>) {
        let mut state = self.state.lock();
        let before = state.last_good.replace(keys.clone());
        if state.last_failure.take().is_some() || before.is_none_or(|before| before.text != keys.text) {
            tracing::info!(issuer = %self.source, keys = keys.keys.count(), "fetched OIDC keys");
        }
    }

    /// Records a failure. It is logged once per cause, and again when the keys expire.
    fn record_failure(&self, why: String) {
        let mut state = self.state.lock();
        state.failures += 1;
        let age = state.last_good.as_ref().map(|keys| keys.age(clock::now_seconds()));
        let trouble = (why, age.is_some_and(|age| age < KEYS_TTL));
        if state.last_failure.as_ref() != Some(&trouble) {
            tracing::warn!(issuer = %self.source, cause = trouble.0, "failed to fetch OIDC keys; {}", outage_impact(age));
        }
        state.last_failure = Some(trouble);
    }
}

/// Returns whether a token may trigger a fetch at `now`, and if so updates `caused`, the time of the last one.
pub(super) fn may_trigger_fetch(caused: &mut Option<Instant>, now: Instant) -> bool {
    let may = caused.is_none_or(|at| now >= at + RETRY_INTERVAL);
    if may {
        *caused = Some(now);
    }
    may
}

/// Returns the delay until the next background fetch, given the number of consecutive failures.
pub(super) fn next_fetch_delay(failures: u32) -> Duration {
    if failures == 0 {
        REFRESH_INTERVAL
    } else {
        RETRY_INTERVAL.min(Duration::from_secs(2u64.saturating_pow(failures)))
    }
}

/// Describes the effect of a provider's outage on its tokens, given the age of the cached keys.
pub(super) fn outage_impact(age: Option<u64>) -> String {
    match age.filter(|age| *age < KEYS_TTL) {
        Some(age) => {
            format!("cached keys are valid for another {}", human_duration((KEYS_TTL - age) * 1000))
        }
        None => "logins from this provider fail with 503".to_owned(),
    }
}
