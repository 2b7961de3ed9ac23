//! The authorization code flow with PKCE, and the user record that results from it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use trow_api_admin::audit::record::kind;
use trow_api_oci::audit::{RequestEvent, RequestKind};
use trow_api_oci::auth::sso_user::{Claims, RefreshToken, SsoUser, UserState, provider_id, user_id};
use trow_api_oci::auth::{Client, LoginAttempt, pkce_challenge};
use trow_api_oci::records::{self, Record as _, Stored, Update, UpdateError};
use trow_api_policy::access::{AccessRules, LoginSettings, OidcProvider};
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::CREDENTIALS_LEVEL;
use trow_raft_types::{RecordAudit, Rejection, clock};

use super::earlier::EarlierTokens;
use super::profile::Profile;
use super::provider::REQUEST_TIMEOUT;
use super::response::ProviderError;
use super::{Sso, millis};
use crate::oidc::fetch::sanitize;

/// How long a login waits for every reachable member to apply it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);
const BLOCKED: &str = "an administrator has blocked this account";
/// Limits this process's concurrent requests for logins, which anyone can cause.
static REDEMPTIONS: Semaphore = Semaphore::const_new(128);

/// The reason that a login failed. The message is safe to show to anyone.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// The callback or the provider's tokens are invalid, or the user cannot log in.
    #[error("{0}")]
    Rejected(String),
    /// The person's claims do not allow a login.
    #[error("{0}")]
    Claims(String, Claims),
    /// The provider or a quorum is unavailable.
    #[error("{0}")]
    Unavailable(String),
}

impl From<ProviderError> for LoginError {
    fn from(error: ProviderError) -> LoginError {
        match error {
            ProviderError::Grant { why, .. } | ProviderError::User(why) | ProviderError::Invalid(why) => {
                LoginError::Rejected(why)
            }
            ProviderError::Outage(cause) | ProviderError::Throttled(cause, _) => {
                tracing::warn!(cause, "single sign-on login failed");
                let why = "the OIDC provider is unreachable, or does not accept this registry's client. Try again, \
                    or ask an administrator to look for `single sign-on login failed` in the log";
                LoginError::Unavailable(why.to_owned())
            }
        }
    }
}

impl From<UpdateError> for LoginError {
    fn from(error: UpdateError) -> LoginError {
        match error {
            UpdateError::Rejected(Rejection::TooMany { limit }) => LoginError::Rejected(format!(
                "this registry has the maximum of {limit} users. An administrator can remove some with `trow sso delete`"
            )),
            UpdateError::Rejected(Rejection::Secondary { primary }) => LoginError::Rejected(format!(
                "this registry is a read-only secondary of {primary}, so it has no single sign-on: log in there, or \
                 use a personal access token, a local user or the admin token here"
            )),
            UpdateError::State(_) => LoginError::Unavailable("failed to read the metadata store".to_owned()),
            other => LoginError::Unavailable(format!("failed to store the login: {other}")),
        }
    }
}

impl From<StateError> for LoginError {
    fn from(error: StateError) -> LoginError {
        UpdateError::from(error).into()
    }
}

fn login_provider(rules: &AccessRules) -> Result<(&OidcProvider, &LoginSettings), LoginError> {
    rules
        .login_provider()
        .ok_or_else(|| LoginError::Rejected("this registry has no single sign-on provider".to_owned()))
}

impl Sso {
    /// Returns the address at which the person logs in at the provider.
    ///
    /// # Errors
    /// Fails if there is no login provider, or its endpoints are unknown.
    pub async fn authorization_url(&self, attempt: &LoginAttempt) -> Result<String, LoginError> {
        if let Some(rejection) = self.metadata().local().secondary_rejection()? {
            return Err(UpdateError::from(rejection).into());
        }
        let rules = self.0.auth.parts().rules.get()?;
        let (provider, login) = login_provider(&rules)?;
        let endpoints = self
            .0
            .connector
            .endpoints(provider)
            .await
            .inspect_err(|_| self.0.metrics.count_login("unavailable"));
        let mut url = endpoints?.authorization.clone();
        url.query_pairs_mut()
            .extend_pairs([
                ("response_type", "code"),
                ("client_id", &provider.audience),
                ("redirect_uri", &login.redirect_uri()),
                ("scope", &login.scopes.join(" ")),
                ("state", &attempt.state),
                ("nonce", &attempt.nonce),
                ("code_challenge", &pkce_challenge(&attempt.verifier)),
                ("code_challenge_method", "S256"),
            ])
            .extend_pairs(&login.params);
        Ok(url.into())
    }

    /// Completes the browser's `attempt` with the parameters of the provider's callback, and returns the
    /// stored user. Records a failure in the audit log.
    ///
    /// # Errors
    /// See [`LoginError`].
    pub async fn log_in(
        &self,
        attempt: Option<&LoginAttempt>,
        query: &[(&str, &str)],
        client: &Client,
    ) -> Result<SsoUser, LoginError> {
        let (auth, mut name) = (&self.0.auth, None);
        let result = auth.origin(client).scope(self.complete(attempt, query, &mut name)).await;
        self.0.metrics.count_login(match &result {
            Ok(_) => "ok",
            Err(LoginError::Unavailable(_)) => "unavailable",
            Err(LoginError::Rejected(why) | LoginError::Claims(why, _)) => {
                let event = client.audit_event(RequestKind::LoginFailed);
                auth.parts().audit.record(&RequestEvent {
                    actor: name.as_deref(),
                    reason: Some(why),
                    ..event
                });
                "rejected"
            }
        });
        result
    }

    /// Sets `name` as soon as the provider has confirmed it.
    async fn complete(
        &self,
        attempt: Option<&LoginAttempt>,
        query: &[(&str, &str)],
        name: &mut Option<String>,
    ) -> Result<SsoUser, LoginError> {
        let rules = self.0.auth.parts().rules.get()?;
        let (provider, login) = login_provider(&rules)?;
        let (attempt, code) = check_callback(provider, attempt, query).map_err(LoginError::Rejected)?;
        let busy = |_| LoginError::Unavailable("too many logins are in progress: try again".to_owned());
        let permit = REDEMPTIONS.try_acquire().map_err(busy)?;
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &login.redirect_uri()),
            ("code_verifier", &attempt.verifier),
        ];
        let tokens = self.0.connector.redeem(provider, &grant, REQUEST_TIMEOUT).await?;
        let profile = self.profile((provider, login), &tokens, Some(&attempt.nonce)).await?;
        drop(permit);
        profile.check_size().map_err(LoginError::Rejected)?;
        let name = name.insert(
            profile.name((provider, login)).map_err(|why| LoginError::Claims(why, profile.claims.clone()))?,
        );
        let (id, provider_id) = (user_id(name), provider_id(provider));
        self.reject_renamed_blocked_user(&id, &provider_id, &profile).await?;
        let token =
            tokens.refresh_token.as_deref().and_then(|token| self.seal(token)).map(|sealed| RefreshToken {
                sealed,
                scope: Some(login.scopes.join(" ")),
                is_scope_unconfirmed: tokens.omits_scope(&login.scopes),
                in_userinfo: profile.in_userinfo.clone(),
                ..RefreshToken::default()
            });
        let plan = |view: &View| self.plan(view, &rules, (name, &provider_id), &profile, token.as_ref());
        let (user, index) = records::update(self.metadata(), name, plan).await?;
        self.wait_for_earlier_logins(&id).await;
        // If an earlier login was revoked, the user has a new fingerprint. Ending all logins, including this one, also
        // resets `session_until`.
        let latest =
            SsoUser::get(&self.metadata().local(), &id)?.filter(|Stored { revision, value: latest }| {
                *revision > index
                    && latest.sub == user.sub
                    && latest.session_until >= user.session_until
                    && latest.state(&rules, clock::now()) == UserState::Active
            });
        let (user, index) = latest.map_or((user, index), |it| (it.value, it.revision));
        self.metadata().wait_applied_everywhere(index, PROPAGATION_TIMEOUT).await;
        Ok(user)
    }

    /// Keeps a block in effect under a new name. A block covers all names that the person has used before.
    async fn reject_renamed_blocked_user(
        &self,
        id: &str,
        provider: &str,
        profile: &Profile,
    ) -> Result<(), LoginError> {
        let view = self.metadata().local();
        if SsoUser::get(&view, id)?.is_some_and(|user| user.value.provider == provider) {
            return Ok(());
        }
        let (sub, claims) = (profile.sub.clone(), profile.claims.clone());
        let earlier = blocking(move || SsoUser::with_account(&view, &sub, &claims)).await?;
        match earlier.iter().find(|user| user.blocked) {
            Some(user) => Err(LoginError::Rejected(format!("{BLOCKED} under the name {}", user.name))),
            None => Ok(()),
        }
    }

    fn plan(
        &self,
        view: &View,
        rules: &Arc<AccessRules>,
        (name, provider): (&str, &str),
        profile: &Profile,
        token: Option<&RefreshToken>,
    ) -> Result<Update<SsoUser>, LoginError> {
        let (id, now) = (user_id(name), clock::now());
        let Stored { revision, value: old } = SsoUser::get(view, &id)?.unwrap_or_default();
        if old.blocked {
            return Err(LoginError::Rejected(BLOCKED.to_owned()));
        }
        let is_new = old.provider != provider;
        if !is_new && old.sub != profile.sub {
            return Err(LoginError::Rejected(format!(
                "{name} belongs to another account at the provider. An administrator can release the name with `trow sso delete`"
            )));
        }
        let session_until = now.saturating_add(millis(self.0.auth.parts().settings.login_life));
        let valid_until =
            if token.is_some() { now.saturating_add(millis(self.0.settings.grace)) } else { session_until };
        let mut user = SsoUser {
            name: name.to_owned(),
            sub: profile.sub.clone(),
            provider: provider.to_owned(),
            claims: profile.claims.clone(),
            last_login: now,
            // An earlier session can last longer, if `auth.session_ttl` was reduced.
            session_until: session_until.max(old.session_until),
            valid_until: valid_until.min(self.0.settings.login_limit(now, view.safe_defaults_since()?)),
            suspended_at: None,
            ..if is_new { SsoUser::default() } else { old.clone() }
        };
        if is_new && !user.permissions(rules).is_authenticated() {
            let why = format!(
                "no group or rule of the access policy matches {name}. Ask an administrator for access"
            );
            return Err(LoginError::Claims(why, user.claims));
        }
        let replaced = RefreshToken::get(view, &id)?;
        let mut changes = vec![match token {
            Some(token) => token.put(&id, replaced.as_ref().map_or(0, |it| it.revision)),
            None => RefreshToken::remove(view, &id)?,
        }];
        // Only the refresh token that was rejected can show that a suspension was no revocation.
        if is_new || old.suspended_at.is_some() {
            user.end_logins();
            if view.record(EarlierTokens::KIND, &id)?.is_some() {
                changes.push(EarlierTokens::remove(view, &id)?);
            }
        } else if let Some(replaced) = replaced.filter(|_| {
            self.0.settings.check_earlier_logins && view.level().is_ok_and(|it| it >= CREDENTIALS_LEVEL)
        }) {
            changes.push(EarlierTokens::add(view, &id, replaced.value.sealed)?);
        }
        changes.push(user.put(&id, revision));
        Ok(Update { changes, audit: audit_change(rules, (!is_new).then_some(&old), &user), result: user })
    }
}

/// Returns the audit record of a login or a recheck that confirms `new`, if it changes more than times.
pub(super) fn audit_change(
    rules: &Arc<AccessRules>,
    old: Option<&SsoUser>,
    new: &SsoUser,
) -> Option<RecordAudit> {
    let groups = |user: &SsoUser| Vec::from_iter(user.permissions(rules).groups().iter().cloned());
    let (action, now) = match (old, groups(new)) {
        (None, now) => ("created", now),
        (Some(old), now) if old.suspended_at.is_some() => ("resumed", now),
        (Some(old), now) if groups(old) != now => ("groups-changed", now),
        _ => return None,
    };
    let groups = if now.is_empty() { "none".to_owned() } else { now.join(", ") };
    Some(RecordAudit::new(kind::SSO, &new.name, action).with_reason(format!("groups: {groups}")))
}

/// Returns the attempt that a callback belongs to, and its authorization code.
fn check_callback<'a>(
    provider: &OidcProvider,
    attempt: Option<&'a LoginAttempt>,
    query: &[(&str, &'a str)],
) -> Result<(&'a LoginAttempt, &'a str), String> {
    let get = |name: &str| query.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);
    let attempt = attempt.filter(|attempt| get("state") == Some(&attempt.state)).ok_or(
        "this login was not started in this browser within the last 10 minutes, or a later one has replaced it",
    )?;
    // RFC 9207.
    if get("iss").is_some_and(|iss| Some(iss) != provider.url.as_deref()) {
        return Err("the response is from another provider (iss)".to_owned());
    }
    if let Some(error) = get("error") {
        let details =
            get("error_description").map(|text| format!(" ({})", sanitize(text))).unwrap_or_default();
        return Err(format!("the provider returned {}{details}", sanitize(error)));
    }
    Ok((attempt, get("code").ok_or("the provider returned no authorization code")?))
}
