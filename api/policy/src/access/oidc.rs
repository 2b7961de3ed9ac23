//! OIDC providers, such as GitHub or the Kubernetes API server. The node fetches their signing keys.

use async_trait::async_trait;
use serde_json::{Map, Value};

/// A trusted OIDC provider.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OidcProvider {
    /// The provider's name in the access policy.
    pub name: String,
    /// The `iss` claim, which is also the base URL for key discovery. `None` for the Kubernetes cluster that the
    /// nodes run in.
    pub url: Option<String>,
    /// The required `aud` claim.
    pub audience: String,
    /// The CA certificate of the provider's server, in PEM format.
    pub ca: Option<String>,
    /// A static JSON Web Key Set. If it is set, no keys are fetched.
    pub keys: Option<String>,
    /// How people log in with this provider. At most one provider has it, and its tokens are not passwords.
    pub login: Option<LoginSettings>,
    /// The line of the access policy that defines the provider.
    pub line: u64,
}

/// The `login` field of an OIDC provider.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LoginSettings {
    /// The console's external URL, which ends with a slash.
    pub console: String,
    /// The scopes of the authorization request.
    pub scopes: Vec<String>,
    /// The claim that contains the username.
    pub username: String,
    /// Whether the userinfo endpoint adds claims to those of the ID token.
    pub userinfo: bool,
    /// Further parameters of the authorization request.
    pub params: Vec<(String, String)>,
}

impl LoginSettings {
    /// Returns the redirect URI, which must be registered at the provider.
    pub fn redirect_uri(&self) -> String {
        format!("{}callback", self.console)
    }
}

impl OidcProvider {
    /// Returns whether this is the Kubernetes cluster that the nodes run in.
    pub fn is_kubernetes(&self) -> bool {
        self.url.is_none()
    }
}

/// A token whose signature, issuer, audience and validity period have been verified.
#[derive(Clone, Debug)]
pub struct VerifiedToken {
    /// The provider's name in the access policy.
    pub provider: String,
    /// All claims of the token.
    pub claims: Map<String, Value>,
    /// The `exp` claim, in seconds since the Unix epoch.
    pub expires_at: u64,
}

/// Returns the claims that rules can match, with one entry for each value. The names of nested claims are joined
/// with dots. `email` counts only if the provider has verified it.
pub fn flatten_claims(claims: &Map<String, Value>) -> Vec<(String, String)> {
    let mut flat = Vec::new();
    let is_verified = matches!(claims.get("email_verified"), Some(it) if *it == true || *it == "true");
    for (name, value) in claims.iter().filter(|(name, _)| *name != "email" || is_verified) {
        flatten(name, value, &mut flat);
    }
    flat
}

fn flatten(name: &str, value: &Value, into: &mut Vec<(String, String)>) {
    match value {
        Value::Null => {}
        Value::String(text) => into.push((name.to_owned(), text.clone())),
        Value::Bool(_) | Value::Number(_) => into.push((name.to_owned(), value.to_string())),
        Value::Array(items) => items.iter().for_each(|item| flatten(name, item, into)),
        Value::Object(fields) => {
            fields.iter().for_each(|(key, item)| flatten(&format!("{name}.{key}"), item, into))
        }
    }
}

/// The reason for rejecting a token. The message is safe to return to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenRejection {
    /// The token is invalid (401).
    #[error("{0}")]
    Invalid(String),
    /// The signing key is temporarily unavailable (503).
    #[error("{0}")]
    Unavailable(String),
}

/// A problem with an OIDC provider in a policy that is about to be set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProviderProblem {
    /// The policy is rejected.
    Error(String),
    /// The policy is accepted with a warning.
    Warning(String),
}

/// Verifies OIDC tokens.
#[async_trait]
pub trait TokenVerifier: Send + Sync {
    /// Verifies that a JSON Web Token is valid and was issued by one of `issuers`.
    async fn verify(&self, issuers: &[OidcProvider], token: &str) -> Result<VerifiedToken, TokenRejection>;

    /// Tests a provider's `ca`, `keys` and `url`. Returns within a few seconds.
    async fn check(&self, issuer: &OidcProvider) -> Option<ProviderProblem>;
}

/// A verifier that rejects every token.
pub struct NoVerifier;

#[async_trait]
impl TokenVerifier for NoVerifier {
    async fn verify(&self, _: &[OidcProvider], _: &str) -> Result<VerifiedToken, TokenRejection> {
        Err(TokenRejection::Invalid("no OIDC provider is configured".to_owned()))
    }

    async fn check(&self, _: &OidcProvider) -> Option<ProviderProblem> {
        None
    }
}
