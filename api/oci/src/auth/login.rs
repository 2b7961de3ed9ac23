//! Identifies the caller from a request's credentials or token.
//!
//! This needs no external request and no quorum, except to get an OIDC provider key that this node has not seen
//! yet. A token becomes invalid when the credentials that it was issued for change.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::SystemTime;

use http::request::Parts;
use trow_api_policy::access::check::Accounts;
use trow_api_policy::access::oidc::{TokenRejection, TokenVerifier};
use trow_api_policy::access::teams::is_scoped_name;
use trow_api_policy::access::{
    AccessRules, Caller, ClusterPermission, OidcCaller, Permissions, ROBOT_PREFIX, is_valid_name,
};
use trow_api_spec::{Error, Problem};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Origin, clock};

use super::admin_token::AdminToken;
use super::challenge::unauthorized;
use super::client::Client;
use super::credential_kind::CredentialKind;
use super::credentials::Credentials;
use super::scope::Scope;
use super::scoped_robot::ScopedRobot;
use super::settings::AuthSettings;
use super::signing_keys::{SigningKeys, TokenKey};
use super::sso_verify::UserCache;
use super::token_use::TokenUses;
use super::tokens::{Holder, Signer};
use super::{robot, scan_worker};
use crate::audit::{AuditSink, RequestEvent, RequestKind, RequestTarget};
use crate::current_rules::CurrentRules;
use crate::records::Record as _;

/// The dependencies of [`Auth`].
pub struct AuthParts {
    /// The metadata of the cluster.
    pub metadata: Metadata,
    /// The access rules in effect.
    pub rules: CurrentRules,
    /// The admin token.
    pub admin_token: AdminToken,
    /// Derives the token signing key, which is the same on every node.
    pub token_key: TokenKey,
    /// Verifies OIDC tokens.
    pub verifier: Arc<dyn TokenVerifier>,
    /// Records logins and denials in the audit log.
    pub audit: Arc<dyn AuditSink>,
    /// The authentication settings.
    pub settings: AuthSettings,
}

/// Authenticates callers. Cheap to clone.
#[derive(Clone)]
pub struct Auth(Arc<(AuthParts, SigningKeys, UserCache, TokenUses)>);

/// A snapshot of the replicated authentication state, used for the duration of one request.
pub(super) struct AuthState {
    pub(super) rules: Arc<AccessRules>,
    /// `None` until this node belongs to a cluster.
    pub(super) signer: Option<Signer>,
    /// Whether a login can make a difference. If not, Trow behaves as if it had no authentication, apart from the admin
    /// token.
    pub(super) has_logins: bool,
    /// Whether the feature level has no safe defaults yet.
    pub(super) has_earlier_defaults: bool,
    /// The log index up to which imported images of unknown visibility require no login.
    pub(super) public_imports_until: u64,
}

/// The result of a successful authentication.
pub(super) struct Login {
    pub(super) caller: Caller,
    /// The subject of tokens issued for these credentials. `None` if no token can be issued right now.
    pub(super) holder: Option<Holder>,
    pub(super) expiry: Expiry,
}

/// The expiry of credentials, in Unix seconds.
#[derive(Clone, Copy)]
pub(super) enum Expiry {
    /// The credentials are valid until they are changed.
    Never,
    /// The credentials are an OIDC token.
    OidcToken(u64),
    /// The credentials are a login token, such as one issued in exchange for an OIDC token.
    LoginToken(u64),
}

impl Auth {
    /// Creates an `Auth` from its dependencies.
    pub fn new(parts: AuthParts) -> Auth {
        let longest_login = parts.settings.login_life.max(parts.settings.token_life);
        let tokens = SigningKeys::new(parts.metadata.clone(), parts.token_key.clone(), longest_login);
        if let Some(users) = &parts.settings.users {
            users.record_changes_in(parts.audit.clone());
        }
        Auth(Arc::new((parts, tokens, UserCache::default(), TokenUses::default())))
    }

    /// Returns the dependencies.
    pub fn parts(&self) -> &AuthParts {
        &self.0.0
    }

    /// Stores the uses of personal access tokens, and retires the signing key from before an upgrade. Never returns.
    pub async fn run(self) {
        tokio::join!(self.token_uses().store(&self.parts().metadata), self.0.1.retire_old_key());
    }

    /// Identifies the client that sent a request.
    pub fn client(&self, head: &Parts) -> Client {
        let settings = &self.parts().settings;
        Client::from_request(head, &settings.trusted_proxies, settings.tls)
    }

    /// Returns the request details to store in Raft log entries.
    pub fn origin(&self, client: &Client) -> Origin {
        client.origin(self.parts().settings.record_addresses)
    }

    /// Returns the users, and the robot accounts that have an unexpired secret.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn accounts(&self) -> Result<Accounts, StateError> {
        let users = self.parts().settings.users.as_ref().map(|users| users.names()).unwrap_or_default();
        Ok(Accounts { users, ..robot_accounts(&self.parts().metadata.local())? })
    }

    /// Authenticates an admin API request, and returns the caller's permissions if they include `right`. Adds
    /// the caller's name to the request's span.
    ///
    /// # Errors
    /// 401 if the credentials are invalid or grant no cluster permission at all. 403 if they grant only other
    /// cluster permissions. 503 if they cannot be verified now.
    pub async fn require(
        &self,
        right: ClusterPermission,
        head: &Parts,
        client: &Client,
    ) -> Result<Permissions, Error> {
        let permissions = self.identify(head, client).await?;
        match permissions.decide_cluster(right) {
            Some(_) => Ok(permissions),
            None => Err(self.deny_cluster(&permissions, (right, ""), head, client)),
        }
    }

    /// Records that the caller lacks a cluster permission, and returns the error of [`Auth::require`].
    /// `alternative` is appended to the requirement in the message.
    pub fn deny_cluster(
        &self,
        permissions: &Permissions,
        (right, alternative): (ClusterPermission, &str),
        head: &Parts,
        client: &Client,
    ) -> Error {
        let who = permissions.caller().name();
        let why = match permissions.caller() {
            Caller::Anonymous => {
                "admin token required: send it as a bearer token, or as the password of user admin".to_owned()
            }
            Caller::PersonalToken(_) => {
                format!(
                    "permission denied for {who}: a personal access token works only for images; use `trow login`"
                )
            }
            _ => format!(
                "permission denied for {who}: this requires the admin token or a rule with `cluster: [{right}]`{alternative}"
            ),
        };
        self.record_denial(permissions.caller(), head, client, &why);
        let has_any =
            ClusterPermission::ALL.iter().any(|(_, other)| permissions.decide_cluster(*other).is_some());
        let error = if has_any { Error::new(Problem::Denied, why) } else { unauthorized(why) };
        error.detail(serde_json::json!({ "permission": right }))
    }

    /// Authenticates a request and returns the permissions of the caller, who may be anonymous.
    ///
    /// # Errors
    /// 401 if the credentials are invalid. 503 if they cannot be verified now.
    pub async fn identify(&self, head: &Parts, client: &Client) -> Result<Permissions, Error> {
        let auth_state = self.state()?;
        let caller = self.log_in(&auth_state, Credentials::from_headers(&head.headers), client).await?.caller;
        Ok(auth_state.rules.permissions(caller))
    }

    /// Records a denial in the audit log, and returns 401 for an anonymous caller or 403 for any other.
    pub fn deny(&self, permissions: &Permissions, head: &Parts, client: &Client, why: String) -> Error {
        self.record_denial(permissions.caller(), head, client, &why);
        if *permissions.caller() == Caller::Anonymous {
            unauthorized(why)
        } else {
            Error::new(Problem::Denied, why)
        }
    }

    fn record_denial(&self, caller: &Caller, head: &Parts, client: &Client, why: &str) {
        let reason = format!("{} {}: {why}", head.method, head.uri.path());
        let event =
            RequestEvent { reason: Some(&reason), ..client.audit_event(RequestKind::Denied).by(caller) };
        let target = head.extensions.get::<RequestTarget>();
        self.parts().audit.record(&target.map_or(event, |target| target.add_to(event)));
    }

    /// Verifies an OIDC token, and returns its caller and expiry time.
    ///
    /// # Errors
    /// Returns the reason why the token is not accepted.
    pub async fn verify_oidc_token(
        &self,
        rules: &Arc<AccessRules>,
        token: &str,
    ) -> Result<(OidcCaller, u64), TokenRejection> {
        let by_policy = self.verify_by_policy(rules, token).await;
        let Some(worker) = rules.scan_worker().filter(|worker| scan_worker::is_named_in(worker, token))
        else {
            return by_policy;
        };
        let can_scan = |caller: &OidcCaller| {
            let permissions = rules.permissions(Caller::Oidc(Arc::new(caller.clone())));
            permissions.decide_cluster(ClusterPermission::Scan).is_some()
        };
        match by_policy {
            // A worker that has its own rule keeps its name, which other policies may refer to.
            Ok(verified) if can_scan(&verified.0) => Ok(verified),
            // The same name may belong to a service account of another Kubernetes cluster.
            Ok(verified) => {
                Ok(scan_worker::verify(&*self.parts().verifier, worker, token).await.unwrap_or(verified))
            }
            Err(_) => scan_worker::verify(&*self.parts().verifier, worker, token).await,
        }
    }

    async fn verify_by_policy(
        &self,
        rules: &AccessRules,
        token: &str,
    ) -> Result<(OidcCaller, u64), TokenRejection> {
        let verified = self.parts().verifier.verify(rules.issuers(), token).await?;
        // Accepting them would bypass `trow sso block` and the rechecks.
        if rules.login_provider().is_some_and(|(provider, _)| provider.name == verified.provider) {
            let why = "tokens of the single sign-on provider are not passwords: use `trow login` or a personal access token";
            return Err(TokenRejection::Invalid(why.to_owned()));
        }
        let holder =
            rules.caller_for_token(&verified).map_err(|why| TokenRejection::Invalid(why.to_owned()))?;
        Ok((holder, verified.expires_at))
    }

    /// Returns whether all nodes support tokens, according to this node's metadata.
    pub(crate) fn tokens_supported(&self) -> bool {
        self.0.1.tokens_supported()
    }

    pub(super) fn user_cache(&self) -> &UserCache {
        &self.0.2
    }

    pub(super) fn token_uses(&self) -> &TokenUses {
        &self.0.3
    }

    pub(super) fn state(&self) -> Result<AuthState, StateError> {
        let (rules, versions) = self.parts().rules.with_versions()?;
        let has_accounts = self.parts().settings.has_accounts(versions, rules.issuers());
        Ok(AuthState {
            signer: self.0.1.signer(versions.log_outs, versions.token_seed, clock::now_seconds),
            has_logins: has_accounts || !rules.is_default() || !rules.limits().push,
            has_earlier_defaults: versions.has_earlier_defaults,
            public_imports_until: match versions.has_earlier_defaults && !has_accounts {
                true => u64::MAX,
                false => versions.public_imports_until,
            },
            rules,
        })
    }

    pub(super) fn classify<'c>(
        &self,
        auth_state: &AuthState,
        credentials: &'c Credentials,
    ) -> CredentialKind<'c> {
        CredentialKind::of(
            credentials,
            &self.parts().admin_token,
            auth_state.rules.all_providers().next().is_some(),
        )
    }

    /// Authenticates `credentials`. Adds the caller's name to the request's span, or records the failure in the
    /// audit log.
    pub(super) async fn log_in(
        &self,
        auth_state: &AuthState,
        credentials: Credentials,
        client: &Client,
    ) -> Result<Login, Error> {
        self.log_in_as(self.classify(auth_state, &credentials), auth_state, &credentials, client).await
    }

    /// Like [`Auth::log_in`], for credentials that are already classified as `kind`.
    pub(super) async fn log_in_as(
        &self,
        kind: CredentialKind<'_>,
        auth_state: &AuthState,
        credentials: &Credentials,
        client: &Client,
    ) -> Result<Login, Error> {
        let checked = self.verify(auth_state, kind, client).await;
        match &checked {
            Ok(login) => drop(tracing::Span::current().record("caller", login.caller.name())),
            Err(error) if error.problem() == Problem::Unauthorized => {
                tracing::debug!(from = ?client.from, why = error.message(), "invalid credentials");
                let who = match credentials {
                    Credentials::Basic { user, password }
                        if self.is_account(user) || is_robot_login(user, password) =>
                    {
                        Some(user.as_str())
                    }
                    _ => None,
                };
                let event = RequestEvent {
                    actor: who,
                    reason: Some(error.message()),
                    ..client.audit_event(RequestKind::LoginFailed)
                };
                self.parts().audit.record(&event);
            }
            Err(_) => {}
        }
        checked
    }

    /// Returns a scoped token's caller and scopes, or `None` if the token is invalid or expired, or its
    /// credentials have changed.
    pub(super) fn read_token(
        &self,
        auth_state: &AuthState,
        text: &str,
        method: &http::Method,
        streams: bool,
    ) -> Result<Option<(Caller, Vec<Scope>)>, Error> {
        let (Some(signer), now) = (&auth_state.signer, SystemTime::now()) else { return Ok(None) };
        let token = if method == http::Method::HEAD {
            signer.read_for_head(text, now)
        } else {
            signer.read(text, streams, now)
        };
        let Some(token) = token else { return Ok(None) };
        Ok(self.caller_of(auth_state, &token)?.map(|caller| (caller, token.scopes)))
    }

    /// Returns whether `name` is a user in `auth.htpasswd`.
    pub fn is_user(&self, name: &str) -> bool {
        self.parts().settings.users.as_ref().is_some_and(|users| users.fingerprint(name).is_some())
    }

    fn is_account(&self, name: &str) -> bool {
        let is_robot = |name| self.parts().metadata.local().robot(name).is_ok_and(|row| row.is_some());
        name == Caller::ADMIN || self.is_user(name) || name.strip_prefix(ROBOT_PREFIX).is_some_and(is_robot)
    }
}

/// Returns the same error for all invalid credentials, to prevent user enumeration.
pub(super) fn invalid_credentials() -> Error {
    unauthorized("invalid credentials")
}

/// Returns whether the credentials are those of a robot account, which may have been deleted.
fn is_robot_login(user: &str, password: &[u8]) -> bool {
    user.strip_prefix(ROBOT_PREFIX).is_some_and(|name| is_valid_name(name) || is_scoped_name(name))
        && password.starts_with(robot::SECRET_PREFIX.as_bytes())
}

/// Returns the robot accounts, without any users.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn robot_accounts(view: &View) -> Result<Accounts, StateError> {
    let now = clock::now();
    let robots = view.robots()?.into_iter();
    let (valid, inactive): (Vec<_>, Vec<_>) =
        robots.partition(|(_, row)| row.robot.secrets_at(now).next().is_some());
    let mut scoped = Vec::new();
    ScopedRobot::scan(view, |key, account| {
        scoped.extend(
            account.value.secrets_at(now).next().and_then(|secret| account.value.caller(key, secret)),
        );
    })?;
    Ok(Accounts {
        scoped,
        users: Default::default(),
        inactive_groups: inactive.into_iter().flat_map(|(_, row)| row.robot.groups).collect(),
        robots: valid
            .into_iter()
            .map(|(name, row)| (format!("{ROBOT_PREFIX}{name}"), row.robot.groups))
            .collect(),
    })
}
