//! Derives the token signing key from the join secret and the cluster's random seed.
//!
//! An upgrade adds the seed. The old key is then accepted until the logins that it signed have expired.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use trow_raft_consensus::Metadata;
use trow_raft_state::StoredSeed;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{ClusterId, clock};

use super::tokens::{Key, Signer};

/// Derives a key from the join secret. The number is how many times all tokens have been revoked.
pub type TokenKey = Arc<dyn Fn(ClusterId, u64) -> [u8; 32] + Send + Sync>;

/// The feature level at which all nodes support tokens.
pub(super) const LEVEL: u32 = 4;
/// How long nodes still sign with the old key, in seconds. By then, the others have applied the seed.
const SWITCH_DELAY: u64 = 5;
/// How often the leader checks whether to retire the old key.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Derives and caches the token signing keys.
pub(super) struct SigningKeys {
    metadata: Metadata,
    derive: TokenKey,
    /// The longest lifetime of a login, in seconds.
    longest_login: u64,
    cached: RwLock<Option<Cached>>,
    tokens_supported: AtomicBool,
}

struct Cached {
    /// The revocation count and the seed.
    inputs: (u64, Option<StoredSeed>),
    /// The Unix time in seconds until which the signer applies.
    until: u64,
    signer: Signer,
}

impl SigningKeys {
    pub(super) fn new(metadata: Metadata, derive: TokenKey, longest_login: Duration) -> SigningKeys {
        let longest_login = longest_login.as_secs();
        SigningKeys {
            metadata,
            derive,
            longest_login,
            cached: RwLock::default(),
            tokens_supported: AtomicBool::new(false),
        }
    }

    /// Returns whether all nodes support tokens, according to this node's metadata.
    pub(super) fn tokens_supported(&self) -> bool {
        // The feature level never decreases.
        self.tokens_supported.load(Ordering::Relaxed) || {
            let all_nodes_know = self.metadata.local().level().is_ok_and(|level| level >= LEVEL);
            self.tokens_supported.store(all_nodes_know, Ordering::Relaxed);
            all_nodes_know
        }
    }

    /// Returns the signer for the revocation count `log_outs`, or `None` if this node is not in a cluster yet. `now`
    /// returns Unix seconds.
    pub(super) fn signer(
        &self,
        log_outs: u64,
        seed: Option<StoredSeed>,
        now: impl Fn() -> u64,
    ) -> Option<Signer> {
        let is_current =
            |it: &&Cached| it.inputs == (log_outs, seed) && (it.until == u64::MAX || now() < it.until);
        if let Some(cached) = self.cached.read().as_ref().filter(is_current) {
            return Some(cached.signer.clone());
        }
        let old = Key::new(&(self.derive)(self.metadata.local().cluster().ok()??, log_outs));
        let (signer, until) = match seed {
            None => (Signer::new(old, None), u64::MAX),
            Some(stored) => self.with_seed(old, &stored, now()),
        };
        *self.cached.write() = Some(Cached { inputs: (log_outs, seed), until, signer: signer.clone() });
        Some(signer)
    }

    /// Returns the signer at `now`, and the time until which it applies.
    fn with_seed(&self, old: Key, stored: &StoredSeed, now: u64) -> (Signer, u64) {
        let new = old.derive(&[&b"seed "[..], &stored.seed.0].concat());
        let Some(end) = self.end_of_old_key(stored).filter(|end| now < *end) else {
            return (Signer::new(new, None), u64::MAX);
        };
        let (old, switch) =
            (Key { until: end, ..old }, end - self.longest_login + SWITCH_DELAY.min(self.longest_login / 2));
        if now < switch { (Signer::new(old, Some(new)), switch) } else { (Signer::new(new, Some(old)), end) }
    }

    fn end_of_old_key(&self, stored: &StoredSeed) -> Option<u64> {
        Some((stored.added_at? / 1000).saturating_add(self.longest_login))
    }

    /// Records the end of the old key, so that neither a longer `auth.session_ttl` nor a wrong clock revives it.
    pub(super) async fn retire_old_key(&self) {
        let retire = || async {
            loop {
                let stored = StoredSeed::read(&self.metadata.local()).ok().flatten();
                match stored.map(|stored| (stored, self.end_of_old_key(&stored))) {
                    Some((_, None)) => return,
                    Some((stored, Some(end))) if end <= clock::now_seconds() => {
                        match self.metadata.propose(SYSTEM, stored.retire_old_key()).await {
                            Ok(_) => tracing::info!("retired the token key without a seed"),
                            Err(cause) => {
                                tracing::info!(job = "retire the old token key", %cause, "leader job failed, will retry")
                            }
                        }
                    }
                    _ => {}
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        self.metadata.while_leader(retire).await;
    }
}
