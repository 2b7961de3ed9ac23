//! Provides the `Authorization` header for one registry: a password, or a token that is fetched on demand.
//!
//! The registry's challenge is cached, so that later requests have the right header from the start. At most
//! one token request per repository is in flight.

use std::collections::HashMap;
use std::sync::Arc;

use http::HeaderValue;
use parking_lot::Mutex;
use reqwest::Url;
use tokio::time::Instant;
use trow_api_spec::UpstreamName;

use super::challenge::Challenge;
use super::credentials::Credential;
use super::error::UpstreamError;
use super::token_service::{self, CATALOG, FOR_PUSH, Token, basic, scope_of};
use super::transport::{Transport, host_port};

/// The maximum number of repositories with cached tokens.
const TOKENS_MAX: usize = 4096;
/// The path segments that can follow a repository name in a registry URL.
const AFTER_NAME: [&str; 4] = ["/manifests/", "/blobs/", "/tags/", "/referrers/"];

/// The tokens for one registry.
pub(super) struct Tokens {
    transport: Arc<Transport>,
    /// The registry's last challenge that could be satisfied.
    challenge: Mutex<Option<Challenge>>,
    /// The tokens by repository. Keys for a redirect target are prefixed with its host.
    tokens: Mutex<HashMap<String, Arc<Slot>>>,
}

/// The token for a repository, locked while it is being fetched.
type Slot = tokio::sync::Mutex<Option<Token>>;

/// The parameters of a token lookup.
struct TokenRequest<'a> {
    /// The cache key.
    key: &'a str,
    scope: Option<String>,
    challenge: &'a Challenge,
    /// A token that was rejected and must not be reused.
    rejected: Option<&'a HeaderValue>,
}

impl Tokens {
    pub(super) fn new(transport: Arc<Transport>) -> Tokens {
        Tokens { transport, challenge: Mutex::default(), tokens: Mutex::default() }
    }

    /// Returns the header for a request, based on the last challenge.
    pub(super) async fn header(
        &self,
        repository: &str,
        login: Option<&Credential>,
    ) -> Result<Option<HeaderValue>, UpstreamError> {
        match self.last_challenge() {
            // Some registries send no challenge for the catalog, but omit the private repositories.
            None if repository == CATALOG => Ok(login.and_then(basic)),
            None => Ok(None),
            Some(Challenge::Basic) => Ok(login.and_then(basic)),
            Some(challenge) => match self.token_for(repository, login, &challenge, None, None).await {
                // The catalog's own challenge may name a scope that the token service accepts.
                Err(UpstreamError::Denied(_)) if repository == CATALOG => Ok(login.and_then(basic)),
                token => token.map(Some),
            },
        }
    }

    /// Returns the header that satisfies a challenge, or `None` if there is none other than `rejected`.
    pub(super) async fn header_for_challenge(
        &self,
        repository: &str,
        login: Option<&Credential>,
        challenge: &Challenge,
        rejected: Option<&HeaderValue>,
    ) -> Result<Option<HeaderValue>, UpstreamError> {
        let header = match challenge {
            Challenge::Basic => login.and_then(basic),
            Challenge::Bearer { scope, .. } => {
                // zot requires `repository::pull` for the catalog.
                let is_for_pulls = |scope: &String| scope.split(' ').all(|one| one.ends_with(":pull"));
                let scope = scope.clone().filter(|scope| repository == CATALOG && is_for_pulls(scope));
                Some(self.token_for(repository, login, challenge, scope, rejected).await?)
            }
        };
        // Do not cache a challenge that this credential cannot satisfy. The previous one may be right for other
        // repositories.
        if header.is_some() {
            *self.challenge.lock() = Some(challenge.clone());
        }
        Ok(header.filter(|header| Some(header) != rejected))
    }

    /// Returns a token for a redirect target that responded at `url` with a challenge. No credentials are sent,
    /// because public registries issue anonymous tokens.
    pub(super) async fn for_redirected(
        &self,
        name: &UpstreamName,
        url: &Url,
        challenge: &Challenge,
        rejected: Option<&HeaderValue>,
    ) -> Result<HeaderValue, UpstreamError> {
        let repository = scope_repository(challenge).or_else(|| url_repository(url));
        let repository = repository.unwrap_or(name.repo().as_str());
        let key = format!("{} {repository}", host_port(url));
        self.get(TokenRequest { key: &key, scope: scope_of(repository), challenge, rejected }, None).await
    }

    fn last_challenge(&self) -> Option<Challenge> {
        self.challenge.lock().clone()
    }

    /// Returns the token for a repository in this registry. `scope` replaces the usual one.
    async fn token_for(
        &self,
        repository: &str,
        login: Option<&Credential>,
        challenge: &Challenge,
        scope: Option<String>,
        rejected: Option<&HeaderValue>,
    ) -> Result<HeaderValue, UpstreamError> {
        let key = repository;
        // The registry may know the repository by a longer name. But the challenge may also be an earlier one, for
        // another repository.
        let (name, action) = key.strip_suffix(FOR_PUSH).map_or((key, ""), |name| (name, FOR_PUSH));
        let repository = scope_repository(challenge).filter(|theirs| theirs.ends_with(name)).unwrap_or(name);
        let scope = scope.or_else(|| scope_of(&format!("{repository}{action}")));
        self.get(TokenRequest { key, scope, challenge, rejected }, login).await
    }

    async fn get(
        &self,
        wanted: TokenRequest<'_>,
        login: Option<&Credential>,
    ) -> Result<HeaderValue, UpstreamError> {
        let slot = self.slot(wanted.key);
        let mut token = slot.lock().await;
        let is_good = |token: &&Token| token.until > Instant::now() && Some(&token.header) != wanted.rejected;
        if let Some(token) = token.as_ref().filter(is_good) {
            return Ok(token.header.clone());
        }
        *token = None;
        let Challenge::Bearer { realm, service, .. } = wanted.challenge else {
            return Err(UpstreamError::bad(
                &self.transport.host,
                "switched from token to basic authentication",
            ));
        };
        let service = service.as_deref();
        let new = token_service::get(&self.transport, realm, service, wanted.scope.as_deref(), login).await?;
        let header = new.header.clone();
        *token = Some(new);
        Ok(header)
    }

    fn slot(&self, key: &str) -> Arc<Slot> {
        let mut tokens = self.tokens.lock();
        if !tokens.contains_key(key) && tokens.len() >= TOKENS_MAX {
            let now = Instant::now();
            tokens.retain(|_, slot| {
                slot.try_lock().map_or(true, |token| token.as_ref().is_some_and(|token| token.until > now))
            });
            if tokens.len() >= TOKENS_MAX {
                tokens.clear();
            }
        }
        tokens.entry(key.to_owned()).or_default().clone()
    }
}

/// Extracts the registry's own name for the repository from a challenge's scope, `repository:<name>:pull`.
fn scope_repository(challenge: &Challenge) -> Option<&str> {
    let Challenge::Bearer { scope: Some(scope), .. } = challenge else { return None };
    let (repository, _) = scope.strip_prefix("repository:")?.rsplit_once(':')?;
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"._-/".contains(&b);
    (!repository.is_empty() && repository.bytes().all(plain)).then_some(repository)
}

/// Extracts the repository name from a registry URL.
fn url_repository(url: &Url) -> Option<&str> {
    let (_, path) = url.path().split_once("/v2/")?;
    AFTER_NAME.iter().find_map(|after| path.rsplit_once(after)).map(|(repository, _)| repository)
}
