//! Tokens that clients send instead of a password.
//!
//! A token contains its subject and the requested scopes. Permissions are looked up on every request. All nodes
//! derive the same signing key, so each issues and verifies tokens locally, without a quorum. Node clocks may
//! differ by up to [`SKEW`].

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::hmac;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trow_raft_types::clock;

use super::fingerprint::Fingerprint;
use super::scope::Scope;

/// The prefix of login tokens, which distinguishes them from passwords and lets secret scanners detect them.
pub(super) const LOGIN_PREFIX: &str = "trow_login_";
/// How long a token is accepted after it expires, to allow for clock skew between nodes.
const SKEW: Duration = Duration::from_secs(5 * 60);
/// The allowance for tokens issued for an OIDC token or a single sign-on session, which should expire with it.
const OIDC_SKEW: Duration = Duration::from_secs(30);
/// For this long after a token is issued, the issuing node may have a newer htpasswd file than this node.
const FRESH: Duration = Duration::from_secs(5 * 60);
/// Maximum size of a token's subject and scopes in bytes. Proxies reject headers larger than 8 KiB.
const SCOPES_MAX: usize = 4 << 10;

/// The subject of a token. Its field names are serialized in tokens, which nodes of other versions read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Holder {
    /// An anonymous caller.
    Nobody,
    /// A user, with the fingerprint of the user's htpasswd line.
    User {
        name: String,
        #[serde(rename = "mark")]
        fingerprint: Fingerprint,
        /// When the issuing node loaded the htpasswd file, in Unix microseconds. Earlier versions omit it.
        #[serde(default, rename = "loaded", skip_serializing_if = "Option::is_none")]
        loaded_at: Option<u64>,
        /// The log index at which the user last ended their logins.
        #[serde(default, rename = "ended", skip_serializing_if = "Option::is_none")]
        ended_at: Option<NonZeroU64>,
    },
    /// The administrator, and the fingerprint of the admin token.
    Admin {
        #[serde(rename = "mark")]
        fingerprint: Fingerprint,
    },
    /// A robot account, named without its prefix, with the fingerprint of the secret that it presented.
    Robot {
        name: String,
        #[serde(rename = "mark")]
        fingerprint: Fingerprint,
    },
    /// The chart's mirror, with the fingerprint of the secret that it presented.
    Mirror { fingerprint: Fingerprint },
    /// The subject of an OIDC token, with the fingerprint of the OIDC provider.
    Issued {
        name: String,
        claims: Vec<(String, String)>,
        #[serde(rename = "mark")]
        fingerprint: Fingerprint,
    },
    /// A single sign-on user, with the fingerprint in the user's record.
    Sso {
        id: String,
        #[serde(rename = "mark")]
        fingerprint: Fingerprint,
    },
    /// A single sign-on user, with the fingerprint of a personal access token.
    PersonalToken {
        id: String,
        #[serde(rename = "mark")]
        fingerprint: Fingerprint,
    },
}

/// The payload of a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Token {
    pub(super) holder: Holder,
    pub(super) scopes: Vec<Scope>,
    /// The issue time in Unix seconds.
    made: u64,
    /// The lifetime in seconds.
    life: u64,
    /// Whether this is a login token, which substitutes for a password and is not limited by scopes.
    #[serde(default, rename = "login", skip_serializing_if = "std::ops::Not::not")]
    is_login: bool,
}

/// Issues tokens with its first key, and verifies them with any of its keys.
#[derive(Clone)]
pub(super) struct Signer(Arc<[Key]>);

/// A signing key.
#[derive(Clone)]
pub(super) struct Key {
    pub(super) hmac: hmac::Key,
    /// The time at which its tokens expire, whatever they claim, in Unix seconds.
    pub(super) until: u64,
}

impl Key {
    pub(super) fn new(key: &[u8]) -> Key {
        Key { hmac: hmac::Key::new(hmac::HMAC_SHA256, key), until: u64::MAX }
    }

    /// Returns a key of its own for `purpose`.
    pub(super) fn derive(&self, purpose: &[u8]) -> Key {
        Key { until: self.until, ..Key::new(hmac::sign(&self.hmac, purpose).as_ref()) }
    }

    fn fingerprint(&self, secret: &[u8]) -> Fingerprint {
        Fingerprint::from_hash(hmac::sign(&self.hmac, secret).as_ref())
    }
}

impl Signer {
    /// Creates a signer that also accepts the tokens of `other`.
    pub(super) fn new(key: Key, other: Option<Key>) -> Signer {
        Signer([key].into_iter().chain(other).collect())
    }

    /// Returns a signer with keys of its own for `purpose`. Neither signer accepts the other's tokens.
    pub(super) fn derive(&self, purpose: &str) -> Signer {
        Signer(self.0.iter().map(|key| key.derive(purpose.as_bytes())).collect())
    }

    /// Returns the fingerprint of an admin token. It is keyed with the cluster's key, so the token cannot be
    /// guessed from it.
    pub(super) fn fingerprint(&self, secret: &[u8]) -> Fingerprint {
        self.0[0].fingerprint(secret)
    }

    /// Returns whether `fingerprint` is from [`Signer::fingerprint`] for this secret.
    pub(super) fn is_fingerprint_of(&self, fingerprint: Fingerprint, secret: &[u8]) -> bool {
        self.0.iter().any(|key| key.fingerprint(secret) == fingerprint)
    }

    /// Issues a scoped token that is valid for `life` seconds.
    pub(super) fn issue(&self, holder: Holder, scopes: &[Scope], now: SystemTime, life: u64) -> String {
        let room = SCOPES_MAX.saturating_sub(serde_json::to_vec(&holder).map_or(0, |text| text.len()));
        self.sign(&Token {
            holder,
            scopes: select_scopes(scopes, room),
            made: clock::seconds(now),
            life,
            is_login: false,
        })
    }

    /// Issues a login token, which substitutes for a password for `life` seconds.
    pub(super) fn issue_login(&self, holder: Holder, now: SystemTime, life: u64) -> String {
        let token = Token { holder, scopes: Vec::new(), made: clock::seconds(now), life, is_login: true };
        format!("{LOGIN_PREFIX}{}", self.sign(&token))
    }

    /// Returns the payload of a scoped token, if this cluster issued it and it has not expired. A request with a
    /// body (`streams`) may use the token for twice its lifetime, because the client cannot resend a stream.
    pub(super) fn read(&self, text: &str, streams: bool, now: SystemTime) -> Option<Token> {
        let token = self.verify_token(text).filter(|token| !token.is_login)?;
        let skew =
            if matches!(token.holder, Holder::Issued { .. } | Holder::Sso { .. }) { OIDC_SKEW } else { SKEW }
                .as_secs();
        let more = if streams { token.life.max(skew) } else { skew };
        (clock::seconds(now) < token.expires_at().saturating_add(more)).then_some(token)
    }

    /// Like [`Signer::read`], for a HEAD request. Write scopes remain valid as long as for a stream, because a HEAD
    /// precedes each PUT of a push, and containerd 1 does not recover from a 401 there.
    pub(super) fn read_for_head(&self, text: &str, now: SystemTime) -> Option<Token> {
        self.read(text, false, now).or_else(|| {
            let mut token = self.read(text, true, now)?;
            token.scopes.retain(Scope::writes);
            (!token.scopes.is_empty()).then_some(token)
        })
    }

    /// Returns the payload of an unexpired token from [`Signer::issue_login`].
    pub(super) fn read_login(&self, text: &str, now: SystemTime) -> Option<Token> {
        self.verify_token(text.strip_prefix(LOGIN_PREFIX)?)
            .filter(|token| token.is_login && clock::seconds(now) < token.expires_at())
    }

    /// Returns the signer for console sessions.
    pub(super) fn for_sessions(&self) -> Signer {
        self.derive("sessions of the console")
    }

    /// Issues a session token that is valid for `life` seconds.
    pub(super) fn issue_session(&self, holder: Holder, now: SystemTime, life: u64) -> String {
        self.sign(&Token { holder, scopes: Vec::new(), made: clock::seconds(now), life, is_login: false })
    }

    /// Returns the payload of an unexpired token from [`Signer::issue_session`].
    pub(super) fn read_session(&self, text: &str, now: SystemTime) -> Option<Token> {
        self.verify_token(text).filter(|token| clock::seconds(now) < token.expires_at())
    }

    /// Derives the CSRF token for the session with this token.
    pub(super) fn csrf_token(&self, token: &str) -> String {
        // The session's own key keeps it the same while the signing key changes.
        let key = self.authenticate(token).map_or(&self.0[0], |(_, key)| key);
        BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&key.hmac, format!("form {token}").as_bytes()))
    }

    /// Returns `token` as JSON with a signature, in base64.
    pub(super) fn sign(&self, token: &impl Serialize) -> String {
        let mut bytes = serde_json::to_vec(token).unwrap_or_default();
        let tag = hmac::sign(&self.0[0].hmac, &bytes);
        bytes.extend_from_slice(tag.as_ref());
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Returns the value in a text from [`Signer::sign`], and the Unix time after which nothing may rely on it.
    pub(super) fn verify<T: DeserializeOwned>(&self, text: &str) -> Option<(T, u64)> {
        let (content, key) = self.authenticate(text)?;
        Some((serde_json::from_slice(&content).ok()?, key.until))
    }

    /// Shortens the token to the lifetime of its key, which also limits the tokens that it is exchanged for.
    fn verify_token(&self, text: &str) -> Option<Token> {
        let (token, until): (Token, u64) = self.verify(text)?;
        let made = token.made.min(until);
        Some(Token { made, life: token.life.min(until - made), ..token })
    }

    /// Returns the signed content, and the key that signed it.
    fn authenticate(&self, text: &str) -> Option<(Vec<u8>, &Key)> {
        let mut bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let (content, tag) = bytes.split_last_chunk::<32>()?;
        let key = self.0.iter().find(|key| hmac::verify(&key.hmac, content, tag).is_ok())?;
        bytes.truncate(content.len());
        Some((bytes, key))
    }
}

impl Token {
    /// Returns the expiry time in Unix seconds.
    pub(super) fn expires_at(&self) -> u64 {
        self.made.saturating_add(self.life)
    }

    /// Returns whether the token is so recent that the issuing node may have a newer htpasswd file.
    pub(super) fn is_fresh(&self, now: SystemTime) -> bool {
        clock::seconds(now) < self.made.saturating_add(FRESH.as_secs())
    }
}

/// Selects the scopes that fit into `room` bytes. Write scopes come first: a push writes to one repository, but
/// may name many to mount from. Clients that accumulate scopes put the current one first or last, so scopes
/// are taken from both ends.
fn select_scopes(scopes: &[Scope], mut room: usize) -> Vec<Scope> {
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

#[cfg(test)]
mod tests;
