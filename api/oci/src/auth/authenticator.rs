//! Authenticates and authorizes `/v2` requests, and issues authentication challenges.
//!
//! Permissions are checked on every request. A token grants nothing beyond its scopes, except for the
//! permissions of anonymous callers.

use axum::response::Response;
use http::header::WWW_AUTHENTICATE;
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};
use trow_api_policy::access::{Caller, Permissions, Verb};
use trow_api_spec::{Error, Problem};
use trow_raft_types::{RepoKind, RepoName};

use super::challenge::{AUTH_REQUIRED, BASIC, TokenError, bearer, unauthorized};
use super::client::Client;
use super::credential_kind::CredentialKind;
use super::credentials::Credentials;
use super::login::{Auth, AuthState};
use super::scope::{Resource, Scope};
use super::sender::{AuthMethod, Sender};
use super::token_endpoint::admit_login;
use super::{expiry, realm};
use crate::audit::{RequestEvent, RequestKind};
use crate::http::headers;

/// Authorizes `/v2` requests and issues authentication challenges.
pub(crate) struct Authenticator {
    pub(crate) auth: Auth,
}

/// The permission that a request requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequiredPermission {
    /// Permission on one repository, identified by its full name.
    Repo(Verb, RepoName),
    /// The request targets no single repository. Named callers are always allowed. Other callers need the
    /// permission on at least one repository with this prefix.
    Prefix(Verb, String),
}

/// The token scope that a request requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequiredScope {
    /// `GET /v2/`, which needs no scope. Clients decide from its response whether to authenticate at all.
    /// A mirror does not require a login, because Docker would send it the upstream registry's password.
    VersionCheck { as_mirror: bool },
    /// No scope: the request is malformed, or its target has no scope.
    None,
    /// A scope for this resource, named as the client wrote it.
    For(Resource),
}

/// A request to be authorized.
pub(crate) struct AccessRequest {
    pub(crate) client: Client,
    pub(crate) permission: RequiredPermission,
    scope: RequiredScope,
    auth_state: AuthState,
    /// Whether the credentials are those of a host, in place of which containerd can send a Pod's.
    has_host_login: bool,
}

impl RequiredPermission {
    fn verb(&self) -> Verb {
        match self {
            RequiredPermission::Repo(verb, _) | RequiredPermission::Prefix(verb, _) => *verb,
        }
    }

    pub(crate) fn repo(&self) -> Option<&RepoName> {
        match self {
            RequiredPermission::Repo(_, repo) => Some(repo),
            RequiredPermission::Prefix(..) => None,
        }
    }

    fn is_met_by(&self, permissions: &Permissions) -> bool {
        match self {
            RequiredPermission::Repo(verb, repo) => permissions.may(*verb, repo),
            RequiredPermission::Prefix(verb, prefix) => {
                permissions.is_authenticated() || permissions.may_below(*verb, prefix)
            }
        }
    }

    /// Returns the message that explains why the sender is denied.
    fn denial_message(&self, sender: &Sender) -> String {
        let what = match self.verb() {
            Verb::Pull => "pull from",
            Verb::Create | Verb::Push => "push to",
            Verb::Delete => "delete from",
            Verb::Manage => "manage",
        };
        let repo = self.repo().map_or("any repository there", RepoName::as_str);
        let remedy = match self.repo().map(RepoName::kind) {
            Some(RepoKind::Staging) => "this name is reserved for `trow restore`",
            Some(RepoKind::Imported) => {
                "only an administrator can manage images that are imported under upstream names"
            }
            Some(RepoKind::Local | RepoKind::Cached | RepoKind::ScanResults) | None => {
                "ask an administrator for permission"
            }
        };
        let who = sender.caller.name();
        match sender.permissions.caller() {
            Caller::PersonalToken(token) => format!(
                "{who} may not {what} {repo} with the personal access token {}: it allows {}, within the owner's permissions",
                token.name, token.restriction
            ),
            Caller::ScopedRobot(account) => format!(
                "{who} may not {what} {repo}: the account allows {}, in repositories that someone manages, and the pulls that a rule grants to scoped robot accounts",
                account.restriction
            ),
            _ => format!("{who} may not {what} {repo}: {remedy}"),
        }
    }
}

impl AccessRequest {
    /// Returns the log index up to which imported images of unknown visibility require no login.
    pub(crate) fn public_imports_until(&self) -> u64 {
        self.auth_state.public_imports_until
    }

    /// Returns whether the registry has no accounts and lets anyone push, so that an import needs no login either.
    pub(crate) fn is_open(&self) -> bool {
        !self.auth_state.has_logins
    }

    /// Returns whether the version check gets a challenge for basic authentication. After one, Docker sends no request
    /// without credentials, and without one it sends none with them.
    fn prefers_basic_login(&self) -> bool {
        !self.auth_state.has_earlier_defaults && !self.anonymous().may_pull_pushed()
    }

    fn anonymous(&self) -> Permissions {
        self.auth_state.rules.permissions(Caller::Anonymous)
    }

    /// Returns whether a logged-in sender has requested a token to push to this repository, and may not do that.
    /// A token for deletion is excluded, because its client would take a 404 to mean that the image is deleted.
    fn precedes_denied_push(&self, sender: &Sender) -> bool {
        let is_logged_in = sender.method == AuthMethod::Token && sender.permissions.is_authenticated();
        let is_for_push = |on| sender.covers(on, Verb::Create) && !sender.covers(on, Verb::Delete);
        matches!(&self.scope, RequiredScope::For(resource) if is_logged_in && is_for_push(resource))
            && self.permission.repo().is_some_and(|repo| !sender.permissions.may(Verb::Create, repo))
    }

    fn is_covered_by(&self, sender: &Sender) -> bool {
        match &self.scope {
            RequiredScope::VersionCheck { .. } | RequiredScope::None => true,
            RequiredScope::For(resource) => sender.covers(resource, self.permission.verb()),
        }
    }

    /// Returns whether a request outside its token's scopes may proceed with anonymous permissions.
    fn allows_anonymous_fallback(&self, sender: &Sender, anonymous: &Permissions) -> bool {
        // The anonymous catalog may be shorter than the caller's, who would not notice.
        let is_other_list =
            self.scope == RequiredScope::For(Resource::Catalog) && sender.permissions.is_authenticated();
        self.permission.verb() == Verb::Pull && self.permission.is_met_by(anonymous) && !is_other_list
    }

    fn scope(&self) -> Option<Scope> {
        match &self.scope {
            RequiredScope::VersionCheck { .. } | RequiredScope::None => None,
            RequiredScope::For(resource) => Some(Scope::needed(resource.clone(), self.permission.verb())),
        }
    }
}

impl Authenticator {
    pub(crate) fn new(auth: Auth) -> Authenticator {
        Authenticator { auth }
    }

    /// Builds an [`AccessRequest`] that requires the permission `need` and the token scope `scope`.
    pub(crate) fn access_request(
        &self,
        head: &Parts,
        need: RequiredPermission,
        scope: RequiredScope,
    ) -> Result<AccessRequest, Error> {
        Ok(AccessRequest {
            client: self.auth.client(head),
            permission: need,
            scope,
            auth_state: self.auth.state()?,
            has_host_login: head.headers.contains_key(headers::HOST_LOGIN),
        })
    }

    /// Authenticates and authorizes the request, and adds the caller's name to its span. `streams` is whether
    /// the request has a body, which the client may be unable to resend.
    ///
    /// # Errors
    /// 401 with a challenge if credentials are invalid or missing, or the token's scope is insufficient. 403 if
    /// the caller lacks the permission. 503 if the credentials cannot be verified now.
    pub(crate) async fn authorize(
        &self,
        request: &AccessRequest,
        head: &Parts,
        streams: bool,
    ) -> Result<Sender, Error> {
        let mut sender = self.authenticate(request, head, streams).await?;
        if request.scope == (RequiredScope::VersionCheck { as_mirror: false }) {
            let has_tokens = self.realm(request).is_some();
            match sender.method {
                // Docker never sends credentials if an unauthenticated version check returns 200.
                AuthMethod::None if has_tokens || request.prefers_basic_login() => {
                    return Err(self.with_challenge(request, None, unauthorized(AUTH_REQUIRED)));
                }
                AuthMethod::None => {}
                AuthMethod::Password => {
                    admit_login(&self.auth, &sender.permissions, &request.client)
                        .map_err(|error| self.with_challenge(request, None, error))?;
                    return Ok(sender);
                }
                AuthMethod::Token if has_tokens => return Ok(sender),
                AuthMethod::Token => {}
            }
        }
        if !request.permission.is_met_by(&sender.permissions) {
            if head.method == Method::HEAD && request.precedes_denied_push(&sender) {
                // A HEAD response has no body. The client goes on to the upload, whose denial has the reason.
                return Err(Error::new(Problem::BlobUnknown, "not found"));
            }
            return Err(self.deny(request, &sender));
        }
        if !request.is_covered_by(&sender) {
            let anonymous = request.anonymous();
            if !request.allows_anonymous_fallback(&sender, &anonymous) {
                let why =
                    "insufficient token scope: request a token with the scope in the WWW-Authenticate header";
                return Err(self.with_challenge(
                    request,
                    Some(TokenError::InsufficientScope),
                    unauthorized(why),
                ));
            }
            sender.permissions = anonymous;
        }
        Ok(sender)
    }

    async fn authenticate(
        &self,
        request: &AccessRequest,
        head: &Parts,
        streams: bool,
    ) -> Result<Sender, Error> {
        let auth_state = &request.auth_state;
        let credentials = Credentials::from_headers(&head.headers);
        let (caller, proof, scopes) = match self.auth.classify(auth_state, &credentials) {
            CredentialKind::ScopedToken(text) => {
                let Some((caller, scopes)) = self.auth.read_token(auth_state, text, &head.method, streams)?
                else {
                    let why = "the token is invalid, expired or revoked: log in again";
                    let event = RequestEvent {
                        reason: Some(why),
                        ..request.client.audit_event(RequestKind::LoginFailed)
                    };
                    self.auth.parts().audit.record(&event);
                    return Err(self.with_challenge(
                        request,
                        Some(TokenError::InvalidToken),
                        unauthorized(why),
                    ));
                };
                tracing::Span::current().record("caller", caller.name());
                (caller, AuthMethod::Token, scopes)
            }
            kind => {
                let error = matches!(credentials, Credentials::Bearer(_)).then_some(TokenError::InvalidToken);
                let login = self.auth.log_in_as(kind, auth_state, &credentials, &request.client).await;
                let caller =
                    login.map_err(|rejection| self.with_challenge(request, error, rejection))?.caller;
                let proof = if caller == Caller::Anonymous { AuthMethod::None } else { AuthMethod::Password };
                (caller, proof, Vec::new())
            }
        };
        Ok(Sender {
            caller: caller.clone(),
            permissions: auth_state.rules.permissions(caller),
            method: proof,
            scopes,
        })
    }

    /// Challenges a request for the catalog if that would be empty, or with `auth.catalog_challenge`. oras and regctl send
    /// credentials only after a 401, so they would otherwise list only the public repositories to a user who is logged in.
    ///
    /// # Errors
    /// 401 with a challenge if the request has neither credentials nor a token.
    pub(crate) fn challenge_for_catalog(
        &self,
        request: &AccessRequest,
        sender: &Sender,
    ) -> Result<(), Error> {
        let is_enabled = self.auth.parts().settings.catalog_challenge && request.auth_state.has_logins;
        if sender.method == AuthMethod::None && (is_enabled || !sender.permissions.may_pull_pushed()) {
            let why = "authentication required to list repositories: log in, or request an anonymous token";
            return Err(self.with_challenge(request, None, unauthorized(why)));
        }
        Ok(())
    }

    /// Builds the error for a caller that lacks the required permission.
    fn deny(&self, request: &AccessRequest, sender: &Sender) -> Error {
        let why = request.permission.denial_message(sender);
        // Clients first send a request without credentials to get a challenge. That is not audited as a denial.
        if sender.method != AuthMethod::None {
            self.record_denial(request, sender, &why);
        }
        // containerd sends a Pod's pull secret only after a challenge.
        if sender.method == AuthMethod::Password
            && (request.has_host_login || sender.caller == Caller::Mirror)
        {
            return self.with_challenge(request, None, unauthorized(why));
        }
        if *sender.permissions.caller() != Caller::Anonymous {
            return Error::new(Problem::Denied, why);
        }
        let (settings, rules) = (&self.auth.parts().settings, &request.auth_state.rules);
        let is_default = rules.is_default();
        let how = match request.permission.verb() {
            Verb::Delete if is_default => {
                "admin token required: send it as a bearer token, or as the password of user admin"
            }
            _ if is_default && settings.users.is_none() => {
                "authentication required: log in as admin with the admin token as the password, or with a robot account"
            }
            _ => AUTH_REQUIRED,
        };
        self.with_challenge(request, sender.method.error(), unauthorized(how))
    }

    /// Records a denial in the audit log.
    pub(crate) fn record_denial(&self, request: &AccessRequest, sender: &Sender, why: &str) {
        let event = RequestEvent {
            repository: request.permission.repo().map(RepoName::as_str),
            reason: Some(why),
            ..request.client.audit_event(RequestKind::Denied).by(&sender.caller)
        };
        self.auth.parts().audit.record(&event);
    }

    /// Adds an authentication challenge if the client needs one, and a warning if its secret expires soon.
    pub(crate) fn add_headers(&self, request: &AccessRequest, sender: &Sender, response: &mut Response) {
        headers::warning(response, expiry::warning(sender.permissions.caller()));
        let challenge = match response.status() {
            StatusCode::UNAUTHORIZED => self.challenge(request, sender.method.error()),
            // podman, buildah and skopeo only send credentials later if this response has a challenge.
            StatusCode::OK
                if matches!(request.scope, RequiredScope::VersionCheck { .. })
                    && sender.method == AuthMethod::None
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

    /// Returns the token endpoint URL for this client, or `None` if it should use basic authentication: logins
    /// are not configured, not all nodes support tokens, or the URL that the client used is unknown.
    fn realm(&self, request: &AccessRequest) -> Option<String> {
        if !request.auth_state.has_logins || !self.auth.tokens_supported() {
            return None;
        }
        realm::choose(&self.auth.parts().settings, &request.client, request.auth_state.has_earlier_defaults)
    }

    /// Returns whether whatever the client sends in response to a challenge crosses the network unencrypted.
    pub(crate) fn is_unencrypted(&self, request: &AccessRequest) -> bool {
        let realm = realm::configured(&self.auth.parts().settings, &request.client);
        let is_behind_tls =
            |realm: &String| realm.starts_with("https:") && request.client.has_requested_host_of(realm);
        request.client.is_plain_http() && !realm.is_some_and(is_behind_tls)
    }

    /// Adds this client's challenge to a 401 error. Other errors are returned unchanged.
    fn with_challenge(
        &self,
        request: &AccessRequest,
        token_error: Option<TokenError>,
        error: Error,
    ) -> Error {
        match error.problem() {
            Problem::Unauthorized => error.challenge(self.challenge(request, token_error)),
            _ => error,
        }
    }
}
