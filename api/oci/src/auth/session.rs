//! Console sessions, which browsers store in a cookie.
//!
//! Session tokens are signed with a separate key, so they are not valid for `/v2` or the admin API. As with
//! other tokens, each node verifies them locally, and a change of the underlying credentials invalidates them.

use std::time::SystemTime;

use subtle::ConstantTimeEq as _;
use trow_api_policy::access::{Caller, Rights};
use trow_api_spec::{Error, Problem};

use super::client::Client;
use super::credentials::Credentials;
use super::login::{Auth, Ends, Login, wrong};
use super::token_endpoint::admit_login;
use super::tokens::{Holder, Signer, seconds};

/// Browsers silently drop a cookie that exceeds 4096 bytes, including its name.
const TOKEN_MAX: usize = 4000;
/// Lifetime of [`Session::bearer`] in seconds. The token is used immediately and never leaves the process.
const BEARER_LIFE: u64 = 60;

/// A console user's session. Must not be logged.
pub struct Session {
    holder: Holder,
    signer: Signer,
    ends_at: u64,
    form_key: String,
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
        let agreed = self.agreed()?;
        let credentials = Credentials::Basic { user: user.to_owned(), password: password.into() };
        let Login { caller, holder, ends } = self.log_in(&agreed, credentials, client).await?;
        // If only the administrator can log in, other credentials are ignored and yield an anonymous caller.
        if caller == Caller::Anonymous {
            return Err(wrong());
        }
        admit_login(self, &agreed.rules.rights(caller), client)?;
        let not_yet =
            || Error::new(Problem::Unavailable, "this node is not ready to accept logins; try again");
        let (holder, signer) = holder.zip(agreed.signer).ok_or_else(not_yet)?;
        let (now, life) = (SystemTime::now(), self.parts().settings.login_life.as_secs());
        let life = match ends {
            Ends::Open | Ends::WithToken(_) => life,
            // Otherwise a login could be renewed indefinitely.
            Ends::WithLogin(end) => life.min(end.saturating_sub(seconds(now))),
        };
        let token = signer.for_sessions().make_session(holder, now, life.max(1));
        if token.len() > TOKEN_MAX {
            let why = "the token has too many claims to fit in a cookie: log in with a user or robot account";
            return Err(Error::new(Problem::RequestInvalid, why));
        }
        Ok((token, life.max(1)))
    }

    /// Returns the permissions and session of the first valid token in `tokens`. If none is valid, returns
    /// anonymous permissions.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn session(&self, tokens: &[&str]) -> Result<(Rights, Option<Session>), Error> {
        let agreed = self.agreed()?;
        for text in tokens {
            let Some(signer) = agreed.signer.clone() else { break };
            let own = signer.for_sessions();
            let Some(token) = own.read_session(text, SystemTime::now()) else { continue };
            let caller = self.caller_of(&agreed, &token)?.filter(|caller| *caller != Caller::Anonymous);
            let Some(caller) = caller else { continue };
            tracing::Span::current().record("caller", caller.name());
            let session =
                Session { ends_at: token.end(), holder: token.holder, form_key: own.form_key(text), signer };
            return Ok((agreed.rules.rights(caller), Some(session)));
        }
        Ok((agreed.rules.rights(Caller::Anonymous), None))
    }
}

impl Session {
    /// Returns the expiry time in Unix seconds.
    pub fn ends_at(&self) -> u64 {
        self.ends_at
    }

    /// Returns a token with which this node calls its own API on behalf of the session's user.
    pub fn bearer(&self) -> String {
        self.signer.make_login(self.holder.clone(), SystemTime::now(), BEARER_LIFE)
    }

    /// Returns the CSRF token that every form of this session carries. Other sites cannot know it.
    pub fn form_key(&self) -> &str {
        &self.form_key
    }

    /// Returns whether `key` matches [`Session::csrf_token`].
    pub fn has_form_key(&self, key: &str) -> bool {
        self.form_key.as_bytes().ct_eq(key.as_bytes()).into()
    }
}
