//! Verifies the sessions and personal access tokens of single sign-on users against their records.
//!
//! **Invariant:** a cached user always matches the applied metadata and the current rules.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use subtle::ConstantTimeEq as _;
use trow_api_policy::access::{AccessRules, Caller, OidcCaller, PersonalTokenCaller, Restriction};
use trow_api_spec::Error;
use trow_raft_state::{StateError, View};
use trow_raft_types::clock;

use super::challenge::unauthorized;
use super::fingerprint::Fingerprint;
use super::login::{Auth, AuthState, Expiry, Login, invalid_credentials};
use super::sso_user::SsoUser;
use super::token_use::day_of;
use super::tokens::Holder;
use super::{expiry, personal_token, robot};
use crate::records::{Record as _, Stored};

/// The parsed records of the users who have sent requests, by user ID. A record can have many claims, and parsing
/// them would take longer than the rest of a request.
#[derive(Default)]
pub(super) struct UserCache(RwLock<HashMap<String, CacheEntry>>);

#[derive(Clone)]
struct CacheEntry {
    /// The revision of all user records at which the entry was last known to be current.
    checked_at: u64,
    user: Arc<CachedUser>,
}

struct CachedUser {
    revision: u64,
    /// The revision of the access policy that `identity` and `valid_until` depend on.
    policy: Option<u64>,
    identity: Arc<OidcCaller>,
    fingerprint: Fingerprint,
    /// 0 if the user is blocked or belongs to another provider.
    valid_until: u64,
    tokens: Vec<CachedToken>,
}

struct CachedToken {
    hash: Vec<u8>,
    caller: Arc<PersonalTokenCaller>,
    /// The day of the last use that is stored or queued.
    last_used: AtomicU64,
}

impl UserCache {
    fn get(&self, view: &View, rules: &AccessRules, id: &str) -> Result<Option<Arc<CachedUser>>, StateError> {
        let checked_at = view.record_summary(SsoUser::KIND)?.revision;
        let known = self.0.read().get(id).filter(|entry| entry.user.policy == rules.revision()).cloned();
        let user = match known {
            Some(entry) if entry.checked_at == checked_at => return Ok(Some(entry.user)),
            Some(entry)
                if view.record(SsoUser::KIND, id)?.is_some_and(|row| row.revision == entry.user.revision) =>
            {
                Some(entry.user)
            }
            _ => SsoUser::get(view, id)?.map(|stored| Arc::new(CachedUser::new(&stored, rules))),
        };
        match &user {
            Some(user) => self.0.write().insert(id.to_owned(), CacheEntry { checked_at, user: user.clone() }),
            None => self.0.write().remove(id),
        };
        Ok(user)
    }
}

impl CachedUser {
    fn new(Stored { revision, value: user }: &Stored<SsoUser>, rules: &AccessRules) -> CachedUser {
        let identity = user.identity(rules);
        let tokens = user.tokens.iter().filter_map(|token| {
            let restriction = Restriction::parse(&token.can, &token.repos).ok()?;
            let (owner, name, expires_at) = (identity.clone(), token.name.clone(), token.expires_at);
            Some(CachedToken {
                hash: hex::decode(&token.hash).ok()?,
                caller: Arc::new(PersonalTokenCaller { owner, name, restriction, expires_at }),
                last_used: token.last_used.unwrap_or(0).into(),
            })
        });
        CachedUser {
            revision: *revision,
            policy: rules.revision(),
            fingerprint: Fingerprint::from_hash(&user.fingerprint.to_be_bytes()),
            valid_until: if user.is_of(rules) && !user.blocked { user.valid_until } else { 0 },
            tokens: tokens.collect(),
            identity,
        }
    }

    fn is_valid(&self) -> bool {
        clock::now() < self.valid_until
    }
}

impl Auth {
    fn sso_user(&self, auth_state: &AuthState, id: &str) -> Result<Option<Arc<CachedUser>>, StateError> {
        self.user_cache().get(&self.parts().metadata.local(), &auth_state.rules, id)
    }

    /// Returns the caller of a session, if the user is active and the session has not been ended.
    pub(super) fn sso_caller(
        &self,
        auth_state: &AuthState,
        id: &str,
        fingerprint: Fingerprint,
    ) -> Result<Option<Caller>, StateError> {
        let user =
            self.sso_user(auth_state, id)?.filter(|user| user.is_valid() && user.fingerprint == fingerprint);
        Ok(user.map(|user| Caller::Sso(user.identity.clone())))
    }

    /// Returns the caller of a token that was issued for a personal access token, if that is still valid.
    pub(super) fn personal_token_caller(
        &self,
        auth_state: &AuthState,
        id: &str,
        fingerprint: Fingerprint,
    ) -> Result<Option<Caller>, StateError> {
        let Some(user) = self.sso_user(auth_state, id)?.filter(|user| user.is_valid()) else {
            return Ok(None);
        };
        let found = user.tokens.iter().find(|token| Fingerprint::from_hash(&token.hash) == fingerprint);
        let now = clock::now();
        Ok(found.filter(|token| now < token.caller.expires_at).map(|token| self.use_token(id, token, now)))
    }

    /// Returns the caller of a valid token, and queues its first use of the day.
    fn use_token(&self, id: &str, token: &CachedToken, now: u64) -> Caller {
        let today = day_of(now);
        if token.last_used.load(Ordering::Relaxed) < today {
            token.last_used.store(today, Ordering::Relaxed);
            self.token_uses().add(id, &token.hash, today);
        }
        Caller::PersonalToken(token.caller.clone())
    }

    pub(super) fn check_personal_token(&self, auth_state: &AuthState, text: &str) -> Result<Login, Error> {
        let id = personal_token::owner_id(text).ok_or_else(invalid_credentials)?;
        let (user, hash) =
            (self.sso_user(auth_state, id)?.ok_or_else(invalid_credentials)?, robot::hash(text.as_bytes()));
        let found = user
            .tokens
            .iter()
            .find(|token| token.hash.ct_eq(&hash).into())
            .ok_or_else(invalid_credentials)?;
        let (token, now) = (&found.caller, clock::now());
        if token.expires_at <= now {
            return Err(unauthorized(format!(
                "the personal access token {} expired at {}: create a new one with `trow token create`",
                token.name,
                expiry::format_timestamp(token.expires_at)
            )));
        }
        if !user.is_valid() {
            let why = format!(
                "the OIDC provider no longer confirms {}, or the last login was too long ago",
                user.identity.name
            );
            return Err(log_in_again(&auth_state.rules, &why));
        }
        let holder = Holder::PersonalToken { id: id.to_owned(), fingerprint: Fingerprint::from_hash(&hash) };
        Ok(Login { caller: self.use_token(id, found, now), holder: Some(holder), expiry: Expiry::Never })
    }
}

/// Returns the 401 error that sends a single sign-on user to the console.
pub(super) fn log_in_again(rules: &AccessRules, why: &str) -> Error {
    unauthorized(match rules.login_provider() {
        Some((_, login)) => format!("{why}: log in again at {}", login.console),
        None => "the access policy no longer has a provider for single sign-on".to_owned(),
    })
}
