//! The fake provider's users, and its authorization code flow.
//!
//! It is as strict as any real provider: it requires PKCE and the client secret, and accepts each code and each
//! refresh token once.

use std::collections::{BTreeMap, HashMap};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION, RETRY_AFTER};
use hyper::{Request, Response};
use reqwest::Url;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{AUDIENCE, Key, encode, now};

/// The secret of the client [`AUDIENCE`].
pub const CLIENT_SECRET: &str = "the-client-secret";

type Form = HashMap<String, String>;
/// A status and an OAuth error code.
type OauthError = (u16, &'static str);

/// The accounts and settings of the provider.
#[derive(Default)]
pub struct Accounts {
    /// The claims of each enabled account. An account is disabled by removing it.
    pub accounts: BTreeMap<String, Value>,
    /// The account that is logged in at the provider, unless a request has the parameter `account`.
    pub current: String,
    /// Claims that replace those of every ID token.
    pub forged: BTreeMap<String, Value>,
    /// Whether no refresh tokens are issued, as with Dex and SAML.
    pub without_refresh_tokens: bool,
    /// Whether only userinfo has the groups and a refresh returns no ID token, as with GitLab's inherited groups.
    pub needs_userinfo: bool,
    /// Whether the client secret is accepted only in the form.
    pub wants_secret_in_form: bool,
    /// The response to every refresh, instead of the usual one.
    pub refresh_error: Option<OauthError>,
    /// The response to every userinfo request, instead of the usual one.
    pub userinfo_error: Option<OauthError>,
    /// The claims that userinfo omits.
    pub not_in_userinfo: Vec<&'static str>,
    /// The number of refreshes that are accepted in each second. The others get 429.
    pub refreshes_per_second: Option<usize>,
    /// The account whose refreshes get 429, with a `Retry-After` of an hour.
    pub throttled: Option<String>,
    /// The Unix time of each accepted refresh.
    pub refreshed_at: Vec<u64>,
    /// Every refresh token that was issued.
    pub issued: Vec<String>,
    /// How often a refresh token was used after it had been replaced.
    pub reuses: usize,
    /// The account and the authorization request of each unused code.
    codes: HashMap<String, (String, Form)>,
    /// The account of each unused refresh token, and of each access token.
    tokens: HashMap<String, String>,
}

impl Accounts {
    /// Creates or replaces the account `name`, whose address is `<name>@example.com`.
    pub fn put(&mut self, name: &str, groups: &[&str]) {
        let (sub, email) = (format!("id-of-{name}"), format!("{name}@example.com"));
        self.accounts.insert(
            name.to_owned(),
            json!({ "sub": sub, "email": email, "email_verified": true, "groups": groups }),
        );
    }

    /// Revokes the refresh tokens of the account `name`, as signing it out everywhere does.
    pub fn sign_out(&mut self, name: &str) {
        self.tokens.retain(|_, account| account != name);
    }

    pub(super) fn endpoints(&self, url: &str) -> Value {
        let method = if self.wants_secret_in_form { "client_secret_post" } else { "client_secret_basic" };
        json!({
            "authorization_endpoint": format!("{url}/authorize"),
            "token_endpoint": format!("{url}/token"),
            "userinfo_endpoint": format!("{url}/userinfo"),
            "token_endpoint_auth_methods_supported": [method],
        })
    }

    pub(super) fn respond(&mut self, url: &str, request: &Request<String>, key: &Key) -> Response<String> {
        let credentials =
            request.headers().get(AUTHORIZATION).and_then(|it| it.to_str().ok()).unwrap_or_default();
        let result = match request.uri().path() {
            "/authorize" => {
                let back = self.authorize(url, parse(request.uri().query().unwrap_or_default()));
                return Response::builder()
                    .status(302)
                    .header(LOCATION, back)
                    .body(String::new())
                    .expect("a valid URL");
            }
            "/token" => self.token(url, &parse(request.body()), credentials, key),
            _ => self.userinfo(credentials),
        };
        let (status, body) =
            result.map_or_else(|(status, code)| (status, json!({ "error": code })), |body| (200, body));
        let response = Response::builder().status(status);
        let response = if status == 429 {
            response.header(RETRY_AFTER, if self.throttled.is_some() { 3600 } else { 1 })
        } else {
            response
        };
        response.header(CONTENT_TYPE, "application/json").body(body.to_string()).expect("a valid status")
    }

    fn userinfo(&self, credentials: &str) -> Result<Value, OauthError> {
        self.userinfo_error.map_or(Ok(()), Err)?;
        let account = self.tokens.get(credentials.trim_start_matches("Bearer "));
        let claims = account.and_then(|name| self.accounts.get(name)?.as_object());
        let mut claims = claims.cloned().ok_or((401, "invalid_token"))?;
        claims.retain(|name, _| !self.not_in_userinfo.contains(&name.as_str()));
        Ok(claims.into())
    }

    fn authorize(&mut self, url: &str, query: Form) -> String {
        let mut back = Url::parse(&query["redirect_uri"]).expect("the client sends a URL");
        back.query_pairs_mut().append_pair("state", &query["state"]).append_pair("iss", url);
        let (account, code) = (query.get("account").unwrap_or(&self.current).clone(), random("code"));
        if self.accounts.contains_key(&account)
            && query["client_id"] == AUDIENCE
            && query["code_challenge_method"] == "S256"
        {
            back.query_pairs_mut().append_pair("code", &code);
            self.codes.insert(code, (account, query));
        } else {
            back.query_pairs_mut().append_pair("error", "access_denied");
        }
        back.into()
    }

    fn token(&mut self, url: &str, form: &Form, credentials: &str, key: &Key) -> Result<Value, OauthError> {
        let field = |name: &str| form.get(name).map_or("", String::as_str);
        let is_client = match self.wants_secret_in_form {
            true => {
                (field("client_id"), field("client_secret"), credentials) == (AUDIENCE, CLIENT_SECRET, "")
            }
            false => {
                credentials
                    == format!("Basic {}", BASE64_STANDARD.encode(format!("{AUDIENCE}:{CLIENT_SECRET}")))
            }
        };
        if !is_client {
            return Err((401, "invalid_client"));
        }
        let (account, nonce) = match field("grant_type") {
            "authorization_code" => {
                let (account, query) = self.codes.remove(field("code")).ok_or((400, "invalid_grant"))?;
                let challenge = encode(Sha256::digest(field("code_verifier")));
                if challenge != query["code_challenge"] || field("redirect_uri") != query["redirect_uri"] {
                    return Err((400, "invalid_grant"));
                }
                (account, query.get("nonce").cloned())
            }
            _ => (self.use_refresh_token(field("refresh_token"))?, None),
        };
        let mut claims = self
            .accounts
            .get(&account)
            .ok_or((400, "invalid_grant"))?
            .as_object()
            .cloned()
            .unwrap_or_default();
        let own = [
            ("iss", json!(url)),
            ("aud", json!(AUDIENCE)),
            ("iat", json!(now())),
            ("exp", json!(now() + 300)),
        ];
        claims.extend(
            own.into_iter()
                .chain(nonce.as_ref().map(|it| ("nonce", json!(it))))
                .map(|(name, value)| (name.to_owned(), value)),
        );
        claims.extend(self.forged.clone());
        claims.retain(|name, _| name != "groups" || !self.needs_userinfo);
        let (access, refresh) = (random("access"), (!self.without_refresh_tokens).then(|| random("refresh")));
        self.issued.extend(refresh.clone());
        self.tokens.extend(refresh.iter().chain([&access]).map(|token| (token.clone(), account.clone())));
        let id_token = (nonce.is_some() || !self.needs_userinfo).then(|| key.sign(&claims.into()));
        Ok(json!({ "access_token": access, "refresh_token": refresh, "id_token": id_token }))
    }

    /// Returns the token's account. The token remains valid if the request fails for another reason.
    fn use_refresh_token(&mut self, token: &str) -> Result<String, OauthError> {
        self.refresh_error.map_or(Ok(()), Err)?;
        if self.throttled.is_some() && self.tokens.get(token) == self.throttled.as_ref() {
            return Err((429, "too_many_requests"));
        }
        let second = now();
        let recent = self.refreshed_at.iter().rev().take_while(|at| **at == second).count();
        if self.refreshes_per_second.is_some_and(|limit| recent >= limit) {
            return Err((429, "too_many_requests"));
        }
        self.refreshed_at.push(second);
        match self.tokens.get(token).cloned() {
            Some(account) if self.accounts.contains_key(&account) => {
                self.tokens.remove(token);
                return Ok(account);
            }
            Some(_) => {}
            None => self.reuses += 1,
        }
        Err((400, "invalid_grant"))
    }
}

fn random(kind: &str) -> String {
    format!("{kind}-{:032x}", rand::random::<u128>())
}

fn parse(form: &str) -> Form {
    Url::parse(&format!("x:?{form}")).map(|url| url.query_pairs().into_owned().collect()).unwrap_or_default()
}
