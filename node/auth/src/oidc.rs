//! Validates tokens from OIDC providers, such as GitHub or the Kubernetes API server, and caches their keys.
//!
//! Each node fetches keys independently and in the background, so a request waits for a provider only if its
//! token is signed with a key that this node has never seen.
//!
//! - **Invariant:** only URLs derived from the access policy are requested, never one taken from a token.
//! - **Invariant:** errors for a token's bearer reveal no URLs, files or underlying causes.

pub(crate) mod fetch;
mod files;
mod key_set;
mod keyring;
mod metrics;
mod source;
#[cfg(test)]
mod tests;
mod token;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
pub use fetch::KubernetesGet;
use fetch::{FetchError, Fetcher};
use files::KeyFiles;
use futures::future::join_all;
use key_set::KeySet;
use keyring::Keyring;
use parking_lot::Mutex;
use source::KeySource;
use token::{Token, TokenError, Usage};
use tokio::sync::watch;
use trow_api_oci::current_rules::CurrentRules;
use trow_api_policy::access::oidc::{
    OidcProvider, ProviderProblem, TokenRejection, TokenVerifier, VerifiedToken,
};
use trow_raft_consensus::blocking;
use trow_raft_types::clock;

const NO_KUBERNETES: &str = "this node does not use the Kubernetes API (kubernetes.statefulset is empty), so it \
    rejects this issuer's tokens: set `keys` to the output of `kubectl get --raw /openid/v1/jwks`";

/// The token verifier, with the keys of all OIDC providers. Cheap to clone.
#[derive(Clone)]
pub struct OidcVerifier(Arc<Inner>);

struct Inner {
    fetcher: Fetcher,
    files: KeyFiles,
    /// The keyrings by key source. Providers that differ only in name and audience share one.
    keyrings: Mutex<HashMap<KeySource, Arc<Keyring>>>,
    /// The keyrings of the current access policy, by provider name.
    named: Mutex<Vec<(String, Arc<Keyring>)>>,
}

impl OidcVerifier {
    /// Creates a verifier that caches keys under `data_dir`. `kubernetes` is `None` outside Kubernetes.
    pub fn new(data_dir: &Path, kubernetes: Option<KubernetesGet>) -> OidcVerifier {
        let (fetcher, files) = (Fetcher { kubernetes }, KeyFiles::in_data_dir(data_dir));
        OidcVerifier(Arc::new(Inner { fetcher, files, keyrings: Mutex::default(), named: Mutex::default() }))
    }

    /// Refreshes the keys of the configured providers. `applied` signals metadata changes.
    ///
    /// Each new revision of the access policy triggers an immediate refresh of all keys. This lets an administrator
    /// drop a key that its provider has revoked, without waiting for the hourly refresh.
    pub async fn run(self, rules: CurrentRules, mut applied: watch::Receiver<u64>) {
        loop {
            // An unreadable metadata store terminates the process elsewhere.
            let Ok(current) = rules.get() else { return };
            let keyrings = self.set_providers(&Vec::from_iter(current.all_providers().cloned()));
            let (files, sources) =
                (self.0.files.clone(), Vec::from_iter(self.0.keyrings.lock().keys().cloned()));
            blocking(move || files.remove_old(&sources)).await;
            let keep = async {
                join_all(keyrings.iter().map(Keyring::refresh_periodically)).await;
                std::future::pending().await
            };
            let next_revision = async {
                while rules.get().is_ok_and(|now| now.revision() == current.revision()) {
                    applied.changed().await?;
                }
                Ok::<(), watch::error::RecvError>(())
            };
            let changed = tokio::select! { never = keep => never, changed = next_revision => changed };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Returns the name of each provider whose keys could not be fetched at the last attempt, with the cause.
    pub fn failing_providers(&self) -> Vec<(String, String)> {
        let failure =
            |(name, keyring): &(String, Arc<Keyring>)| Some((name.clone(), keyring.state().last_failure?.0));
        self.0.named.lock().iter().filter_map(failure).collect()
    }

    /// Returns the keyrings of `issuers`, and drops those of all other providers.
    fn set_providers(&self, issuers: &[OidcProvider]) -> Vec<Arc<Keyring>> {
        let mut named = Vec::new();
        for issuer in issuers.iter().filter(|issuer| issuer.keys.is_none()) {
            match self.keyring(issuer) {
                Some(keyring) => named.push((issuer.name.clone(), keyring)),
                None => tracing::warn!(issuer = issuer.name, "{NO_KUBERNETES}"),
            }
        }
        let mut keyrings = self.0.keyrings.lock();
        keyrings.retain(|_, keyring| named.iter().any(|(_, named)| Arc::ptr_eq(named, keyring)));
        *self.0.named.lock() = named;
        keyrings.values().cloned().collect()
    }

    /// Returns the provider's keyring, or `None` for the Kubernetes provider outside Kubernetes.
    fn keyring(&self, issuer: &OidcProvider) -> Option<Arc<Keyring>> {
        if issuer.is_kubernetes() && self.0.fetcher.kubernetes.is_none() {
            return None;
        }
        let new =
            |source: &KeySource| Keyring::new(source.clone(), self.0.fetcher.clone(), self.0.files.clone());
        Some(self.0.keyrings.lock().entry(KeySource::of(issuer)).or_insert_with_key(new).clone())
    }

    async fn check_signature(&self, issuer: &OidcProvider, token: &Token<'_>) -> Result<(), TokenError> {
        match &issuer.keys {
            // With `kubernetes: true` there is no `iss` to compare. The keys alone identify the cluster.
            Some(keys) => KeySet::parse(keys).map_err(|_| TokenError::UnknownKey)?.verify(token),
            None => self.keyring(issuer).ok_or(TokenError::UnknownIssuer)?.verify(token).await,
        }
    }

    /// Verifies an ID token that the login provider's token endpoint returned.
    pub(crate) async fn verify_id_token(
        &self,
        provider: &OidcProvider,
        text: &str,
    ) -> Result<VerifiedToken, TokenRejection> {
        Ok(self.verify_token(std::slice::from_ref(provider), Token::parse(text, Usage::IdToken)?).await?)
    }

    async fn verify_now(&self, issuers: &[OidcProvider], text: &str) -> Result<VerifiedToken, TokenError> {
        self.verify_token(issuers, Token::parse(text, Usage::Password)?).await
    }

    async fn verify_token(
        &self,
        issuers: &[OidcProvider],
        token: Token<'_>,
    ) -> Result<VerifiedToken, TokenError> {
        let candidates = token.candidates(issuers)?;
        // Check this before the signature, so that an expired token with an old key triggers no fetch.
        let expires_at = token.check_times(clock::now_seconds())?;
        let mut flaw = TokenError::UnknownIssuer;
        for issuer in candidates {
            match self.check_signature(issuer, &token).await {
                Ok(()) => {
                    return Ok(VerifiedToken {
                        provider: issuer.name.clone(),
                        claims: token.claims,
                        expires_at,
                    });
                }
                Err(other) if flaw != TokenError::KeyUnavailable => flaw = other,
                Err(_) => {}
            }
        }
        Err(flaw)
    }
}

impl From<TokenError> for TokenRejection {
    fn from(flaw: TokenError) -> TokenRejection {
        match flaw {
            TokenError::KeyUnavailable => TokenRejection::Unavailable(flaw.to_string()),
            _ => TokenRejection::Invalid(flaw.to_string()),
        }
    }
}

#[async_trait]
impl TokenVerifier for OidcVerifier {
    async fn verify(&self, issuers: &[OidcProvider], token: &str) -> Result<VerifiedToken, TokenRejection> {
        Ok(self.verify_now(issuers, token).await?)
    }

    async fn check(&self, issuer: &OidcProvider) -> Option<ProviderProblem> {
        if let Some(Err(why)) = issuer.ca.as_deref().map(source::certificates) {
            return Some(ProviderProblem::Error(why));
        }
        match self.check_keys(issuer).await {
            None if issuer.login.is_some() => {
                crate::sso::check_endpoints(issuer).await.err().map(ProviderProblem::Warning)
            }
            problem => problem,
        }
    }
}

impl OidcVerifier {
    async fn check_keys(&self, issuer: &OidcProvider) -> Option<ProviderProblem> {
        if let Some(keys) = &issuer.keys {
            let why = KeySet::parse(keys).err()?;
            return Some(ProviderProblem::Error(format!(
                "keys {why}: paste the content of the provider's jwks_uri"
            )));
        }
        if issuer.is_kubernetes() && self.0.fetcher.kubernetes.is_none() {
            return Some(ProviderProblem::Warning(NO_KUBERNETES.to_owned()));
        }
        let source = KeySource::of(issuer);
        let error = self.0.fetcher.fetch(&source).await.err()?;
        let keyring = self.0.keyrings.lock().get(&source).cloned();
        let age = match keyring {
            Some(keyring) => keyring.last_good().await.map(|keys| keys.age(clock::now_seconds())),
            None => None,
        };
        // A provider that has worked before is only a warning. Otherwise its outage would block revoking permissions.
        Some(match (age, &error) {
            (None, FetchError::Invalid(_)) => ProviderProblem::Error(error.to_string()),
            _ => ProviderProblem::Warning(format!("{error}; {}", keyring::outage_impact(age))),
        })
    }
}
