//! The authenticated sender of a `/v2` request, with its permissions and token scopes.

use trow_api_policy::access::{Caller, Permissions, Verb};
use trow_raft_types::RepoName;

use super::challenge::TokenError;
use super::scope::{Resource, Scope};

/// The authenticated sender of a request.
#[derive(Clone)]
pub struct Sender {
    /// The effective permissions. These are the anonymous ones if the token's scopes do not cover the request.
    pub(crate) permissions: Permissions,
    /// The caller that the credentials or token belong to.
    pub(crate) caller: Caller,
    pub(crate) method: AuthMethod,
    /// The scopes of the token.
    pub(super) scopes: Vec<Scope>,
}

/// The way in which a sender authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuthMethod {
    None,
    /// A password or another credential that is not limited by scopes.
    Password,
    Token,
}

impl Sender {
    /// Returns whether the token's scopes cover `verb` on `resource`. Always true without a scoped token.
    pub(super) fn covers(&self, resource: &Resource, verb: Verb) -> bool {
        self.method != AuthMethod::Token || self.scopes.iter().any(|scope| scope.covers(resource, verb))
    }

    /// Returns whether both permissions and scopes allow a pull from the repository `full`. `written` is the
    /// name that the client used for it.
    pub(crate) fn may_pull(&self, written: &RepoName, full: &RepoName) -> bool {
        self.covers(&Resource::Repo(written.clone()), Verb::Pull) && self.permissions.may(Verb::Pull, full)
    }

    /// Returns whether both permissions and scopes allow an upload to `repo`.
    pub(crate) fn may_upload(&self, repo: &RepoName) -> bool {
        self.covers(&Resource::Repo(repo.clone()), Verb::Create) && self.permissions.may(Verb::Create, repo)
    }
}

impl AuthMethod {
    /// Returns the token error to report if these credentials are insufficient.
    pub(super) fn error(self) -> Option<TokenError> {
        (self == AuthMethod::Token).then_some(TokenError::InsufficientScope)
    }
}
