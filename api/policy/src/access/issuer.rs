//! Other issuers of tokens, such as GitHub or the API server of Kubernetes. The node fetches their keys.

use async_trait::async_trait;
use serde_json::{Map, Value};

/// An issuer whose tokens are believed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Issuer {
    /// What the document calls it.
    pub name: String,
    /// Its `iss`, below which it publishes its keys. None for the Kubernetes that the nodes run in.
    pub url: Option<String>,
    /// The `aud` that its tokens must have.
    pub audience: String,
    /// The CA of its server, PEM.
    pub ca: Option<String>,
    /// Its keys, a JSON Web Key Set. With these nothing is fetched.
    pub keys: Option<String>,
    /// Where the document names it.
    pub line: u64,
}

impl Issuer {
    /// Whether it is the Kubernetes that the nodes run in.
    pub fn is_kubernetes(&self) -> bool {
        self.url.is_none()
    }
}

/// A token whose signature, issuer, audience and times are right.
#[derive(Clone, Debug)]
pub struct VerifiedToken {
    /// The issuer's name in the document.
    pub issuer: String,
    /// All that it says.
    pub claims: Map<String, Value>,
    /// Its `exp`: seconds since 1970.
    pub expires_at: u64,
}

/// Why a token is not accepted, in a sentence that its holder may read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenRefusal {
    /// It is wrong: 401.
    #[error("{0}")]
    Invalid(String),
    /// Its key cannot be looked up now: 503.
    #[error("{0}")]
    Unavailable(String),
}

/// What is wrong with an issuer of a document that is about to be set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IssuerProblem {
    /// The document is refused.
    Mistake(String),
    /// It is set all the same.
    Warning(String),
}

/// Checks the tokens of issuers.
#[async_trait]
pub trait TokenVerifier: Send + Sync {
    /// Checks a JSON Web Token that one of `issuers` is to have made.
    async fn verify(&self, issuers: &[Issuer], token: &str) -> Result<VerifiedToken, TokenRefusal>;

    /// Tries an issuer's `ca`, `keys` and `url`, within a few seconds.
    async fn check(&self, issuer: &Issuer) -> Option<IssuerProblem>;
}

/// Believes nobody.
pub struct NoVerifier;

#[async_trait]
impl TokenVerifier for NoVerifier {
    async fn verify(&self, _: &[Issuer], _: &str) -> Result<VerifiedToken, TokenRefusal> {
        Err(TokenRefusal::Invalid("no OIDC provider is configured".to_owned()))
    }

    async fn check(&self, _: &Issuer) -> Option<IssuerProblem> {
        None
    }
}
