//! The logins of the console, which browsers keep in a cookie.
//!
//! A session's token has a key of its own, so it is worth nothing at `/v2` and the administration. Like other tokens it is
//! checked by each node alone, and ends when the credentials that it was given for change.

use std::time::SystemTime;

use subtle::ConstantTimeEq as _;
use trow_api_policy::access::{Caller, Rights};
use trow_api_spec::{Error, Problem};

use super::client::Client;
use super::credentials::Credentials;
use super::login::{Auth, Ends, Login, wrong};
use super::token_endpoint::admit_login;
use super::tokens::{Holder, Signer, seconds};

/// Browsers drop a cookie of more than 4096 bytes with its name, without a word.
const TOKEN_MAX: usize = 4000;
/// Seconds for which [`Session::bearer`] is valid. It is used at once, and never leaves the process.
const BEARER_LIFE: u64 = 60;

/// Somebody who is logged in to the console. Must not be logged.
pub struct Session {
    holder: Holder,
    signer: Signer,
    ends_at: u64,
    form_key: String,
}

impl Auth {
    /// Checks a name and a password as `docker login` has them checked. Gives the token of a new session, and for how many
    /// seconds it lasts.
    ///
    /// # Errors
    /// 401 if they are wrong; 503 if they cannot be checked now.
    pub async fn begin_session(
        &self,
        user: &str,
        password: &str,
        client: &Client,
    ) -> Result<(String, u64), Error> {
        let agreed = self.agreed()?;
        let credentials = Credentials::Basic { user: user.to_owned(), password: password.into() };
        let Login { caller, holder, ends } = self.log_in(&agreed, credentials, client).await?;
        // Where nobody but the administrator can log in, other credentials are ignored.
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
            // A login could else be renewed for ever.
            Ends::WithLogin(end) => life.min(end.saturating_sub(seconds(now))),
        };
        let token = signer.for_sessions().make_session(holder, now, life.max(1));
        if token.len() > TOKEN_MAX {
            let why = "the token has too many claims to fit in a cookie: log in with a user or robot account";
            return Err(Error::new(Problem::RequestInvalid, why));
        }
        Ok((token, life.max(1)))
    }

    /// The rights of whoever shows these tokens, and the session of the first that is valid. Without one they are those of
    /// an anonymous caller.
    ///
    /// # Errors
    /// The state cannot be read.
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
    /// When it ends, in seconds since 1970.
    pub fn ends_at(&self) -> u64 {
        self.ends_at
    }

    /// A token with which this node asks its own API in the name of the session's holder.
    pub fn bearer(&self) -> String {
        self.signer.make_login(self.holder.clone(), SystemTime::now(), BEARER_LIFE)
    }

    /// What each form of this session carries. Another site cannot know it.
    pub fn form_key(&self) -> &str {
        &self.form_key
    }

    /// Whether `key` is [`Session::form_key`].
    pub fn has_form_key(&self, key: &str) -> bool {
        self.form_key.as_bytes().ct_eq(key.as_bytes()).into()
    }
}
