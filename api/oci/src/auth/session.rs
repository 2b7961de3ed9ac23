//! Console sessions, which browsers store in a cookie.
//!
//! Session tokens are signed with a separate key, so they are not valid for `/v2` or the admin API. As with
//! other tokens, each node verifies them locally, and a change of the underlying credentials invalidates them.

use std::time::SystemTime;

use subtle::ConstantTimeEq as _;
use trow_api_policy::access::{Caller, Permissions};
use trow_api_spec::{Error, Problem};
use trow_raft_types::clock;

use super::challenge::unauthorized;
use super::client::Client;
use super::credentials::Credentials;
use super::fingerprint::Fingerprint;
use super::login::{Auth, Expiry, Login, invalid_credentials};
use super::sso_user::{SsoUser, user_id};
use super::token_endpoint::admit_login;
use super::tokens::{Holder, Signer};
use crate::audit::{RequestEvent, RequestKind};

/// Browsers silently drop a cookie that exceeds 4096 bytes, including its name.
const TOKEN_MAX: usize = 4000;
/// Lifetime of [`Session::bearer`] in seconds. The token is used immediately and never leaves the process.
const BEARER_TTL_SECS: u64 = 60;

/// A console user's session. Must not be logged.
pub struct Session {
    pub(super) holder: Holder,
    pub(super) signer: Signer,
    expires_at: u64,
    csrf_token: String,
}

impl Auth {
    /// Verifies a username and password as for `docker login`. Returns the token of a new session and its
    /// lifetime in seconds.
    ///
    /// # Errors
    /// 401 if the credentials are invalid. 503 if they cannot be verified now.
    pub async fn begin_session(
        &self,
        user: &str,
        password: &str,
        client: &Client,
    ) -> Result<(String, u64), Error> {
        let auth_state = self.state()?;
        let credentials = Credentials::Basic { user: user.to_owned(), password: password.into() };
        let Login { caller, holder, expiry: ends } = self.log_in(&auth_state, credentials, client).await?;
        // If only the administrator can log in, other credentials are ignored and yield an anonymous caller.
        if caller == Caller::Anonymous {
            return Err(invalid_credentials());
        }
        if matches!(caller, Caller::PersonalToken(_)) {
            let why = "a personal access token cannot open the console: use single sign-on";
            let event = client.audit_event(RequestKind::LoginFailed);
            self.parts().audit.record(&RequestEvent { reason: Some(why), ..event.by(&caller) });
            return Err(unauthorized(why));
        }
        admit_login(self, &auth_state.rules.permissions(caller), client)?;
        let (holder, signer) = holder.zip(auth_state.signer).ok_or_else(not_yet)?;
        let (now, life) = (SystemTime::now(), self.parts().settings.login_life.as_secs());
        let life = match ends {
            Expiry::Never | Expiry::OidcToken(_) => life,
            // Otherwise a login could be renewed indefinitely.
            Expiry::LoginToken(end) => life.min(end.saturating_sub(clock::seconds(now))),
        };
        let token = signer.for_sessions().issue_session(holder, now, life.max(1));
        if token.len() > TOKEN_MAX {
            let why = "the token has too many claims to fit in a cookie: log in with a user or robot account";
            return Err(Error::new(Problem::RequestInvalid, why));
        }
        Ok((token, life.max(1)))
    }

    /// Returns the token of a session for a user whose login has been stored, and its lifetime in seconds.
    ///
    /// # Errors
    /// 503 if this node does not belong to a cluster yet.
    pub fn begin_sso_session(&self, user: &SsoUser, client: &Client) -> Result<(String, u64), Error> {
        let signer = self.state()?.signer.ok_or_else(not_yet)?;
        let fingerprint = Fingerprint::from_hash(&user.fingerprint.to_be_bytes());
        let (holder, now) = (Holder::Sso { id: user_id(&user.name), fingerprint }, SystemTime::now());
        let end = (user.last_login / 1000).saturating_add(self.parts().settings.login_life.as_secs());
        let life = end.saturating_sub(clock::seconds(now)).max(1);
        self.parts()
            .audit
            .record(&RequestEvent { actor: Some(&user.name), ..client.audit_event(RequestKind::LoggedIn) });
        Ok((signer.for_sessions().issue_session(holder, now, life), life))
    }

    /// Returns the permissions and session of the first valid token in `tokens`. If none is valid, returns
    /// anonymous permissions.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn session(&self, tokens: &[&str]) -> Result<(Permissions, Option<Session>), Error> {
        let auth_state = self.state()?;
        for text in tokens {
            let Some(signer) = auth_state.signer.clone() else { break };
            let own = signer.for_sessions();
            let Some(token) = own.read_session(text, SystemTime::now()) else { continue };
            let caller = self.caller_of(&auth_state, &token)?.filter(|caller| *caller != Caller::Anonymous);
            let Some(caller) = caller else { continue };
            tracing::Span::current().record("caller", caller.name());
            let session = Session {
                expires_at: token.expires_at(),
                holder: token.holder,
                csrf_token: own.csrf_token(text),
                signer,
            };
            return Ok((auth_state.rules.permissions(caller), Some(session)));
        }
        Ok((auth_state.rules.permissions(Caller::Anonymous), None))
    }
}

pub(super) fn not_yet() -> Error {
    Error::new(Problem::Unavailable, "this node is not ready to accept logins; try again")
}

impl Session {
    /// Returns the expiry time in Unix seconds.
    pub fn expires_at(&self) -> u64 {
        self.expires_at
    }

    /// Returns a token with which this node calls its own API on behalf of the session's user.
    pub fn bearer(&self) -> String {
        self.signer.issue_login(self.holder.clone(), SystemTime::now(), BEARER_TTL_SECS)
    }

    /// Returns the CSRF token that every form of this session carries. Other sites cannot know it.
    pub fn csrf_token(&self) -> &str {
        &self.csrf_token
    }

    /// Returns whether `key` matches [`Session::csrf_token`].
    pub fn matches_csrf_token(&self, key: &str) -> bool {
        self.csrf_token.as_bytes().ct_eq(key.as_bytes()).into()
    }
}
