//! Authenticates clients of `/v2` by password or token, and asks them to log in where they must.
//!
//! Rights are checked at each request. A token grants nothing beyond its scopes, except what anonymous
//! callers may do anyway.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::response::Response;
use http::header::WWW_AUTHENTICATE;
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use trow_raft::{Metadata, RepoName};

use super::access::Access;
use super::challenge::{BASIC, LOG_IN, TokenError, bearer, unauthorized};
use super::credentials::Credentials;
use super::origin::Origin;
use super::rights::{Action, Caller};
use super::scope::{Resource, Scope};
use super::settings::AuthSettings;
use super::token_issuer::TokenIssuer;
use super::tokens::TokenKey;
use crate::http::error::{Error, Problem};

/// The path where clients get tokens.
const TOKEN_PATH: &str = "/v2/token";

/// Lets clients in, or tells them how to log in.
pub(crate) struct Authenticator {
    access: Access,
    pub(crate) issuer: TokenIssuer,
    settings: AuthSettings,
    /// Whether it was logged that a proxy is not trusted.
    warned: AtomicBool,
}

/// The scope that a token needs for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequiredScope {
    /// No scope: `GET /v2/`. Clients decide by its answer whether to log in at all. As a mirror we do not ask
    /// for a login, because Docker would send us the other registry's password.
    VersionCheck { as_mirror: bool },
    /// None: the request is malformed, or is not about anything that has a scope.
    None,
    /// The one for this resource, which has the name that the client wrote.
    For(Resource),
}

/// A request that asks to be let in.
pub(crate) struct AccessRequest {
    origin: Origin,
    action: Action,
    scope: RequiredScope,
}

/// Who sends a request.
pub(crate) struct Sender {
    /// Anonymous if the token's scopes do not cover the request.
    pub(crate) caller: Caller,
    pub(crate) proof: Proof,
    /// The scopes of the token.
    scopes: Vec<Scope>,
}

/// How a sender has proved who it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    None,
    Password,
    Token,
}

impl Sender {
    /// Whether its token, if it has one, is for this.
    fn covers(&self, resource: &Resource, action: Action) -> bool {
        self.proof != Proof::Token || self.scopes.iter().any(|scope| scope.covers(resource, action))
    }

    /// Whether its token, if it has one, is for pulling from this repository. The name is the one that the client
    /// wrote.
    pub(crate) fn may_pull(&self, written: &RepoName) -> bool {
        self.covers(&Resource::Repo(written.clone()), Action::Pull)
    }
}

impl Proof {
    /// The error to report if this proof is not enough.
    fn error(self) -> Option<TokenError> {
        (self == Proof::Token).then_some(TokenError::InsufficientScope)
    }
}

impl AccessRequest {
    fn is_covered_by(&self, sender: &Sender) -> bool {
        match &self.scope {
            RequiredScope::VersionCheck { .. } | RequiredScope::None => true,
            RequiredScope::For(resource) => sender.covers(resource, self.action),
        }
    }

    fn scope(&self) -> Option<Scope> {
        match &self.scope {
            RequiredScope::VersionCheck { .. } | RequiredScope::None => None,
            RequiredScope::For(resource) => Some(Scope::needed(resource.clone(), self.action)),
        }
    }
}

impl Authenticator {
    pub(crate) fn new(
        access: Access,
        metadata: Metadata,
        key: TokenKey,
        settings: &AuthSettings,
    ) -> Authenticator {
        let issuer = TokenIssuer::new(access.clone(), metadata, key, settings.token_life);
        Authenticator { access, issuer, settings: settings.clone(), warned: AtomicBool::new(false) }
    }

    /// A request for `action`, for which a token needs `scope`.
    pub(crate) fn access_request(&self, head: &Parts, action: Action, scope: RequiredScope) -> AccessRequest {
        let origin = Origin::of(head, &self.settings.trusted_proxies, self.settings.tls);
        AccessRequest { origin, action, scope }
    }

    /// The sender, if it may do what it asks. Its name is added to the request's log lines. `streams` is whether the
    /// request has a body, which the client may not be able to send again.
    ///
    /// # Errors
    /// As [`Access::require`], and 401 for a token that is wrong or has too small a scope.
    pub(crate) async fn authorize(
        &self,
        request: &AccessRequest,
        head: &Parts,
        streams: bool,
    ) -> Result<Sender, Error> {
        let mut sender = self.sender(request, head, streams).await?;
        tracing::Span::current().record("caller", sender.caller.name());
        let is_version_check = request.scope == (RequiredScope::VersionCheck { as_mirror: false });
        if is_version_check && self.realm(&request.origin).is_some() {
            // If the answer without credentials were 200, Docker would never send any.
            let asked = if sender.proof == Proof::None { Err(unauthorized(LOG_IN)) } else { Ok(()) };
            return self.with_challenge(request, None, asked).map(|()| sender);
        }
        let allowed = self.access.authorize(&sender.caller, request.action);
        self.with_challenge(request, sender.proof.error(), allowed)?;
        if !request.is_covered_by(&sender) {
            if request.action != Action::Pull || !self.access.may(&Caller::Anonymous, Action::Pull) {
                let why = "the token was not asked for this: get one with the scope that the challenge names";
                let refused = Err(unauthorized(why));
                return self.with_challenge(request, Some(TokenError::InsufficientScope), refused);
            }
            sender.caller = Caller::Anonymous;
        }
        Ok(sender)
    }

    async fn sender(&self, request: &AccessRequest, head: &Parts, streams: bool) -> Result<Sender, Error> {
        let credentials = Credentials::of(&head.headers);
        if let Credentials::Bearer(text) = &credentials
            && !self.access.token.is(text.as_bytes())
        {
            let wrong = "the token is wrong, has expired or was revoked: log in again";
            let holder = self.issuer.holder(text, streams).ok_or_else(|| unauthorized(wrong));
            let (caller, scopes) = self.with_challenge(request, Some(TokenError::InvalidToken), holder)?;
            return Ok(Sender { caller, proof: Proof::Token, scopes });
        }
        let caller = self.access.caller(credentials, request.origin.from).await;
        let caller = self.with_challenge(request, None, caller)?;
        let proof = if caller == Caller::Anonymous { Proof::None } else { Proof::Password };
        Ok(Sender { caller, proof, scopes: Vec::new() })
    }

    /// Adds to a reply how to log in, if the client should know.
    pub(crate) fn add_challenge(&self, request: &AccessRequest, proof: Proof, response: &mut Response) {
        let challenge = match response.status() {
            StatusCode::UNAUTHORIZED => self.challenge(request, proof.error()),
            // podman, buildah and skopeo send no credentials later on unless this answer asked for them.
            StatusCode::OK
                if matches!(request.scope, RequiredScope::VersionCheck { .. })
                    && proof == Proof::None
                    && self.realm(&request.origin).is_none() =>
            {
                BASIC
            }
            _ => return,
        };
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }

    fn challenge(&self, request: &AccessRequest, error: Option<TokenError>) -> HeaderValue {
        match self.realm(&request.origin) {
            Some(realm) => bearer(&realm, request.scope().as_ref(), error),
            None => BASIC,
        }
    }

    /// The URL where this client gets tokens. None if it should use a password: nobody can log in, not all nodes know
    /// tokens, or it is not known by which URL the client came.
    fn realm(&self, origin: &Origin) -> Option<String> {
        if self.access.users.is_none() || !self.issuer.all_nodes_know_tokens() {
            return None;
        }
        if self.settings.realm.is_some() {
            return self.settings.realm.clone();
        }
        if origin.is_proxied() && !self.warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(from = ?origin.from, "a request came through a proxy that is not trusted or does not send X-Forwarded-Proto, so it is not known whether its client speaks TLS; such clients are asked for passwords in place of tokens, and Docker does not push through it: have the proxy send that header and name its address in server.trusted_proxies, or set auth.realm");
        }
        origin.url(TOKEN_PATH)
    }

    /// Puts the challenge for this client into an error that asks for a login.
    fn with_challenge<T>(
        &self,
        request: &AccessRequest,
        token_error: Option<TokenError>,
        result: Result<T, Error>,
    ) -> Result<T, Error> {
        result.map_err(|error| match error.problem() {
            Problem::Unauthorized => error.challenge(self.challenge(request, token_error)),
            _ => error,
        })
    }
}
