//! The sender of a request to `/v2`: its rights, and the scopes that limit its token.

use trow_api_policy::access::{Rights, Verb};
use trow_raft_types::RepoName;

use super::challenge::TokenError;
use super::scope::{Resource, Scope};

/// Who sends a request.
pub(crate) struct Sender {
    /// Those of anonymous callers, if the token's scopes do not cover the request.
    pub(crate) rights: Rights,
    /// The name of whom the credentials or the token belong to.
    pub(crate) name: String,
    pub(crate) proof: Proof,
    /// The scopes of the token.
    pub(super) scopes: Vec<Scope>,
}

/// How a sender has proved who it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    None,
    /// By something that no scope limits.
    Password,
    Token,
}

impl Sender {
    /// Whether its token, if it has one, is for this.
    pub(super) fn covers(&self, resource: &Resource, verb: Verb) -> bool {
        self.proof != Proof::Token || self.scopes.iter().any(|scope| scope.covers(resource, verb))
    }

    /// Whether it may pull from the repository `full`, by right and by scope. `written` is the client's name for it.
    pub(crate) fn may_pull(&self, written: &RepoName, full: &RepoName) -> bool {
        self.covers(&Resource::Repo(written.clone()), Verb::Pull) && self.rights.may(Verb::Pull, full)
    }
}

impl Proof {
    /// The error to report if this proof is not enough.
    pub(super) fn error(self) -> Option<TokenError> {
        (self == Proof::Token).then_some(TokenError::InsufficientScope)
    }
}
