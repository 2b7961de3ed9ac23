//! Derives a person's name and claims from the provider's tokens.

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use trow_api_admin::text::is_deceptive;
use trow_api_oci::auth::sso_user::Claims;
use trow_api_policy::access::oidc::{TokenRejection, flatten_claims};
use trow_api_policy::access::{LoginSettings, OidcProvider};

use super::Sso;
use super::response::{ProviderError, Tokens};

/// The maximum size of a user's claims, in bytes.
const CLAIMS_MAX: usize = 16 << 10;
/// The maximum length of `sub` and of a username, in bytes.
const NAME_MAX: usize = 255;
/// The claims that describe a token instead of a person. Storing them would rewrite the user at every recheck.
const TOKEN_CLAIMS: [&str; 17] = [
    "aio",
    "at_hash",
    "aud",
    "auth_time",
    "azp",
    "c_hash",
    "exp",
    "iat",
    "jti",
    "nbf",
    "nonce",
    "rh",
    "s_hash",
    "session_state",
    "sid",
    "typ",
    "uti",
];

/// What the provider says about a person.
pub(super) struct Profile {
    pub sub: String,
    pub claims: Claims,
    /// The top-level claims for which userinfo has a value.
    pub in_userinfo: BTreeSet<String>,
    /// The top-level claims in the response, including those without a value.
    sent: BTreeSet<String>,
}

impl Sso {
    /// Verifies the ID token, and adds the claims from userinfo. At a login, `nonce` is the expected nonce. At a
    /// recheck, the ID token is optional.
    pub(super) async fn profile(
        &self,
        (provider, login): (&OidcProvider, &LoginSettings),
        tokens: &Tokens,
        nonce: Option<&str>,
    ) -> Result<Profile, ProviderError> {
        let invalid =
            |why: &str| ProviderError::Invalid(format!("the provider's ID token is invalid: {why}"));
        let mut claims = Map::new();
        if let Some(token) = &tokens.id_token {
            claims = match self.0.verifier.verify_id_token(provider, token).await {
                Ok(verified) => verified.claims,
                Err(TokenRejection::Invalid(why)) => return Err(invalid(&why)),
                Err(TokenRejection::Unavailable(why)) => return Err(ProviderError::Outage(why)),
            };
        }
        if nonce.is_some_and(|nonce| claims.get("nonce").is_none_or(|it| it != nonce)) {
            return Err(invalid("it is missing, or its nonce belongs to another login"));
        }
        if claims.get("azp").is_some_and(|party| *party != provider.audience) {
            return Err(invalid("it was issued to another client (azp)"));
        }
        let mut in_userinfo = BTreeSet::new();
        if login.userinfo || tokens.id_token.is_none() {
            let userinfo = self.0.connector.userinfo(provider, tokens).await?;
            in_userinfo.extend(userinfo.keys().cloned());
            add_userinfo(&mut claims, userinfo)?;
        }
        let profile = Profile::new(&claims)
            .ok_or_else(|| invalid("the sub claim must be a string of 1 to 255 bytes"))?;
        in_userinfo.retain(|name| profile.claims.keys().any(|claim| is_part_of(claim, name)));
        Ok(Profile { in_userinfo, ..profile })
    }
}

fn add_userinfo(
    claims: &mut Map<String, Value>,
    mut userinfo: Map<String, Value>,
) -> Result<(), ProviderError> {
    if claims.get("sub").is_some_and(|sub| userinfo.get("sub") != Some(sub)) {
        return Err(ProviderError::Invalid(
            "the userinfo endpoint describes another person (sub)".to_owned(),
        ));
    }
    // The flag applies only to the address that it came with.
    if claims.get("email").is_some_and(|email| userinfo.get("email") != Some(email)) {
        userinfo.remove("email_verified");
    }
    for (name, value) in userinfo {
        claims.entry(name).or_insert(value);
    }
    Ok(())
}

/// Returns whether `claim` is the top-level claim `name`, or is nested in it.
pub(super) fn is_part_of(claim: &str, name: &str) -> bool {
    claim.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

pub(super) fn too_many_claims() -> String {
    format!(
        "the claims exceed {} KiB. An administrator can make the provider send fewer groups",
        CLAIMS_MAX >> 10
    )
}

impl Profile {
    pub fn new(all: &Map<String, Value>) -> Option<Profile> {
        let sub = all.get("sub")?.as_str().filter(|sub| (1..=NAME_MAX).contains(&sub.len()))?.to_owned();
        let mut claims = Claims::new();
        for (name, value) in
            flatten_claims(all).into_iter().filter(|(name, _)| !TOKEN_CLAIMS.contains(&name.as_str()))
        {
            claims.entry(name).or_default().push(value);
        }
        claims.values_mut().for_each(|values| values.sort());
        Some(Profile { sub, claims, in_userinfo: BTreeSet::new(), sent: all.keys().cloned().collect() })
    }

    /// Returns whether the response says nothing about this claim, which may be a nested one.
    pub fn omits(&self, claim: &str) -> bool {
        !self.sent.iter().any(|name| is_part_of(claim, name))
            || claim == "email" && !self.sent.contains("email_verified")
    }

    /// Returns the user's full name, or the reason why the `username` claim cannot be one.
    pub fn name(&self, (provider, login): (&OidcProvider, &LoginSettings)) -> Result<String, String> {
        let is_odd = |c: char| c.is_control() || is_deceptive(c);
        match self.claims.get(&login.username).map(Vec::as_slice) {
            // Unicode case folding would map some other characters to ASCII letters.
            Some([name])
                if (1..=NAME_MAX).contains(&name.len()) && !name.contains(is_odd) && name.trim() == name =>
            {
                Ok(format!("{}:{}", provider.name, name.to_ascii_lowercase()))
            }
            Some(_) => Err(format!(
                "the `{}` claim must be one name of up to {NAME_MAX} printable bytes",
                login.username
            )),
            None if login.username == "email" => {
                Err("the provider sent no verified `email` claim. An administrator can \
                add the scope `email`, set `userinfo: true`, or choose another claim with `username`"
                    .to_owned())
            }
            None => Err(format!("the provider sent no `{}` claim, which is the username", login.username)),
        }
    }

    /// Checks that the claims can be stored.
    pub fn check_size(&self) -> Result<(), String> {
        let size = |(name, values): (&String, &Vec<String>)| {
            name.len() + values.iter().map(|it| it.len() + 3).sum::<usize>()
        };
        match self.claims.iter().map(size).sum::<usize>() <= CLAIMS_MAX {
            true => Ok(()),
            false => Err(too_many_claims()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trow_api_policy::access::AccessPolicy;

    use super::*;

    fn object(value: Value) -> Map<String, Value> {
        value.as_object().unwrap().clone()
    }

    fn name(claims: Value, userinfo: Value) -> Result<String, String> {
        let text = "version: 1\nissuers: { corp: { url: https://a.test, audience: t, login: { console: https://t.test/ui/ } } }";
        let mut claims = object(claims);
        add_userinfo(&mut claims, object(userinfo)).map_err(|error| error.to_string())?;
        Profile::new(&claims).unwrap().name(AccessPolicy::parse(text).unwrap().login_provider().unwrap())
    }

    #[test]
    fn the_name_is_a_verified_address_in_lowercase() {
        let verified = |email: Value| json!({ "sub": "1", "email": email, "email_verified": true });
        let unverified = json!({ "sub": "1", "email": "ann@a.test" });
        assert_eq!(name(verified(json!("Ann@A.test")), json!({ "sub": "1" })).unwrap(), "corp:ann@a.test");
        assert_eq!(name(unverified.clone(), verified(json!("ann@a.test"))).unwrap(), "corp:ann@a.test");
        assert_eq!(name(json!({}), verified(json!("\u{212a}im@a.test"))).unwrap(), "corp:\u{212a}im@a.test");
        assert!(name(unverified.clone(), verified(json!("eve@a.test"))).unwrap_err().contains("no verified"));
        assert!(name(unverified, json!({ "sub": "2" })).unwrap_err().contains("another person"));
        for odd in [json!(["a", "b"]), json!(""), json!("a\nb"), json!("a\u{202e}"), json!("a".repeat(256))] {
            assert!(name(json!({}), verified(odd)).unwrap_err().contains("one name"));
        }
    }

    #[test]
    fn two_tokens_of_one_person_give_the_same_claims() {
        let claims = |at: u64, groups: [&str; 2]| {
            Profile::new(&object(json!({ "sub": "1", "iat": at, "jti": at.to_string(), "groups": groups })))
                .unwrap()
                .claims
        };
        assert_eq!(claims(1, ["a", "b"]), claims(2, ["b", "a"]));
    }

    #[test]
    fn two_hundred_guids_fit_and_a_thousand_do_not() {
        let fits = |count| {
            Profile::new(&object(json!({ "sub": "1", "groups": vec!["0".repeat(36); count] })))
                .unwrap()
                .check_size()
        };
        assert!(fits(200).is_ok() && fits(1000).unwrap_err().contains("16 KiB"));
    }
}
