//! Caches the results of password checks.
//!
//! Credentials are stored only as hashes, keyed with a random per-process key. Valid and invalid credentials
//! have separate limits, so password guessing cannot evict users who have logged in.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use sha2::{Digest, Sha256};

/// Maximum number of valid results, and of invalid ones.
const RESULTS_MAX: usize = 4096;
/// Idle time after which a result expires. Results in use need not expire, because a change to the htpasswd
/// file clears the cache.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// A hash of a name and a password.
pub(super) type CredentialHash = [u8; 32];

/// Hashes credentials with a random key.
pub(super) struct CredentialHasher([u8; 32]);

/// Cached results of password checks.
#[derive(Default)]
pub(super) struct PasswordCache {
    valid: Results,
    invalid: Results,
}

#[derive(Default)]
struct Results(HashMap<CredentialHash, Instant>);

impl CredentialHasher {
    pub(super) fn new() -> Self {
        CredentialHasher(rand::random())
    }

    pub(super) fn hash(&self, name: &str, password: &[u8]) -> CredentialHash {
        let mut hash = Sha256::new();
        hash.update(self.0);
        hash.update((name.len() as u64).to_be_bytes());
        hash.update(name);
        hash.update(password);
        hash.finalize().into()
    }
}

impl PasswordCache {
    /// Returns whether the credentials are valid, if the result is cached.
    pub(super) fn get(&mut self, key: &CredentialHash, now: Instant) -> Option<bool> {
        if self.valid.touch(key, now) {
            return Some(true);
        }
        self.invalid.touch(key, now).then_some(false)
    }

    pub(super) fn put(&mut self, key: CredentialHash, right: bool, now: Instant) {
        let results = if right { &mut self.valid } else { &mut self.invalid };
        results.put(key, now);
    }
}

impl Results {
    fn touch(&mut self, key: &CredentialHash, now: Instant) -> bool {
        match self.0.get_mut(key) {
            Some(used) if now.duration_since(*used) < IDLE_TIMEOUT => {
                *used = now;
                true
            }
            _ => false,
        }
    }

    fn put(&mut self, key: CredentialHash, now: Instant) {
        if self.0.len() >= RESULTS_MAX {
            self.0.retain(|_, used| now.duration_since(*used) < IDLE_TIMEOUT);
        }
        if self.0.len() >= RESULTS_MAX
            && let Some(oldest) = self.0.iter().min_by_key(|(_, used)| **used).map(|(key, _)| *key)
        {
            self.0.remove(&oldest);
        }
        self.0.insert(key, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_tell_name_and_password_apart() {
        let hasher = CredentialHasher::new();
        assert_eq!(hasher.hash("a", b"b"), hasher.hash("a", b"b"));
        assert_ne!(hasher.hash("a", b"bc"), hasher.hash("ab", b"c"));
        assert_ne!(hasher.hash("a", b"b"), CredentialHasher::new().hash("a", b"b"));
    }

    #[test]
    fn guesses_do_not_drive_out_the_known() {
        let (hasher, mut cache, now) = (CredentialHasher::new(), PasswordCache::default(), Instant::now());
        let known = hasher.hash("alice", b"right");
        cache.put(known, true, now);
        let guess = |n: usize| hasher.hash("alice", &n.to_be_bytes());
        for n in 0..=RESULTS_MAX {
            cache.put(guess(n), false, now + Duration::from_millis(n as u64));
        }
        assert_eq!(cache.invalid.0.len(), RESULTS_MAX);
        assert_eq!(cache.get(&known, now), Some(true));
        assert_eq!(cache.get(&guess(0), now), None);
        assert_eq!(cache.get(&guess(RESULTS_MAX), now), Some(false));
    }

    #[test]
    fn what_nobody_asks_for_is_forgotten() {
        let (hasher, mut cache, mut now) =
            (CredentialHasher::new(), PasswordCache::default(), Instant::now());
        let (used, idle) = (hasher.hash("a", b"a"), hasher.hash("b", b"b"));
        cache.put(used, true, now);
        cache.put(idle, true, now);
        for _ in 0..3 {
            now += IDLE_TIMEOUT / 2;
            assert_eq!(cache.get(&used, now), Some(true));
        }
        assert_eq!(cache.get(&idle, now), None);
    }
}
