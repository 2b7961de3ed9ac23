//! Lets clients of `/v2` in, or tells them how to log in.
//!
//! Rights are checked at each request. A token grants nothing beyond its scopes, except what anonymous
//! callers may do anyway.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::response::Response;
use http::header::WWW_AUTHENTICATE;
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use trow_api_policy::access::{Caller, Rights, Verb};
use trow_api_spec::{Error, Problem};
use trow_raft_state::backup::STAGING_REPO;
use trow_raft_types::RepoName;

use super::challenge::{BASIC, LOG_IN, TokenError, bearer, unauthorized};
use super::client::Client;
use super::credentials::Credentials;
use super::login::{Agreed, Auth};
use super::robot;
use super::scope::{Resource, Scope};
use super::sender::{Proof, Sender};
use super::token_endpoint::admit_login;
use crate::audit::{RequestEvent, RequestKind};
use crate::http::headers;

/// The path where clients get tokens.
const TOKEN_PATH: &str = "/v2/token";

/// Lets clients in, or tells them how to log in.
pub(crate) struct Authenticator {
    pub(crate) auth: Auth,
    /// Whether it was logged that a proxy is not trusted.
    warned: AtomicBool,
}

/// The right that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// For this repository, by its full name.
    Repo(Verb, RepoName),
    /// The request is about no one repository. Callers with a name are let in; others if they have the right to some
    /// repository that begins with this.
    Below(Verb, String),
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
    pub(crate) client: Client,
    pub(crate) need: Need,
    scope: RequiredScope,
    agreed: Agreed,
}

impl Need {
    fn verb(&self) -> Verb {
        match self {
            Need::Repo(verb, _) | Need::Below(verb, _) => *verb,
        }
    }

    pub(crate) fn repo(&self) -> Option<&RepoName> {
        match self {
            Need::Repo(_, repo) => Some(repo),
            Need::Below(..) => None,
        }
    }

    fn is_met_by(&self, rights: &Rights) -> bool {
        match self {
            Need::Repo(verb, repo) => rights.may(*verb, repo),
            Need::Below(verb, prefix) => rights.has_name() || rights.may_below(*verb, prefix),
        }
    }

    /// Why `who` is refused.
    fn refusal(&self, who: &str) -> String {
        let what = match self.verb() {
            Verb::Pull => "pull from",
            Verb::Create | Verb::Push => "push to",
            Verb::Delete => "delete from",
        };
        let repo = self.repo().map_or("any repository there", RepoName::as_str);
        let remedy = if repo == STAGING_REPO {
            "this name is reserved for `trow restore`"
        } else {
            "ask an administrator for permission"
        };
        format!("{who} may not {what} {repo}: {remedy}")
    }
}

impl AccessRequest {
    fn is_covered_by(&self, sender: &Sender) -> bool {
        match &self.scope {
            RequiredScope::VersionCheck { .. } | RequiredScope::None => true,
            RequiredScope::For(resource) => sender.covers(resource, self.need.verb()),
        }
    }

    /// Whether a token that is not for this request may go on as an anonymous caller.
    fn is_as_good_as_anonymous(&self, sender: &Sender, anonymous: &Rights) -> bool {
        // By a document, the list for anyone may be shorter than the sender's, who would not notice.
        let is_other_list = self.scope == RequiredScope::For(Resource::Catalog)
            && self.agreed.rules.revision().is_some()
            && sender.rights.has_name();
        self.need.verb() == Verb::Pull && self.need.is_met_by(anonymous) && !is_other_list
    }

    fn scope(&self) -> Option<Scope> {
        match &self.scope {
            RequiredScope::VersionCheck { .. } | RequiredScope::None => None,
            RequiredScope::For(resource) => Some(Scope::needed(resource.clone(), self.need.verb())),
        }
    }
}

impl Authenticator {
    pub(crate) fn new(auth: Auth) -> Authenticator {
        Authenticator { auth, warned: AtomicBool::new(false) }
    }

    /// A request with this `need`, for which a token needs `scope`.
    pub(crate) fn access_request(
        &self,
        head: &Parts,
        need: Need,
        scope: RequiredScope,
    ) -> Result<AccessRequest, Error> {
        Ok(AccessRequest { client: self.auth.client(head), need, scope, agreed: self.auth.agreed()? })
    }

    /// The sender, if it may do what it asks. Its name is added to the request's log lines. `streams` is whether the
    /// request has a body, which the client may not be able to send again.
    ///
    /// # Errors
    /// 401 with a challenge if credentials are wrong or missing, or the token has too small a scope; 403 for a caller
    /// without the right; 503 if the credentials cannot be checked now.
    pub(crate) async fn authorize(
        &self,
        request: &AccessRequest,
        head: &Parts,
        streams: bool,
    ) -> Result<Sender, Error> {
        let mut sender = self.sender(request, head, streams).await?;
        if request.scope == (RequiredScope::VersionCheck { as_mirror: false }) {
            let has_tokens = self.realm(request).is_some();
            match sender.proof {
                // If the answer without credentials were 200, Docker would never send any.
                Proof::None if has_tokens => return Err(self.asking(request, None, unauthorized(LOG_IN))),
                Proof::None => {}
                Proof::Password => {
                    admit_login(&self.auth, &sender.rights, &request.client)
                        .map_err(|error| self.asking(request, None, error))?;
                    return Ok(sender);
                }
                Proof::Token if has_tokens => return Ok(sender),
                Proof::Token => {}
            }
        }
        if !request.need.is_met_by(&sender.rights) {
            return Err(self.refuse(request, &sender));
        }
        if !request.is_covered_by(&sender) {
            let anonymous = request.agreed.rules.rights(Caller::Anonymous);
            if !request.is_as_good_as_anonymous(&sender, &anonymous) {
                let why =
                    "insufficient token scope: request a token with the scope in the WWW-Authenticate header";
                return Err(self.asking(request, Some(TokenError::InsufficientScope), unauthorized(why)));
            }
            sender.rights = anonymous;
        }
        Ok(sender)
    }

    async fn sender(&self, request: &AccessRequest, head: &Parts, streams: bool) -> Result<Sender, Error> {
        let agreed = &request.agreed;
        let (caller, proof, scopes) = match Credentials::of(&head.headers) {
            Credentials::Bearer(text) if self.auth.is_scoped(&text) => {
                let Some((caller, scopes)) = self.auth.read_token(agreed, &text, streams)? else {
                    let why = "the token is invalid, expired or revoked: log in again";
                    let event =
                        RequestEvent { reason: Some(why), ..request.client.event(RequestKind::LoginFailed) };
                    self.auth.parts().trail.record(&event);
                    return Err(self.asking(request, Some(TokenError::InvalidToken), unauthorized(why)));
                };
                tracing::Span::current().record("caller", caller.name());
                (caller, Proof::Token, scopes)
            }
            credentials => {
                let error = matches!(credentials, Credentials::Bearer(_)).then_some(TokenError::InvalidToken);
                let login = self.auth.log_in(agreed, credentials, &request.client).await;
                let caller = login.map_err(|refusal| self.asking(request, error, refusal))?.caller;
                let proof = if caller == Caller::Anonymous { Proof::None } else { Proof::Password };
                (caller, proof, Vec::new())
            }
        };
        Ok(Sender { name: caller.name().to_owned(), rights: agreed.rules.rights(caller), proof, scopes })
    }

    /// The answer to a sender without the right.
    fn refuse(&self, request: &AccessRequest, sender: &Sender) -> Error {
        let why = request.need.refusal(&sender.name);
        // Clients send their first request without credentials to learn how to log in, which is no refusal yet.
        if sender.proof != Proof::None {
            self.record_refusal(request, sender, &why);
        }
        if *sender.rights.caller() != Caller::Anonymous {
            return Error::new(Problem::Denied, why);
        }
        let how = match (request.need.verb(), request.agreed.rules.revision()) {
            (Verb::Delete, None) => {
                "admin token required: send it as a bearer token, or as the password of user admin"
            }
            _ if request.agreed.has_logins => LOG_IN,
            _ => {
                "admin token required because no users are configured: send it as a bearer token, or as the \
                 password of user admin"
            }
        };
        self.asking(request, sender.proof.error(), unauthorized(how))
    }

    /// Adds a refusal to the audit trail.
    pub(crate) fn record_refusal(&self, request: &AccessRequest, sender: &Sender, why: &str) {
        let (who, repository) = (Some(sender.name.as_str()), request.need.repo().map(RepoName::as_str));
        let event =
            RequestEvent { who, repository, reason: Some(why), ..request.client.event(RequestKind::Denied) };
        self.auth.parts().trail.record(&event);
    }

    /// Adds to a reply how to log in, if the client should know, and that a robot's secret ends soon.
    pub(crate) fn add_headers(&self, request: &AccessRequest, sender: &Sender, response: &mut Response) {
        headers::warning(response, robot::warning(sender.rights.caller()));
        let challenge = match response.status() {
            StatusCode::UNAUTHORIZED => self.challenge(request, sender.proof.error()),
            // podman, buildah and skopeo send no credentials later on unless this answer asked for them.
            StatusCode::OK
                if matches!(request.scope, RequiredScope::VersionCheck { .. })
                    && sender.proof == Proof::None
                    && self.realm(request).is_none() =>
            {
                BASIC
            }
            _ => return,
        };
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }

    fn challenge(&self, request: &AccessRequest, error: Option<TokenError>) -> HeaderValue {
        match self.realm(request) {
            Some(realm) => bearer(&realm, request.scope().as_ref(), error),
            None => BASIC,
        }
    }

    /// The URL where this client gets tokens. None if it should use a password: nobody can log in, not all nodes know
    /// tokens, or it is not known by which URL the client came.
    fn realm(&self, request: &AccessRequest) -> Option<String> {
        if !request.agreed.has_logins || !self.auth.all_nodes_know_tokens() {
            return None;
        }
        if let Some(realm) = &self.auth.parts().settings.realm {
            return Some(realm.clone());
        }
        if request.client.is_proxied() && !self.warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(from = ?request.client.from, "proxy is untrusted or omits X-Forwarded-Proto, falling back to basic authentication; set server.trusted_proxies or auth.realm");
        }
        request.client.url(TOKEN_PATH)
    }

    /// Puts the challenge for this client into an error that asks for a login.
    fn asking(&self, request: &AccessRequest, token_error: Option<TokenError>, error: Error) -> Error {
        match error.problem() {
            Problem::Unauthorized => error.challenge(self.challenge(request, token_error)),
            _ => error,
        }
    }
}
