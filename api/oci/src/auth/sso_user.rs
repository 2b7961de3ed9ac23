//! The records of single sign-on (SSO) users. Times are in milliseconds since the Unix epoch.
//!
//! Sessions and tokens only name a user, so every request depends on the record, and no request on the provider.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use trow_api_policy::access::{AccessRules, Caller, OidcCaller, OidcProvider, Permissions};
use trow_raft_state::{StateError, View};
use trow_raft_types::{RecordClass, RecordKind, RecordName};

use super::personal_token::PersonalToken;
use crate::records::{Record, Stored, UnknownFields};

/// The maximum number of users.
const USERS_MAX: u64 = 10_000;
/// The length of a user ID, in hexadecimal digits.
pub(super) const ID_LENGTH: usize = 32;

/// The values of each claim, sorted.
pub type Claims = BTreeMap<String, Vec<String>>;

/// A person who has logged in with the OIDC provider. The key is the [`user_id`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SsoUser {
    /// `<provider>:<username>`.
    pub name: String,
    /// The `sub` claim, which the first login binds to the name.
    pub sub: String,
    /// The [`provider_id`] at the last login.
    pub provider: String,
    /// The claims from the last login or recheck.
    pub claims: Claims,
    /// A random number that sessions contain. Replacing it ends them.
    pub fingerprint: u64,
    /// The time of the last login.
    pub last_login: u64,
    /// The end of the session that lasts longest.
    pub session_until: u64,
    /// The time at which all of the user's credentials stop working, unless a login or a recheck extends it.
    pub valid_until: u64,
    /// The time since which the provider rejects the user's refresh token.
    pub suspended_at: Option<u64>,
    /// Whether an administrator has blocked the user.
    pub blocked: bool,
    /// The personal access tokens.
    pub tokens: Vec<PersonalToken>,
    /// The fields of later versions.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl Record for SsoUser {
    const KIND: RecordKind =
        RecordKind { name: RecordName::SsoUser, class: RecordClass::BackedUp, limit: USERS_MAX };
}

/// A user's refresh token. The key is the [`user_id`].
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RefreshToken {
    /// The encrypted token, in base64.
    pub sealed: String,
    /// The `scope` parameter to send with it.
    pub scope: Option<String>,
    /// Whether the provider may not have granted all of `scope`.
    pub is_scope_unconfirmed: bool,
    /// The top-level claims that userinfo had at the login.
    pub in_userinfo: BTreeSet<String>,
    /// The fields of later versions.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl Record for RefreshToken {
    const KIND: RecordKind =
        RecordKind { name: RecordName::SsoRefresh, class: RecordClass::ClusterLocal, limit: USERS_MAX };
}

/// Whether a user's credentials work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserState {
    /// They work.
    Active,
    /// The provider has not confirmed the user recently enough, or is no longer the login provider.
    Expired,
    /// The provider has rejected the user's refresh token.
    Suspended,
    /// An administrator has blocked the user.
    Blocked,
}

impl UserState {
    /// All states.
    pub const ALL: [UserState; 4] =
        [UserState::Active, UserState::Expired, UserState::Suspended, UserState::Blocked];

    /// Returns the name in metrics and in the admin API.
    pub fn as_str(self) -> &'static str {
        match self {
            UserState::Active => "active",
            UserState::Expired => "expired",
            UserState::Suspended => "suspended",
            UserState::Blocked => "blocked",
        }
    }
}

/// Returns the key of the user with this name.
pub fn user_id(name: &str) -> String {
    hex::encode(&Sha256::digest(name)[..ID_LENGTH / 2])
}

/// Identifies a provider and Trow's client there. The access policy may reassign a provider's name.
pub fn provider_id(provider: &OidcProvider) -> String {
    user_id(&format!(
        "{}\n{}\n{}",
        provider.name,
        provider.url.as_deref().unwrap_or_default(),
        provider.audience
    ))
}

impl SsoUser {
    /// Returns whether the user belongs to the current login provider.
    pub fn is_of(&self, rules: &AccessRules) -> bool {
        rules.login_provider().is_some_and(|(provider, _)| provider_id(provider) == self.provider)
    }

    /// Returns every user with this account at the provider. There are several after a change of the username, or
    /// of the provider's name in the access policy. Reads all users, so it blocks.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn with_account(view: &View, sub: &str, claims: &Claims) -> Result<Vec<SsoUser>, StateError> {
        let mut found = Vec::new();
        SsoUser::scan(view, |_, Stored { value: user, .. }| {
            // Claims from userinfo alone have no `iss`.
            let issuers = claims.get("iss").zip(user.claims.get("iss"));
            if user.sub == sub && issuers.is_none_or(|(one, other)| one == other) {
                found.push(user);
            }
        })?;
        Ok(found)
    }

    /// Returns the names of the users for whom [`SsoUser::is_unchecked`] holds. Blocks.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn unchecked(view: &View, rules: &AccessRules, now: u64) -> Result<Vec<String>, StateError> {
        let mut found = Vec::new();
        if view.record_summary(SsoUser::KIND)?.count != view.record_summary(RefreshToken::KIND)?.count {
            SsoUser::scan(view, |_, Stored { value: user, .. }| {
                found.extend(
                    user.is_unchecked(view, rules, now).map(|is_so| is_so.then_some(user.name)).transpose(),
                );
            })?;
        }
        found.into_iter().collect()
    }

    /// Returns whether the user has a working login or token, but no refresh token to be rechecked with.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn is_unchecked(&self, view: &View, rules: &AccessRules, now: u64) -> Result<bool, StateError> {
        // A restore or a recovery ends all logins.
        Ok(self.state(rules, now) == UserState::Active
            && (self.has_tokens(now) || now < self.session_until && view.began_at()? < self.last_login)
            && view.record(RefreshToken::KIND, &user_id(&self.name))?.is_none())
    }

    /// Returns whether the user has a personal access token that has not expired.
    pub fn has_tokens(&self, now: u64) -> bool {
        self.tokens.iter().any(|token| now < token.expires_at)
    }

    /// Invalidates the user's console sessions and login tokens, and the bearer tokens that were issued for them.
    pub fn end_logins(&mut self) {
        self.fingerprint = rand::random();
    }

    /// Stops all of the user's credentials until the next login.
    pub fn expire(&mut self) {
        self.end_logins();
        self.valid_until = 0;
        self.session_until = 0;
    }

    /// Returns the user's state at `now`.
    pub fn state(&self, rules: &AccessRules, now: u64) -> UserState {
        match self {
            SsoUser { blocked: true, .. } => UserState::Blocked,
            SsoUser { suspended_at: Some(_), .. } => UserState::Suspended,
            _ if now < self.valid_until && self.is_of(rules) => UserState::Active,
            _ => UserState::Expired,
        }
    }

    /// Returns each value of each claim.
    pub fn claim_pairs(&self) -> impl Iterator<Item = (String, String)> {
        self.claims.iter().flat_map(|(name, values)| values.iter().map(|value| (name.clone(), value.clone())))
    }

    /// Returns the identity that `rules` are matched against.
    pub fn identity(&self, rules: &AccessRules) -> Arc<OidcCaller> {
        Arc::new(rules.sso_identity(&self.name, self.claim_pairs()))
    }

    /// Returns the permissions that the user has while active.
    pub fn permissions(&self, rules: &Arc<AccessRules>) -> Permissions {
        rules.permissions(Caller::Sso(self.identity(rules)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_record_keeps_the_fields_of_a_later_version_and_defaults_missing_ones() {
        let later = json!({ "name": "corp:a", "fingerprint": u64::MAX, "new": [1], "tokens": [{ "name": "t", "new": 2 }] });
        let user: SsoUser = serde_json::from_value(later).unwrap();
        let written: Value = serde_json::from_slice(&user.put("id", 0).value.unwrap()).unwrap();
        assert_eq!((&written["new"], &written["tokens"][0]["new"]), (&json!([1]), &json!(2)));
        assert_eq!((user.fingerprint, user.valid_until, user.tokens[0].expires_at), (u64::MAX, 0, 0));
    }
}
