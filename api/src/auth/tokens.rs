//! Tokens that clients send instead of a password.
//!
//! A token says who its holder is and for which scopes it was asked; what the holder may do is looked up at each
//! request. It is signed with a key that all nodes of the cluster derive, so each node makes and checks tokens alone,
//! without a quorum. The clocks of nodes may differ by [`SKEW`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};
use trow_raft::{ClusterId, Metadata};

use super::fingerprint::Fingerprint;
use super::scope::Scope;

/// Derives the key that signs a cluster's tokens. The number counts how often all tokens were revoked.
pub type TokenKey = Arc<dyn Fn(ClusterId, u64) -> [u8; 32] + Send + Sync>;

/// The feature level from which on every node knows tokens.
const LEVEL: u32 = 4;
/// There is no way yet to revoke all tokens.
const REVOCATIONS: u64 = 0;
/// How long a token is accepted after its end, since the clocks of nodes differ.
const SKEW: Duration = Duration::from_secs(5 * 60);
/// For this long after a token was issued, its issuer may have a newer users file than this node.
const FRESH: Duration = Duration::from_secs(5 * 60);
/// Most bytes for the scopes in a token: proxies refuse headers of more than 8 KiB.
const SCOPES_MAX: usize = 4 << 10;

/// Whom a token was made for. Its field names are in the tokens, which nodes of other versions read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Holder {
    /// An anonymous caller.
    Nobody,
    /// A user, and the fingerprint of the user's line in the file.
    User {
        name: String,
        #[serde(rename = "mark")]
        fingerprint: Fingerprint,
    },
    /// The administrator, and the fingerprint of the admin token.
    Admin {
        #[serde(rename = "mark")]
        fingerprint: Fingerprint,
    },
}

/// The content of a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Token {
    pub(super) holder: Holder,
    pub(super) scopes: Vec<Scope>,
    /// Seconds since 1970.
    made: u64,
    /// Seconds.
    life: u64,
}

/// Makes and checks tokens.
pub(super) struct Tokens {
    metadata: Metadata,
    derive: TokenKey,
    key: OnceLock<hmac::Key>,
    all_nodes_know: AtomicBool,
    life: Duration,
}

impl Tokens {
    /// Tokens that are valid for `life`.
    pub(super) fn new(metadata: Metadata, derive: TokenKey, life: Duration) -> Tokens {
        Tokens { metadata, derive, key: OnceLock::new(), all_nodes_know: AtomicBool::new(false), life }
    }

    /// Whether all nodes know tokens, as far as this one has heard.
    pub(super) fn all_nodes_know_them(&self) -> bool {
        // The level never falls.
        self.all_nodes_know.load(Ordering::Relaxed) || {
            let all_nodes_know = self.metadata.local().level().is_ok_and(|level| level >= LEVEL);
            self.all_nodes_know.store(all_nodes_know, Ordering::Relaxed);
            all_nodes_know
        }
    }

    /// How long a token is valid, in seconds.
    pub(super) fn life(&self) -> u64 {
        self.life.as_secs().max(1)
    }

    /// The fingerprint of the admin token. It is made with the cluster's key, so that the token cannot be guessed
    /// from it.
    pub(super) fn fingerprint(&self, secret: &[u8]) -> Option<Fingerprint> {
        Some(Fingerprint::of(hmac::sign(self.key()?, secret).as_ref()))
    }

    /// Makes a token. None if this node does not belong to a cluster yet.
    pub(super) fn make(&self, holder: Holder, scopes: &[Scope], now: SystemTime) -> Option<String> {
        let token = Token { holder, scopes: fitting(scopes), made: seconds(now), life: self.life() };
        let mut bytes = serde_json::to_vec(&token).ok()?;
        let tag = hmac::sign(self.key()?, &bytes);
        bytes.extend_from_slice(tag.as_ref());
        Some(BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    /// The content of a token, if a node of this cluster made it and it has not expired. If the request has a body
    /// (`streams`) the token is accepted for twice its life: a client that sends a stream cannot send it again.
    pub(super) fn read(&self, text: &str, streams: bool, now: SystemTime) -> Option<Token> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let (content, tag) = bytes.split_last_chunk::<32>()?;
        hmac::verify(self.key()?, content, tag).ok()?;
        let token: Token = serde_json::from_slice(content).ok()?;
        let more = if streams { token.life.max(SKEW.as_secs()) } else { SKEW.as_secs() };
        let end = token.made.saturating_add(token.life).saturating_add(more);
        (seconds(now) < end).then_some(token)
    }

    fn key(&self) -> Option<&hmac::Key> {
        if let Some(key) = self.key.get() {
            return Some(key);
        }
        let cluster = self.metadata.local().cluster().ok()??;
        let derived = || hmac::Key::new(hmac::HMAC_SHA256, &(self.derive)(cluster, REVOCATIONS));
        Some(self.key.get_or_init(derived))
    }
}

impl Token {
    /// Whether the token is so new that its issuer may have a newer users file than this node.
    pub(super) fn is_fresh(&self, now: SystemTime) -> bool {
        seconds(now) < self.made.saturating_add(FRESH.as_secs())
    }
}

/// The scopes that fit into a token. Scopes for writing come first: a push writes to one repository, but may
/// name many to mount from. Clients that accumulate scopes put the current one first or last, so scopes are
/// taken from both ends.
fn fitting(scopes: &[Scope]) -> Vec<Scope> {
    let (writes, reads): (Vec<&Scope>, Vec<&Scope>) = scopes.iter().partition(|scope| scope.writes());
    let from_both_ends = |all: Vec<&Scope>| -> Vec<Scope> {
        let (first, last) = all.split_at(all.len() / 2);
        let mut pairs: Vec<Scope> = Vec::with_capacity(all.len());
        let mut last = last.iter().rev();
        for at in 0..all.len() {
            pairs.extend(last.next().map(|scope| (**scope).clone()));
            pairs.extend(first.get(at).map(|scope| (**scope).clone()));
        }
        pairs
    };
    let mut room = SCOPES_MAX;
    let fits = |scope: &Scope| {
        let left = serde_json::to_vec(scope).ok().and_then(|text| room.checked_sub(text.len() + 1));
        room = left.unwrap_or(0);
        left.is_some()
    };
    from_both_ends(writes).into_iter().chain(from_both_ends(reads)).take_while(fits).collect()
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests;
