//! Verifies passwords. bcrypt is deliberately slow, so concurrent checks are limited and results are cached.
//!
//! - Cached credentials are not checked again until the htpasswd file changes.
//! - Concurrent requests with the same credentials share one check.
//! - Running and queued checks are limited, both in total and per client address, so password guessing delays
//!   other clients only slightly.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, watch};
use trow_raft_types::clock;
use trow_raft_types::command::SYSTEM;

use super::fingerprint::{Fingerprint, RemovedLines};
use super::htpasswd::Htpasswd;
use super::password_cache::{CredentialHash, CredentialHasher, PasswordCache};
use crate::audit::{AuditSink, RequestEvent, RequestKind};

/// Limits on password checks.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// Maximum number of concurrent checks. Each uses a core.
    running: usize,
    /// Maximum number of running and queued checks.
    pending: usize,
    /// Maximum number of running and queued checks per client address.
    per_client: usize,
    /// How long a request waits for the result.
    wait: Duration,
}

/// The users who can log in. Cheap to clone; clones share the users.
#[derive(Clone)]
pub struct Users(Arc<Inner>);

struct Inner {
    state: Mutex<State>,
    slots: Semaphore,
    hasher: CredentialHasher,
    limits: Limits,
    audit: OnceLock<Arc<dyn AuditSink>>,
}

struct State {
    file: Arc<Htpasswd>,
    /// When the file was loaded, in Unix microseconds.
    loaded_at: u64,
    /// Lines removed from earlier versions of the file.
    removed: RemovedLines,
    checked: PasswordCache,
    /// Running and queued checks.
    pending: HashMap<CredentialHash, watch::Receiver<Option<bool>>>,
    /// The number of running and queued checks per client address.
    pending_from: HashMap<Option<IpAddr>, usize>,
}

/// The error for too many concurrent password checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many concurrent password checks")]
pub struct Busy;

impl Users {
    /// Creates the user set from an htpasswd file.
    pub fn new(file: Htpasswd) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        // Leave the other half of the cores for serving requests.
        let running = (cores / 2).max(1);
        Users::with_limits(
            file,
            Limits { running, pending: 64, per_client: 16, wait: Duration::from_secs(10) },
        )
    }

    fn with_limits(file: Htpasswd, limits: Limits) -> Self {
        let state = State {
            file: Arc::new(file),
            loaded_at: timestamp(),
            removed: RemovedLines::default(),
            checked: PasswordCache::default(),
            pending: HashMap::new(),
            pending_from: HashMap::new(),
        };
        let slots = Semaphore::new(limits.running);
        Users(Arc::new(Inner {
            state: Mutex::new(state),
            slots,
            hasher: CredentialHasher::new(),
            limits,
            audit: OnceLock::new(),
        }))
    }

    /// Replaces the users and clears the cached results.
    pub fn replace(&self, file: Htpasswd) {
        let mut state = self.0.lock();
        let before = std::mem::replace(&mut state.file, Arc::new(file));
        state.loaded_at = timestamp();
        let now = state.file.clone();
        state.removed.extend(before.removed_fingerprints(&now));
        state.checked = PasswordCache::default();
        // Running checks against the old file continue, but new requests no longer join them.
        state.pending.clear();
        drop(state);
        let Some(audit) = self.0.audit.get() else { return };
        for name in before.names().chain(now.names()).collect::<BTreeSet<_>>() {
            let action = match (before.fingerprint(name), now.fingerprint(name)) {
                (old, new) if old == new => continue,
                (None, _) => "added",
                (_, None) => "removed",
                _ => "password-changed",
            };
            let event = RequestEvent::new(RequestKind::UserChanged);
            audit.record(&RequestEvent { actor: Some(SYSTEM), change: Some((name, action)), ..event });
        }
    }

    /// Records each later change of a user in `audit`.
    pub(super) fn record_changes_in(&self, audit: Arc<dyn AuditSink>) {
        self.0.audit.get_or_init(|| audit);
    }

    /// Returns whether `password` is the user's password. `from` is the client's address.
    ///
    /// # Errors
    /// Fails if too many passwords are being checked.
    pub async fn verify(&self, name: &str, password: &[u8], from: Option<IpAddr>) -> Result<bool, Busy> {
        let key = self.0.hasher.hash(name, password);
        let mut verdict = {
            let mut state = self.0.lock();
            if let Some(right) = state.checked.get(&key, Instant::now()) {
                return Ok(right);
            }
            match state.pending.get(&key) {
                Some(verdict) => verdict.clone(),
                None => self.start_check(&mut state, key, (name, password), from)?,
            }
        };
        let decided = tokio::time::timeout(self.0.limits.wait, verdict.wait_for(Option::is_some)).await;
        // The check's task ends without a result if the process is shutting down.
        decided.map_err(|_| Busy)?.ok().and_then(|verdict| *verdict).ok_or(Busy)
    }

    /// Returns the usernames.
    pub fn names(&self) -> BTreeSet<String> {
        self.0.lock().file.names().cloned().collect()
    }

    /// Returns the fingerprint of the user's line and the file's load time. Call this before verifying the
    /// password, so that the fingerprint never belongs to a newer line.
    pub(super) fn fingerprint(&self, name: &str) -> Option<(Fingerprint, u64)> {
        let state = self.0.lock();
        Some((state.file.fingerprint(name)?, state.loaded_at))
    }

    /// Returns whether a token for `name` with this fingerprint is still valid. Nodes reload the file at different
    /// times, so an unknown line is accepted if the issuing node `loaded` its file later than this node.
    pub(super) fn accepts(&self, name: &str, fingerprint: Fingerprint, loaded: Option<u64>) -> bool {
        let state = self.0.lock();
        state.file.fingerprint(name) == Some(fingerprint)
            || loaded > Some(state.loaded_at) && !state.removed.contains(fingerprint)
    }

    /// Starts a check, which continues even if the client stops waiting.
    fn start_check(
        &self,
        state: &mut State,
        key: CredentialHash,
        (name, password): (&str, &[u8]),
        from: Option<IpAddr>,
    ) -> Result<watch::Receiver<Option<bool>>, Busy> {
        let (limits, from) = (self.0.limits, from.map(network));
        let per_client = state.pending_from.get(&from).copied().unwrap_or_default();
        let all: usize = state.pending_from.values().sum();
        if all >= limits.pending || per_client >= limits.per_client {
            return Err(Busy);
        }
        state.pending_from.insert(from, per_client + 1);
        let (send, verdict) = watch::channel(None);
        state.pending.insert(key, verdict.clone());
        let (inner, file) = (self.0.clone(), state.file.clone());
        let (name, password) = (name.to_owned(), password.to_owned());
        tokio::spawn(async move {
            let _slot = inner.slots.acquire().await;
            let check = {
                let file = file.clone();
                tokio::task::spawn_blocking(move || file.check(&name, &password).0).await
            };
            let mut state = inner.lock();
            if let Some(per_client) = state.pending_from.get_mut(&from) {
                *per_client -= 1;
                if *per_client == 0 {
                    state.pending_from.remove(&from);
                }
            }
            let right = check.ok();
            if Arc::ptr_eq(&state.file, &file) {
                state.pending.remove(&key);
                if let Some(right) = right {
                    state.checked.put(key, right, Instant::now());
                }
            }
            drop(state);
            send.send_replace(right);
        });
        Ok(verdict)
    }
}

fn timestamp() -> u64 {
    clock::since_epoch(SystemTime::now()).as_micros() as u64
}

/// Returns the address that per-client limits apply to. An IPv6 client usually controls a whole /64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6((v6.to_bits() >> 64 << 64).into()),
        v4 => v4,
    }
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Users").field(&self.0.lock().file).finish()
    }
}

#[cfg(test)]
mod tests;
