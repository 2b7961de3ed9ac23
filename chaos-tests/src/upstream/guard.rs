//! Authentication of the fake registry.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rand::Rng as _;

/// The authentication that the registry requires.
#[derive(Clone, Debug)]
pub enum Guard {
    /// Basic authentication on every request.
    Basic {
        /// The user name.
        user: String,
        /// The password.
        password: String,
    },
    /// Like the inner guard, but anyone can read these repositories.
    Except(Box<Guard>, Vec<String>),
    /// A bearer token for the repository, issued by the token service.
    Bearer {
        /// The URL of the token service. For the built-in one, use [`Guard::REALM`] at the registry's address.
        realm: String,
        /// The user name and password that a token request needs, or `None` to allow anonymous requests.
        user: Option<(String, String)>,
    },
}

impl Guard {
    /// The path of the token service.
    pub const REALM: &str = "/token";

    /// The placeholder repository name for the catalog.
    pub(crate) const CATALOG: &str = "_catalog";

    /// Returns the `WWW-Authenticate` challenge for `repo`.
    pub(crate) fn challenge(&self, repo: &str) -> String {
        match self {
            Guard::Except(guard, _) => guard.challenge(repo),
            Guard::Basic { .. } => "Basic realm=\"upstream\"".to_owned(),
            Guard::Bearer { realm, .. } => {
                format!("Bearer realm=\"{realm}\",service=\"upstream\",scope=\"{}\"", scope(repo))
            }
        }
    }

    /// Whether this `Authorization` header grants access to `repo`.
    pub(crate) fn lets_in(&self, authorization: Option<&str>, repo: &str, tokens: &Tokens) -> bool {
        match self {
            Guard::Except(guard, public) => {
                public.iter().any(|it| it == repo) || guard.lets_in(authorization, repo, tokens)
            }
            Guard::Basic { user, password } => authorization == Some(&basic(user, password)),
            Guard::Bearer { .. } => {
                let token = authorization.and_then(|text| text.strip_prefix("Bearer "));
                token.is_some_and(|token| tokens.good_for(token, repo))
            }
        }
    }

    /// Whether a request with this `Authorization` header is issued a token.
    pub(crate) fn gives_token(&self, authorization: Option<&str>) -> bool {
        match self {
            Guard::Except(guard, _) => guard.gives_token(authorization),
            Guard::Basic { .. } => false,
            Guard::Bearer { user: None, .. } => true,
            Guard::Bearer { user: Some((user, password)), .. } => {
                authorization == Some(&basic(user, password))
            }
        }
    }
}

/// The issued tokens and their scopes.
#[derive(Debug, Default)]
pub(crate) struct Tokens(BTreeMap<String, String>);

impl Tokens {
    pub(crate) fn give(&mut self, scope: &str) -> String {
        let token = format!("{:032x}", u128::from(rand::rng().next_u64()));
        self.0.insert(token.clone(), scope.to_owned());
        token
    }

    fn good_for(&self, token: &str, repo: &str) -> bool {
        let needed = scope(repo);
        // Any token is valid for `/v2/`.
        let resource = if repo.is_empty() { "" } else { needed.trim_end_matches("pull") };
        self.0.get(token).is_some_and(|scopes| scopes.split(' ').any(|scope| scope.starts_with(resource)))
    }
}

fn scope(repo: &str) -> String {
    if repo == Guard::CATALOG { "registry:catalog:*".to_owned() } else { format!("repository:{repo}:pull") }
}

fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}
