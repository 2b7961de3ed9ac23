//! `/v2/token`: issues tokens that clients then send instead of a password.
//!
//! A client without credentials gets an anonymous token, and one with invalid credentials gets none. Refresh
//! tokens are issued only for OIDC tokens and to `trow login`: Docker stores them in place of the password, which a
//! kubelet needs.

use std::time::{Duration, SystemTime};

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::header::CACHE_CONTROL;
use http::request::Parts;
use http::{HeaderValue, Method};
use serde_json::json;
use trow_api_policy::access::{Caller, Permissions, Verb};
use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::{Error, Problem, Repository};
use trow_raft_types::clock;

use super::challenge::unauthorized;
use super::client::Client;
use super::credentials::Credentials;
use super::expiry;
use super::login::{Auth, Expiry, Login};
use super::scope::{Resource, Scope};
use crate::audit::{RequestEvent, RequestKind};
use crate::http::body::RequestBody;
use crate::http::headers;
use crate::http::memory_budget::MemoryBudget;
use crate::http::query::Query;

/// The `client_id` with which a password is exchanged for a login token.
pub const CLI_CLIENT_ID: &str = "trow-cli";
/// Maximum form size in bytes. GET requests carry the same data in the request head, which may be as large.
const FORM_MAX: usize = 64 << 10;
/// The memory budget for all forms in bytes, and how long a request waits for memory.
const FORM_MEMORY: usize = 4 << 20;
const FORM_WAIT: Duration = Duration::from_secs(5);
/// Timeout for receiving a form, so that slow clients cannot hold on to the memory.
const FORM_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates the memory budget for forms.
pub(crate) fn form_memory() -> MemoryBudget {
    MemoryBudget::new("form", Problem::RequestInvalid, FORM_MEMORY, FORM_WAIT)
}

/// Handles a GET with credentials in the header, or a POST with credentials in a form.
pub(crate) async fn handle(
    auth: &Auth,
    resolver: &RepositoryResolver,
    memory: &MemoryBudget,
    head: &Parts,
    body: RequestBody,
) -> Result<Response, Error> {
    let parameters = if head.method == Method::POST {
        let slow = |_| {
            let why = format!("timed out after {} s reading the form", FORM_READ_TIMEOUT.as_secs());
            Error::new(Problem::RequestInvalid, why)
        };
        let (bytes, _reservation) = tokio::time::timeout(FORM_READ_TIMEOUT, body.read_all(FORM_MAX, memory))
            .await
            .map_err(slow)??;
        parse_form(std::str::from_utf8(&bytes).unwrap_or("%"))?
    } else {
        parse_form(head.uri.query().unwrap_or_default())?
    };
    let (auth_state, client, mut redeemed) = (auth.state()?, auth.client(head), None);
    let credentials = match parameters.get("grant_type") {
        _ if head.method != Method::POST => Credentials::from_headers(&head.headers),
        Some("authorization_code") => {
            let [code, verifier] =
                ["code", "code_verifier"].map(|name| parameters.get(name).unwrap_or_default());
            Credentials::Bearer(
                redeemed.insert(auth.redeem_code(&auth_state, code, verifier, &client)?).0.clone(),
            )
        }
        _ => form_credentials(&parameters)?,
    };
    // Unrecognized scopes are ignored rather than rejected.
    let scopes =
        parameters.all("scope").flat_map(str::split_whitespace).filter_map(|scope| scope.parse().ok());
    let scopes: Vec<Scope> = scopes.collect();
    let Login { caller, holder, expiry: ends } = auth.log_in(&auth_state, credentials, &client).await?;
    let permissions = auth_state.rules.permissions(caller);
    if parameters.all("scope").all(|scope| scope.trim().is_empty()) {
        admit_login(auth, &permissions, &client)?;
    }
    // Either the htpasswd file has just changed, or the node does not belong to a cluster yet.
    let not_yet = || Error::new(Problem::Unavailable, "this node is not ready to issue tokens; try again");
    let (holder, signer) = holder.zip(auth_state.signer).ok_or_else(not_yet)?;
    let (settings, now) = (&auth.parts().settings, SystemTime::now());
    let left = match ends {
        Expiry::Never => u64::MAX,
        Expiry::OidcToken(end) | Expiry::LoginToken(end) => end.saturating_sub(clock::seconds(now)),
    };
    let life = settings.token_life.as_secs().min(left).max(1);
    let token = signer.issue(holder.clone(), &scopes, now, life);
    let granted = scopes
        .iter()
        .filter_map(|scope| scope.granted(|verb| is_granted(&permissions, resolver, scope.resource(), verb)));
    let granted: Vec<String> = granted.map(|scope| scope.to_string()).collect();
    // The issue time is omitted, because a client with a wrong clock would consider the token expired.
    let mut reply =
        json!({ "token": token, "access_token": token, "expires_in": life, "scope": granted.join(" ") });
    let wants_login =
        parameters.get("offline_token") == Some("true") || parameters.get("access_type") == Some("offline");
    let may_log_in = match ends {
        Expiry::OidcToken(_) => true,
        Expiry::Never => parameters.get("client_id") == Some(CLI_CLIENT_ID),
        // Otherwise a login could be renewed indefinitely.
        Expiry::LoginToken(_) => false,
    };
    let new_login = || {
        let life = settings.login_life.as_secs().max(1);
        (wants_login && may_log_in && permissions.is_authenticated())
            .then(|| (signer.issue_login(holder, now, life), life))
    };
    if let Some((token, life)) = redeemed.or_else(new_login) {
        reply["refresh_token"] = token.into();
        reply["refresh_expires_in"] = life.into();
    }
    let mut response = Json(reply).into_response();
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers::warning(&mut response, expiry::warning(permissions.caller()));
    Ok(response)
}

/// Accepts and audits a login, which is a request that only checks its credentials.
///
/// # Errors
/// 401 for a valid token that matches no group or rule.
pub(super) fn admit_login(auth: &Auth, permissions: &Permissions, client: &Client) -> Result<(), Error> {
    let (who, trail) = (permissions.caller().name(), &auth.parts().audit);
    if *permissions.caller() == Caller::Anonymous {
        return Ok(());
    }
    if permissions.is_authenticated() {
        trail.record(&client.audit_event(RequestKind::LoggedIn).by(permissions.caller()));
        return Ok(());
    }
    let remedy = match permissions.caller() {
        Caller::Oidc(_) => "see `trow access explain --token`",
        _ => "ask an administrator for access",
    };
    let why = format!("the token is valid, but no access rule matches {who}: {remedy}");
    trail.record(&RequestEvent {
        reason: Some(&why),
        ..client.audit_event(RequestKind::LoginFailed).by(permissions.caller())
    });
    Err(unauthorized(why))
}

/// Returns whether the response reports `verb` on `resource` as granted. The token itself carries the
/// requested scopes, because `ns=` can resolve a name to another repository and permissions may change.
fn is_granted(
    permissions: &Permissions,
    resolver: &RepositoryResolver,
    resource: &Resource,
    verb: Verb,
) -> bool {
    match resource {
        Resource::Catalog => permissions.is_authenticated() || permissions.may_below(verb, ""),
        Resource::Repo(written) => match resolver.resolve(written, &Namespace::Own) {
            Ok(Repository::Upstream(name)) => permissions.may(verb, name.as_stored()),
            _ => permissions.may(verb, written),
        },
    }
}

/// Parses a form or a form-encoded query, where `+` is a space.
fn parse_form(text: &str) -> Result<Query, Error> {
    // The error from `Query::parse` quotes the text, which may contain a password.
    Query::parse(Some(&text.replace('+', "%20"))).map_err(|_| {
        let why = "the form must be percent-encoded UTF-8 without control characters";
        Error::new(Problem::RequestInvalid, why)
    })
}

/// Extracts the credentials from a form.
fn form_credentials(form: &Query) -> Result<Credentials, Error> {
    let text = |name| form.get(name).unwrap_or_default();
    match text("grant_type") {
        "password" if text("username").is_empty() && text("password").is_empty() => Ok(Credentials::None),
        "password" => {
            let (user, password) = (text("username").to_owned(), text("password").into());
            Ok(Credentials::Basic { user, password })
        }
        "refresh_token" => Ok(Credentials::Bearer(text("refresh_token").to_owned())),
        _ => Err(Error::new(
            Problem::RequestInvalid,
            "grant_type must be password, refresh_token or authorization_code",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_does_not_repeat_the_form() {
        for text in ["grant_type=password&password=hush%E9", "password=hush%09"] {
            let error = format!("{:?}", parse_form(text).expect_err(text));
            assert!(!error.contains("hush"), "{error}");
        }
    }
}
