//! Gives tokens for credentials, and tells whom a token belongs to.
//!
//! A token ends when the credentials it was given for change.

use std::time::SystemTime;

use http::request::Parts;
use trow_raft::Metadata;

use super::access::Access;
use super::credentials::Credentials;
use super::rights::Caller;
use super::scope::Scope;
use super::tokens::{Holder, TokenKey, Tokens};
use crate::http::error::{Error, Problem};

/// Gives and accepts tokens.
pub(crate) struct TokenIssuer {
    access: Access,
    tokens: Tokens,
}

/// A new token.
pub(crate) struct IssuedToken {
    pub(crate) token: String,
    /// How long it is valid, in seconds.
    pub(crate) life: u64,
    /// The requested scopes, reduced to what the holder may do now.
    pub(crate) scopes: Vec<Scope>,
}

impl TokenIssuer {
    pub(super) fn new(
        access: Access,
        metadata: Metadata,
        key: TokenKey,
        life: std::time::Duration,
    ) -> TokenIssuer {
        TokenIssuer { access, tokens: Tokens::new(metadata, key, life) }
    }

    /// Whether all nodes know tokens, as far as this one has heard.
    pub(crate) fn all_nodes_know_tokens(&self) -> bool {
        self.tokens.all_nodes_know_them()
    }

    /// The holder of a token and its scopes. None if the token is wrong, has expired, or its credentials have changed.
    pub(super) fn holder(&self, text: &str, streams: bool) -> Option<(Caller, Vec<Scope>)> {
        let now = SystemTime::now();
        let token = self.tokens.read(text, streams, now)?;
        let caller = match &token.holder {
            Holder::Nobody => Caller::Anonymous,
            Holder::Admin { fingerprint } => {
                let current = self.tokens.fingerprint(self.access.token.hash());
                (current == Some(*fingerprint)).then_some(Caller::Admin)?
            }
            Holder::User { name, fingerprint } => match &self.access.users {
                Some(users) => {
                    let is_valid = users.accepts(name, *fingerprint, token.is_fresh(now));
                    is_valid.then(|| Caller::User(name.as_str().into()))?
                }
                // Without users a password would be ignored too.
                None => Caller::Anonymous,
            },
        };
        Some((caller, token.scopes))
    }

    /// A token for the owner of these credentials, or for anonymous access.
    ///
    /// # Errors
    /// 401 if the credentials are wrong; 503 if too many passwords are being checked.
    pub(crate) async fn issue(
        &self,
        credentials: Credentials,
        scopes: &[Scope],
        head: &Parts,
    ) -> Result<IssuedToken, Error> {
        let fingerprint = match (&credentials, &self.access.users) {
            (Credentials::Basic { user, .. }, Some(users)) => users.fingerprint(user),
            _ => None,
        };
        let from = self.access.client_address(&head.headers, &head.extensions);
        let caller = self.access.caller(credentials, from).await?;
        tracing::Span::current().record("caller", caller.name());
        let holder = match &caller {
            Caller::Anonymous => Some(Holder::Nobody),
            Caller::User(name) => {
                fingerprint.map(|fingerprint| Holder::User { name: name.to_string(), fingerprint })
            }
            Caller::Admin => {
                let fingerprint = self.tokens.fingerprint(self.access.token.hash());
                fingerprint.map(|fingerprint| Holder::Admin { fingerprint })
            }
        };
        let token = holder.and_then(|holder| self.tokens.make(holder, scopes, SystemTime::now()));
        // The file of users changed at this moment, or the node does not belong to a cluster yet.
        let token =
            token.ok_or_else(|| Error::new(Problem::Unavailable, "tokens cannot be given yet; try again"))?;
        let granted =
            scopes.iter().filter_map(|scope| scope.granted(|action| self.access.may(&caller, action)));
        Ok(IssuedToken { token, life: self.tokens.life(), scopes: granted.collect() })
    }
}
