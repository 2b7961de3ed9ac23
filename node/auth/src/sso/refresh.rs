//! Redeems a refresh token, and derives from the response what the provider thinks of the user.

use std::collections::BTreeSet;
use std::time::Duration;

use trow_api_oci::auth::sso_user::{Claims, RefreshToken, SsoUser};
use trow_api_policy::access::{AccessRules, LoginSettings, OidcProvider};

use super::Sso;
use super::profile::{Profile, is_part_of};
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
    /// Whether the provider accepted the token, which may then no longer work.
    pub is_spent: bool,
    /// The refresh token that replaces the redeemed one. Must not be logged.
    pub successor: Option<String>,
    /// The `scope` to send next time.
    pub scope: Option<String>,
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
    /// Redeems a user's refresh token, which is `stored` after decryption. Some providers return no ID token without
    /// the scopes of the login.
    pub(super) async fn redeem_refresh_token(
        &self,
        (rules, provider): (&AccessRules, (&OidcProvider, &LoginSettings)),
        user: &SsoUser,
        (token, stored): (&str, &RefreshToken),
    ) -> Redeemed {
        let mut scope = stored.scope.clone();
        let mut result = self.refresh(provider.0, token, scope.as_deref()).await;
        // The provider may have granted fewer scopes, or may not accept the parameter.
        let is_retried = scope.is_some()
            && matches!(&result, Err(ProviderError::Grant { code, .. }) if code != "invalid_grant" || stored.is_scope_unconfirmed);
        if is_retried {
            result = self.refresh(provider.0, token, None).await;
        }
        let tokens = match result {
            Ok(tokens) => tokens,
            Err(error) => return Redeemed { outcome: error.into(), is_spent: false, successor: None, scope },
        };
        let outcome = match self.profile(provider, &tokens, None).await {
            Ok(profile) => {
                evaluate((rules, provider), (user, &stored.in_userinfo), profile, tokens.id_token.is_some())
            }
            Err(error) => error.into(),
        };
        // The error may have been transient, so the scopes are dropped only if they make no difference.
        scope.take_if(|_| {
            is_retried && matches!(&outcome, Outcome::Confirmed(claims) if *claims == user.claims)
        });
        Redeemed { outcome, is_spent: true, successor: tokens.refresh_token, scope }
    }

    pub(super) async fn refresh(
        &self,
        provider: &OidcProvider,
        token: &str,
        scope: Option<&str>,
    ) -> Result<Tokens, ProviderError> {
        let mut grant = vec![("grant_type", "refresh_token"), ("refresh_token", token)];
        grant.extend(scope.map(|scope| ("scope", scope)));
        self.0.connector.redeem(provider, &grant, LATE_RESPONSE_TIMEOUT).await
    }
}

/// Compares the profile from a refresh with the user's record. `in_userinfo` has the claims that userinfo had at the
/// login.
fn evaluate(
    (rules, provider): (&AccessRules, (&OidcProvider, &LoginSettings)),
    (user, in_userinfo): (&SsoUser, &BTreeSet<String>),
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
    // Providers omit `groups` for a user without any. That is proof only if the stored claim is from the same source,
    // and only an ID token has `iss`.
    let lacks_source = |claim: &str| {
        !has_id_token
            && user.claims.contains_key("iss")
            && !in_userinfo.iter().any(|name| is_part_of(claim, name))
    };
    let identity = user.identity(rules);
    let matched = identity.claims.iter().map(|(name, _)| name).filter(|name| lacks_source(name));
    let Some(missing) = [username].into_iter().chain(matched).find(|name| profile.omits(name)) else {
        return Outcome::Confirmed(profile.claims);
    };
    let why = match has_id_token {
        true => format!("the ID token of a refresh has no `{missing}` claim"),
        false => format!("a refresh returns no ID token, and userinfo has no `{missing}` claim"),
    };
    let mut claims = user.claims.clone();
    claims.retain(|name, _| profile.omits(name) && (name == username || lacks_source(name)));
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
            (&user, &BTreeSet::from_iter(stored["userinfo"].as_str().map(str::to_owned))),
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
        let mut from_both = from_token.clone();
        from_both["userinfo"] = "realm".into();
        for (stored, refreshed, expected) in [
            (&from_both, json!({ "sub": "1", "name": "ann" }), "confirmed []"),
            (&from_token, from_userinfo.clone(), "confirmed [a]"),
            (&from_token, json!({ "iss": "i", "sub": "1", "name": "ann" }), "confirmed []"),
            (&from_token, json!({ "sub": "1", "name": "ann", "realm": { "roles": [] } }), "confirmed []"),
            (&from_userinfo, json!({ "sub": "1", "name": "ann" }), "confirmed []"),
            (&from_token, json!({ "sub": "1", "name": "ann" }), "incomplete [a]"),
            (&from_token, json!({ "iss": "i", "sub": "1" }), "incomplete []"),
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
