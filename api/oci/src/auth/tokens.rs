//! Tokens that clients send instead of a password.
//!
//! A token says who its holder is and for which scopes it was asked; what the holder may do is looked up at each
//! request. It is signed with a key that all nodes of the cluster derive, so each node makes and checks tokens alone,
//! without a quorum. The clocks of nodes may differ by [`SKEW`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};
use trow_raft_consensus::Metadata;
use trow_raft_types::ClusterId;

use super::fingerprint::Fingerprint;
use super::scope::Scope;

/// Derives the key that signs a cluster's tokens. The number counts how often all tokens were revoked.
pub type TokenKey = Arc<dyn Fn(ClusterId, u64) -> [u8; 32] + Send + Sync>;

/// The feature level from which on every node knows tokens.
const LEVEL: u32 = 4;
/// What the token of a login begins with, so that it is told from a password and scanners can find it.
pub(super) const LOGIN_PREFIX: &str = "trow_login_";
/// How long a token is accepted after its end, since the clocks of nodes differ.
const SKEW: Duration = Duration::from_secs(5 * 60);
/// The same for one that was given for an issuer's token, and is to end with that.
const ISSUED_SKEW: Duration = Duration::from_secs(30);
/// For this long after a token was issued, its issuer may have a newer users file than this node.
const FRESH: Duration = Duration::from_secs(5 * 60);
/// Most bytes for the holder and the scopes in a token: proxies refuse headers of more than 8 KiB.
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
        /// When the issuing node loaded that file, in microseconds since 1970. Earlier versions do not say.
        #[serde(default, rename = "loaded", skip_serializing_if = "Option::is_none")]
        loaded_at: Option<u64>,
    },
    /// The administrator, and the fingerprint of the admin token.
    Admin {
        #[serde(rename = "mark")]
        fingerprint: Fingerprint,
    },
    /// A robot, without the prefix of its name, and the fingerprint of the secret that it showed.
    Robot {
        name: String,
        #[serde(rename = "mark")]
        fingerprint: Fingerprint,
    },
    /// The holder of another issuer's token, and the fingerprint of that issuer.
    Issued {
        name: String,
        claims: Vec<(String, String)>,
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
    /// Whether it stands for a password, and so has no scopes that limit it.
    #[serde(default, rename = "login", skip_serializing_if = "std::ops::Not::not")]
    is_login: bool,
}

/// Has the key for tokens.
pub(super) struct Tokens {
    metadata: Metadata,
    derive: TokenKey,
    /// With the number of log-outs that it was derived for.
    signer: RwLock<Option<(u64, Signer)>>,
    all_nodes_know: AtomicBool,
}

/// Makes and checks tokens with one key.
#[derive(Clone)]
pub(super) struct Signer(Arc<hmac::Key>);

impl Tokens {
    pub(super) fn new(metadata: Metadata, derive: TokenKey) -> Tokens {
        Tokens { metadata, derive, signer: RwLock::default(), all_nodes_know: AtomicBool::new(false) }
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

    /// The key after so many `log_outs`. None if this node does not belong to a cluster yet.
    pub(super) fn signer(&self, log_outs: u64) -> Option<Signer> {
        let known = self.signer.read().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((_, signer)) = known.filter(|(derived_for, _)| *derived_for == log_outs) {
            return Some(signer);
        }
        let cluster = self.metadata.local().cluster().ok()??;
        let signer = Signer(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &(self.derive)(cluster, log_outs))));
        *self.signer.write().unwrap_or_else(PoisonError::into_inner) = Some((log_outs, signer.clone()));
        Some(signer)
    }
}

impl Signer {
    /// The fingerprint of the admin token. It is made with the cluster's key, so that the token cannot be guessed
    /// from it.
    pub(super) fn fingerprint(&self, secret: &[u8]) -> Fingerprint {
        Fingerprint::of(hmac::sign(&self.0, secret).as_ref())
    }

    /// Makes a token that is valid for `life` seconds.
    pub(super) fn make(&self, holder: Holder, scopes: &[Scope], now: SystemTime, life: u64) -> String {
        let room = SCOPES_MAX.saturating_sub(serde_json::to_vec(&holder).map_or(0, |text| text.len()));
        self.sign(&Token { holder, scopes: fitting(scopes, room), made: seconds(now), life, is_login: false })
    }

    /// Makes a token that stands for a password for `life` seconds.
    pub(super) fn make_login(&self, holder: Holder, now: SystemTime, life: u64) -> String {
        let token = Token { holder, scopes: Vec::new(), made: seconds(now), life, is_login: true };
        format!("{LOGIN_PREFIX}{}", self.sign(&token))
    }

    /// The content of a token, if a node of this cluster made it and it has not expired. If the request has a body
    /// (`streams`) the token is accepted for twice its life: a client that sends a stream cannot send it again.
    pub(super) fn read(&self, text: &str, streams: bool, now: SystemTime) -> Option<Token> {
        let token = self.verify(text).filter(|token| !token.is_login)?;
        let skew = if matches!(token.holder, Holder::Issued { .. }) { ISSUED_SKEW } else { SKEW }.as_secs();
        let more = if streams { token.life.max(skew) } else { skew };
        (seconds(now) < token.end().saturating_add(more)).then_some(token)
    }

    /// The same for what [`Signer::make_login`] made.
    pub(super) fn read_login(&self, text: &str, now: SystemTime) -> Option<Token> {
        self.verify(text.strip_prefix(LOGIN_PREFIX)?)
            .filter(|token| token.is_login && seconds(now) < token.end())
    }

    /// The signer for sessions of the console. Neither takes what the other made.
    pub(super) fn for_sessions(&self) -> Signer {
        let key = hmac::sign(&self.0, b"sessions of the console");
        Signer(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, key.as_ref())))
    }

    /// Makes the token of a session that lasts for `life` seconds.
    pub(super) fn make_session(&self, holder: Holder, now: SystemTime, life: u64) -> String {
        self.sign(&Token { holder, scopes: Vec::new(), made: seconds(now), life, is_login: false })
    }

    /// The content of what [`Signer::make_session`] made, until it ends.
    pub(super) fn read_session(&self, text: &str, now: SystemTime) -> Option<Token> {
        self.verify(text).filter(|token| seconds(now) < token.end())
    }

    /// What the forms of the session with this token carry.
    pub(super) fn form_key(&self, token: &str) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&self.0, format!("form {token}").as_bytes()))
    }

    fn sign(&self, token: &Token) -> String {
        let mut bytes = serde_json::to_vec(token).unwrap_or_default();
        let tag = hmac::sign(&self.0, &bytes);
        bytes.extend_from_slice(tag.as_ref());
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    fn verify(&self, text: &str) -> Option<Token> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let (content, tag) = bytes.split_last_chunk::<32>()?;
        hmac::verify(&self.0, content, tag).ok()?;
        serde_json::from_slice(content).ok()
    }
}

impl Token {
    /// Seconds since 1970.
    pub(super) fn end(&self) -> u64 {
        self.made.saturating_add(self.life)
    }

    /// Whether the token is so new that its issuer may have a newer users file than this node.
    pub(super) fn is_fresh(&self, now: SystemTime) -> bool {
        seconds(now) < self.made.saturating_add(FRESH.as_secs())
    }
}

/// The scopes that fit into a token. Scopes for writing come first: a push writes to one repository, but may
/// name many to mount from. Clients that accumulate scopes put the current one first or last, so scopes are
/// taken from both ends.
fn fitting(scopes: &[Scope], mut room: usize) -> Vec<Scope> {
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
    let fits = |scope: &Scope| {
        let left = serde_json::to_vec(scope).ok().and_then(|text| room.checked_sub(text.len() + 1));
        room = left.unwrap_or(0);
        left.is_some()
    };
    from_both_ends(writes).into_iter().chain(from_both_ends(reads)).take_while(fits).collect()
}

pub(super) fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests;
