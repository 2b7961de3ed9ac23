//! The CLI's client for the distribution API (`/v2`).
//!
//! A response that no quorum confirmed is an error. Transient failures, such as a leader election, are
//! [`Failure::Unavailable`] and are retried.

mod probe;
mod pull;
mod push;

use std::path::PathBuf;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use clap::Args;
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use tokio::time::sleep;
use trow_api_admin::types::errors::ErrorResponse;
use trow_raft_types::limits::MANIFEST_MAX;

pub use probe::{Probe, WriteAccess};
pub use pull::Fetched;
pub use push::ManifestOptions;

use super::credentials::{Credentials, Source};
use super::{Client, STREAM_MAX, Server};
use crate::failure::Failure;

/// The delays between attempts, in seconds.
pub const RETRY_DELAYS: [u64; 3] = [1, 2, 4];

/// The flags that say which registry to call, and as whom.
#[derive(Debug, Args)]
pub struct Login {
    #[command(flatten)]
    server: Server,
    /// Authenticate as this user instead of with a token file or the saved login
    #[arg(long, value_name = "NAME", requires = "password_file")]
    user: Option<String>,
    /// File containing the user's password
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
}

/// Calls `/v2` of one server.
pub struct Registry {
    client: Client,
    /// Whether the registry is asked not to count requests as pulls for retention.
    pub ignores_pulls: bool,
}

impl Login {
    /// Creates a login that uses the admin token.
    pub fn as_admin(server: Server) -> Login {
        Login { server, user: None, password_file: None }
    }

    /// Creates a client and checks that the registry responds.
    ///
    /// # Errors
    /// Fails if a flag is invalid or the registry is unreachable.
    pub async fn connect(&self) -> Result<Registry, Failure> {
        let client = match self.user.as_ref().zip(self.password_file.as_ref()) {
            Some((user, file)) => {
                let unreadable =
                    |error| Failure::Usage(format!("--password-file {}: {error}", file.display()));
                let text = std::fs::read_to_string(file).map_err(unreadable)?;
                let secret = text.trim_start_matches('\u{feff}').trim().to_owned();
                let source = Source::File(file.clone());
                self.server.client_with(Some(Credentials { user: Some(user.clone()), secret, source }))?
            }
            None => self.server.client()?,
        };
        let registry = Registry { client, ignores_pulls: false };
        // 401 is not an error here, since a registry that allows anonymous pulls also returns it.
        match registry.with_timeout(registry.client.send(registry.request(Method::GET, ""))).await?.status() {
            StatusCode::NOT_FOUND => Err(registry.client.response_error(StatusCode::NOT_FOUND, b"").into()),
            _ => Ok(registry),
        }
    }
}

/// Runs `attempt`, and retries it a few times while the server or its quorum is unavailable.
///
/// This does not use `backon`, whose closures cannot borrow mutable state such as a partly downloaded file.
pub async fn with_retries<T>(mut attempt: impl AsyncFnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    for seconds in RETRY_DELAYS {
        match attempt().await {
            Err(Failure::Unavailable(_)) => sleep(Duration::from_secs(seconds)).await,
            done => return done,
        }
    }
    attempt().await
}

impl Registry {
    /// Creates a client whose requests do not count as pulls, without checking that the registry responds.
    pub(crate) fn without_counting(client: Client) -> Registry {
        Registry { client, ignores_pulls: true }
    }

    /// Returns the client for the admin API of the same server.
    pub(crate) fn admin(&self) -> &Client {
        &self.client
    }

    /// Builds a request for `path` under `/v2/`.
    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let is_change = ![Method::GET, Method::HEAD].contains(&method);
        let request = self.client.build(method, &format!("/v2/{path}"), is_change).timeout(STREAM_MAX);
        if self.ignores_pulls {
            request.header(trow_api_oci::http::headers::IGNORE_PULL, "1")
        } else {
            request
        }
    }

    async fn with_timeout<T>(&self, step: impl Future<Output = reqwest::Result<T>>) -> Result<T, Failure> {
        Ok(self.client.with_timeout(step).await?)
    }

    /// Sends a request that must succeed.
    async fn send(&self, request: RequestBuilder) -> Result<Response, Failure> {
        self.check_status(self.with_timeout(self.client.send(request)).await?).await
    }

    /// Sends a request, and returns `None` for 404.
    async fn find(&self, request: RequestBuilder) -> Result<Option<Response>, Failure> {
        match self.with_timeout(self.client.send(request)).await? {
            reply if reply.status() == StatusCode::NOT_FOUND => Ok(None),
            reply => self.check_status(reply).await.map(Some),
        }
    }

    async fn check_status(&self, mut reply: Response) -> Result<Response, Failure> {
        if header(&reply, "warning").is_some_and(|warning| warning.contains("no quorum")) {
            let why = "the cluster has no quorum, so its tags may be out of date: see `trow cluster status`";
            return Err(Failure::Unavailable(why.to_owned()));
        }
        let status = reply.status();
        if status.is_success() {
            return Ok(reply);
        }
        let response = ErrorResponse::parse(&self.body(&mut reply).await.unwrap_or_default());
        let why = response.message("\n").map(|why| format!(": {why}")).unwrap_or_default();
        let what = format!("the server returned {status} for {}{why}", reply.url().path());
        Err(match status.as_u16() {
            401 => {
                let sent =
                    self.client.sent_credentials().map(|sent| format!(" (the request used {})", sent.source));
                Failure::Denied(format!(
                    "{what}{}; run `trow login`, pass this cluster's admin.token with --token-file, or use --user and \
                     --password-file",
                    sent.unwrap_or_default()
                ))
            }
            // A HEAD response has no body.
            403 if why.is_empty() => Failure::Denied(format!("{what}: permission denied; see `trow whoami`")),
            403 => Failure::Denied(what),
            502..=504 => Failure::Unavailable(what),
            _ => Failure::Failed(what),
        })
    }

    /// Returns the next chunk of a response body, or `None` at its end.
    ///
    /// # Errors
    /// Fails if the connection breaks or times out.
    pub async fn next_chunk(&self, reply: &mut Response) -> Result<Option<Bytes>, Failure> {
        self.with_timeout(reply.chunk()).await
    }

    /// Reads a whole manifest, page or error. A page may be slightly larger than the largest manifest.
    async fn body(&self, reply: &mut Response) -> Result<Bytes, Failure> {
        let mut body = BytesMut::new();
        while let Some(piece) = self.next_chunk(reply).await? {
            body.extend_from_slice(&piece);
            if body.len() > 2 * MANIFEST_MAX {
                return Err(invalid_response(reply, "the response is too large"));
            }
        }
        Ok(body.freeze())
    }
}

fn header<'a>(reply: &'a Response, name: &str) -> Option<&'a str> {
    reply.headers().get(name)?.to_str().ok()
}

/// Returns the part after `/v2/` of a URL from the server. Its host is never used.
fn below_v2(address: &str) -> Option<&str> {
    Some(address.split_once("/v2/")?.1)
}

fn invalid_response(reply: &Response, why: impl std::fmt::Display) -> Failure {
    Failure::Failed(format!("invalid response from the server for {}: {why}", reply.url().path()))
}
