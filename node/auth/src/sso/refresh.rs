//! Redeems a refresh token, and derives from the response what the provider thinks of the user.

use std::time::Duration;

use trow_api_oci::auth::sso_user::{Claims, SsoUser};
use trow_api_policy::access::{AccessRules, LoginSettings, OidcProvider};

use super::Sso;
use super::profile::Profile;
use super::provider::REQUEST_TIMEOUT;
use super::response::{ProviderError, Tokens};

/// How long a late response is still accepted. Proxies commonly give up after the same time.
const LATE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// What a recheck learned about a user.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Outcome {
    Confirmed(Claims),
    /// The response omits a claim that the user's access depends on. The others apply, but access is not extended.
    Incomplete(Claims, String),
    Rejected(String),
    Outage(String),
    /// The provider asks for fewer requests, possibly with the time to wait.
    Throttled(String, Option<Duration>),
}

/// The result of redeeming a refresh token.
pub(super) struct Redeemed {
    pub outcome: Outcome,
    /// The refresh token that replaces the redeemed one. Must not be logged.
    pub successor: Option<String>,
    /// The `scope` to send next time.
    pub scope: Option<String>,
}

/// The state of the refresh token from a user's earlier login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum EarlierLogin {
    /// The provider has not revoked it, as far as Trow can tell.
    Valid,
    Revoked,
    /// The provider gave no result for this encrypted token.
    Unknown(String),
}

impl From<ProviderError> for Outcome {
    fn from(error: ProviderError) -> Outcome {
        match error {
            ProviderError::Grant { why, .. } | ProviderError::User(why) => Outcome::Rejected(why),
            ProviderError::Invalid(why) | ProviderError::Outage(why) => Outcome::Outage(why),
            ProviderError::Throttled(why, wait) => Outcome::Throttled(why, wait),
        }
    }
}

impl Sso {
    /// Redeems a user's refresh token. `scope` has the scopes of the login, without which some providers return no
    /// ID token.
    pub(super) async fn redeem_refresh_token(
        &self,
        (rules, provider): (&AccessRules, (&OidcProvider, &LoginSettings)),
        user: &SsoUser,
        (token, mut scope): (&str, Option<String>),
    ) -> Redeemed {
        let mut result = self.refresh(provider.0, token, scope.as_deref(), LATE_RESPONSE_TIMEOUT).await;
        // The provider may have granted fewer scopes, or may not accept the parameter.
        if scope.is_some()
            && matches!(&result, Err(ProviderError::Grant { code, .. }) if code != "invalid_grant")
        {
            result = self.refresh(provider.0, token, None, LATE_RESPONSE_TIMEOUT).await;
            scope = scope.filter(|_| result.is_err());
        }
        let tokens = match result {
            Ok(tokens) => tokens,
            Err(error) => return Redeemed { outcome: error.into(), successor: None, scope },
        };
        let outcome = match self.profile(provider, &tokens, None).await {
            Ok(profile) => evaluate((rules, provider), user, profile, tokens.id_token.is_some()),
            Err(error) => error.into(),
        };
        Redeemed { outcome, successor: tokens.refresh_token, scope }
    }

    /// Redeems the encrypted refresh token of a login that a later one has replaced, to learn whether it was revoked.
    pub(super) async fn check_earlier_login(&self, provider: &OidcProvider, sealed: &str) -> EarlierLogin {
        let Some(token) = self.open(sealed) else { return EarlierLogin::Revoked };
        match self.refresh(provider, &token, None, REQUEST_TIMEOUT).await {
            Ok(_) | Err(ProviderError::User(_)) => EarlierLogin::Valid,
            // Dex replaces a user's refresh token at every login, and then rejects the old one like this.
            Err(ProviderError::Grant { code, .. }) if code == "invalid_request" => EarlierLogin::Valid,
            Err(ProviderError::Grant { .. }) => EarlierLogin::Revoked,
            Err(_) => EarlierLogin::Unknown(sealed.to_owned()),
        }
    }

    async fn refresh(
        &self,
        provider: &OidcProvider,
        token: &str,
        scope: Option<&str>,
        limit: Duration,
    ) -> Result<Tokens, ProviderError> {
        let mut grant = vec![("grant_type", "refresh_token"), ("refresh_token", token)];
        grant.extend(scope.map(|scope| ("scope", scope)));
        self.0.connector.redeem(provider, &grant, limit).await
    }
}

/// Compares the profile from a refresh with the user's record.
fn evaluate(
    (rules, provider): (&AccessRules, (&OidcProvider, &LoginSettings)),
    user: &SsoUser,
    profile: Profile,
    has_id_token: bool,
) -> Outcome {
    if profile.sub != user.sub {
        return Outcome::Outage("the provider returned another sub".to_owned());
    }
    let username = &provider.1.username;
    // The rules for a name apply only while the provider confirms that name.
    match profile.check_size().map(|()| profile.name(provider)) {
        Ok(Ok(name)) if name != user.name => {
            return Outcome::Rejected(format!("the username has changed to {name}"));
        }
        Ok(Err(why)) if !profile.omits(username) => return Outcome::Rejected(why),
        Err(why) => return Outcome::Rejected(why),
        Ok(_) => {}
    }
    // Providers omit `groups` for a user without any. That is proof only if the stored claims are from the same
    // source, and only an ID token has `iss`.
    let lacks_source = !has_id_token && user.claims.contains_key("iss");
    let identity = user.identity(rules);
    let matched = identity.claims.iter().map(|(name, _)| name).filter(|_| lacks_source);
    let Some(missing) = [username].into_iter().chain(matched).find(|name| profile.omits(name)) else {
        return Outcome::Confirmed(profile.claims);
    };
    let why = match has_id_token {
        true => format!("the ID token of a refresh has no `{missing}` claim"),
        false => format!("a refresh returns no ID token, and userinfo has no `{missing}` claim"),
    };
    let mut claims = user.claims.clone();
    claims.retain(|name, _| profile.omits(name));
    claims.extend(profile.claims);
    Outcome::Incomplete(claims, why)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trow_api_policy::access::{AccessPolicy, AnonymousLimits};

    use super::*;

    const POLICY: &str = "version: 1
issuers: { corp: { url: https://a.test, audience: t, login: { console: https://t.test/ui/, username: name } } }
rules: [{ who: [{ issuer: corp, claims: { realm.roles: a } }], can: [pull], repos: [a] }]";

    fn profile(claims: &Value) -> Profile {
        Profile::new(claims.as_object().unwrap()).unwrap()
    }

    /// Returns the kind of outcome, and the roles that the user has afterwards.
    fn outcome(stored: &Value, refreshed: &Value) -> String {
        let limits = AnonymousLimits { pull: true, push: false };
        let rules = AccessRules::new(AccessPolicy::parse(POLICY).unwrap(), 1, Vec::new(), limits);
        let (name, sub, claims) = ("corp:ann".to_owned(), "1".to_owned(), profile(stored).claims);
        let user = SsoUser { name, sub, claims, ..SsoUser::default() };
        let roles = |claims: Claims| claims.get("realm.roles").cloned().unwrap_or_default().join(" ");
        match evaluate(
            (&rules, rules.login_provider().unwrap()),
            &user,
            profile(refreshed),
            refreshed["iss"].is_string(),
        ) {
            Outcome::Confirmed(claims) => format!("confirmed [{}]", roles(claims)),
            Outcome::Incomplete(claims, _) => format!("incomplete [{}]", roles(claims)),
            Outcome::Rejected(_) => "rejected".to_owned(),
            Outcome::Outage(_) | Outcome::Throttled(..) => "outage".to_owned(),
        }
    }

    #[test]
    fn an_omitted_claim_neither_suspends_nor_confirms_and_a_changed_one_applies() {
        let from_userinfo = json!({ "sub": "1", "name": "ann", "realm": { "roles": ["a"] } });
        let from_token = json!({ "iss": "i", "sub": "1", "name": "ann", "realm": { "roles": ["a"] } });
        for (stored, refreshed, expected) in [
            (&from_token, from_userinfo.clone(), "confirmed [a]"),
            (&from_token, json!({ "iss": "i", "sub": "1", "name": "ann" }), "confirmed []"),
            (&from_token, json!({ "sub": "1", "name": "ann", "realm": { "roles": [] } }), "confirmed []"),
            (&from_userinfo, json!({ "sub": "1", "name": "ann" }), "confirmed []"),
            (&from_token, json!({ "sub": "1", "name": "ann" }), "incomplete [a]"),
            (&from_token, json!({ "iss": "i", "sub": "1" }), "incomplete [a]"),
            (&from_token, json!({ "sub": "1", "realm": { "roles": ["b"] } }), "incomplete [b]"),
            (&from_token, json!({ "sub": "1", "name": "eve" }), "rejected"),
            (&from_token, json!({ "sub": "1", "name": "" }), "rejected"),
            (&from_token, json!({ "sub": "1", "name": "ann", "more": "a".repeat(17 << 10) }), "rejected"),
            (&from_token, json!({ "sub": "2", "name": "ann" }), "outage"),
        ] {
            assert_eq!(outcome(stored, &refreshed), expected, "{refreshed:.100}");
        }
    }
}
