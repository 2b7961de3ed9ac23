//! The `Authorization` header for requests to one registry: a password, or a token that is asked for when needed.
//!
//! Registries say what they want in a challenge. It is remembered, so that later requests have the right header from
//! the start. Only one token is asked for a repository at a time.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use http::HeaderValue;
use reqwest::Url;
use tokio::time::Instant;
use trow_api_spec::UpstreamName;

use super::challenge::Challenge;
use super::credentials::Login;
use super::error::UpstreamError;
use super::token_service::{self, Token, basic};
use super::transport::{Transport, host_port};

/// The most repositories whose tokens are kept.
const TOKENS_MAX: usize = 4096;
/// What follows a repository's name in the URLs of a registry.
const AFTER_NAME: [&str; 4] = ["/manifests/", "/blobs/", "/tags/", "/referrers/"];

/// The tokens for one registry.
pub(super) struct Tokens {
    transport: Arc<Transport>,
    /// The registry's last challenge that could be answered.
    challenge: Mutex<Option<Challenge>>,
    /// By repository. Those of a registry that this one redirects to have its host in front.
    tokens: Mutex<HashMap<String, Arc<Slot>>>,
}

/// The token for a repository, locked while it is asked for.
type Slot = tokio::sync::Mutex<Option<Token>>;

/// What a token is for.
struct Wanted<'a> {
    /// The name by which it is kept.
    key: &'a str,
    /// The repository's name at the registry that wants the token.
    repository: &'a str,
    challenge: &'a Challenge,
    /// A token that was refused, and so must not be used again.
    refused: Option<&'a HeaderValue>,
}

impl Tokens {
    pub(super) fn new(transport: Arc<Transport>) -> Tokens {
        Tokens { transport, challenge: Mutex::default(), tokens: Mutex::default() }
    }

    /// The header for a request, going by the last challenge.
    pub(super) async fn header(
        &self,
        name: &UpstreamName,
        login: Option<&Login>,
    ) -> Result<Option<HeaderValue>, UpstreamError> {
        match self.last_challenge() {
            None => Ok(None),
            Some(Challenge::Basic) => Ok(login.and_then(basic)),
            Some(challenge) => self.token_for(name, login, &challenge, None).await.map(Some),
        }
    }

    /// The header for a request that was answered with a challenge. None if there is no other than `refused`.
    pub(super) async fn answer(
        &self,
        name: &UpstreamName,
        login: Option<&Login>,
        challenge: &Challenge,
        refused: Option<&HeaderValue>,
    ) -> Result<Option<HeaderValue>, UpstreamError> {
        let header = match challenge {
            Challenge::Basic => login.and_then(basic),
            Challenge::Bearer { .. } => Some(self.token_for(name, login, challenge, refused).await?),
        };
        // A challenge that this login cannot answer is not remembered. The one before may be right for other repositories.
        if header.is_some() {
            *self.challenge.lock().unwrap_or_else(PoisonError::into_inner) = Some(challenge.clone());
        }
        Ok(header.filter(|header| Some(header) != refused))
    }

    /// The token for another registry, which this one redirected to and which answered at `url` with a challenge.
    /// Nobody's credentials are used for it: public registries give a token to anybody.
    pub(super) async fn for_redirected(
        &self,
        name: &UpstreamName,
        url: &Url,
        challenge: &Challenge,
        refused: Option<&HeaderValue>,
    ) -> Result<HeaderValue, UpstreamError> {
        let repository = scope_repository(challenge).or_else(|| url_repository(url));
        let repository = repository.unwrap_or(name.repo().as_str());
        let key = format!("{} {repository}", host_port(url));
        self.get(Wanted { key: &key, repository, challenge, refused }, None).await
    }

    fn last_challenge(&self) -> Option<Challenge> {
        self.challenge.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The token for a repository of this registry.
    async fn token_for(
        &self,
        name: &UpstreamName,
        login: Option<&Login>,
        challenge: &Challenge,
        refused: Option<&HeaderValue>,
    ) -> Result<HeaderValue, UpstreamError> {
        let key = name.repo().as_str();
        // The registry may know the repository by a longer name. But the challenge may also be an earlier one, for
        // another repository.
        let repository = scope_repository(challenge).filter(|theirs| theirs.ends_with(key)).unwrap_or(key);
        self.get(Wanted { key, repository, challenge, refused }, login).await
    }

    async fn get(&self, wanted: Wanted<'_>, login: Option<&Login>) -> Result<HeaderValue, UpstreamError> {
        let slot = self.slot(wanted.key);
        let mut token = slot.lock().await;
        let is_good = |token: &&Token| token.until > Instant::now() && Some(&token.header) != wanted.refused;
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
        let new = token_service::get(&self.transport, realm, service, wanted.repository, login).await?;
        let header = new.header.clone();
        *token = Some(new);
        Ok(header)
    }

    fn slot(&self, key: &str) -> Arc<Slot> {
        let mut tokens = self.tokens.lock().unwrap_or_else(PoisonError::into_inner);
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

/// The repository in the scope of a challenge, `repository:<name>:pull`: its name at the registry that wrote it.
fn scope_repository(challenge: &Challenge) -> Option<&str> {
    let Challenge::Bearer { scope: Some(scope), .. } = challenge else { return None };
    let (repository, _) = scope.strip_prefix("repository:")?.rsplit_once(':')?;
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"._-/".contains(&b);
    (!repository.is_empty() && repository.bytes().all(plain)).then_some(repository)
}

/// The repository in the URL of a registry.
fn url_repository(url: &Url) -> Option<&str> {
    let (_, path) = url.path().split_once("/v2/")?;
    AFTER_NAME.iter().find_map(|after| path.rsplit_once(after)).map(|(repository, _)| repository)
}
