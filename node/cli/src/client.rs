//! The CLI's client for the admin API.
//!
//! Credentials are sent only to the server that they belong to. Redirects are not followed.

pub(crate) mod address;
pub(crate) mod credentials;
mod default_token;
pub(crate) mod docker;
pub(crate) mod logins;
pub mod registry;
pub(crate) mod server;

use std::sync::Once;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::LocalBoxFuture;
use futures::stream::{self, LocalBoxStream, StreamExt as _};
use reqwest::{Body, Method, RequestBuilder, Response, StatusCode, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use trow_api_admin::client::{Call, IntoCall};
use trow_api_admin::endpoint::{Json, JsonLines};
use trow_api_admin::types::errors::{ErrorResponse, NO_QUORUM};
use trow_api_oci::auth::CLI_CLIENT_ID;
use trow_api_policy::image_policy::Invalid;

use super::connect_error;
use super::failure::Failure;
use super::output::note;
use credentials::{Credentials, TOKEN_FILES};
use default_token::DefaultToken;
pub use server::{CONNECTION, Server};

/// The read timeout for a streamed response.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The overall timeout for a streamed response, chosen to be longer than any takes.
const STREAM_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Runs a command's async work to completion.
pub fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let mut result = None;
    run_to_completion(Box::pin(async { result = Some(work.await) }))?;
    result.expect("the future has completed")
}

/// Not generic, so that Tokio's scheduler is compiled once and not for each command.
fn run_to_completion(work: LocalBoxFuture<'_, ()>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::Failed(format!("start the runtime: {error}")))?.block_on(work);
    Ok(())
}

/// An error from an admin API request.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server is unreachable, or the connection failed.
    #[error("no response from {url}: {why}")]
    Unreachable {
        /// The server's address.
        url: String,
        /// The cause.
        why: String,
    },
    /// The request requires a quorum, and there is none.
    #[error("{0}")]
    NoQuorum(String),
    /// The server rejected the request.
    #[error("{0}")]
    Rejected(String),
    /// The server rejected a policy with these errors.
    #[error("{}", .0.iter().map(Invalid::to_string).collect::<Vec<_>>().join("\n"))]
    Invalid(Vec<Invalid>),
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Rejected(_) | ClientError::Invalid(_) => Failure::Failed(error.to_string()),
            ClientError::Unreachable { .. } | ClientError::NoQuorum(_) => {
                Failure::Unavailable(error.to_string())
            }
        }
    }
}

/// Calls the admin API of one server.
#[derive(Debug)]
pub struct Client {
    http: reqwest::Client,
    base: Url,
    credentials: Option<Credentials>,
    /// Takes precedence if the server belongs to its cluster.
    default_token: Option<DefaultToken>,
    /// Whether the server comes from the saved login.
    is_saved: bool,
}

/// The response of the token service to a login.
#[derive(Deserialize)]
struct LoginResponse {
    refresh_token: Option<String>,
    refresh_expires_in: Option<u64>,
}

impl Client {
    /// Calls an endpoint and returns its response.
    pub async fn call<T: DeserializeOwned>(
        &self,
        call: impl IntoCall<Response = Json<T>>,
    ) -> Result<T, ClientError> {
        let call = call.into_call();
        self.execute(&call, self.request(&call)).await
    }

    /// Calls an endpoint that may take long to respond. `stream` replaces the request body.
    pub async fn call_and_wait<T: DeserializeOwned>(
        &self,
        call: Call<Json<T>>,
        stream: Option<Body>,
    ) -> Result<T, ClientError> {
        let body = stream.unwrap_or_else(|| call.body.clone().into());
        self.execute(&call, self.request(&call).body(body).timeout(STREAM_MAX)).await
    }

    /// Exchanges an OIDC token, or if `allow_password` is set also a password, for a login token. Returns the token and
    /// its lifetime in seconds, or `None` if the server accepts the credentials but issues no such token.
    pub(crate) async fn request_login(
        &self,
        user: &str,
        password: &str,
        allow_password: bool,
    ) -> Result<Option<(String, u64)>, ClientError> {
        let form = [
            ("grant_type", "password"),
            ("username", user),
            ("password", password),
            ("access_type", "offline"),
        ];
        self.post_grant(&Vec::from_iter(
            form.into_iter().chain(allow_password.then_some(("client_id", CLI_CLIENT_ID))),
        ))
        .await
    }

    /// Exchanges a login code from the console for a login token, like [`Client::request_login`].
    pub(crate) async fn redeem_code(
        &self,
        code: &str,
        verifier: &str,
    ) -> Result<Option<(String, u64)>, ClientError> {
        self.post_grant(&[("grant_type", "authorization_code"), ("code", code), ("code_verifier", verifier)])
            .await
    }

    async fn post_grant(&self, form: &[(&str, &str)]) -> Result<Option<(String, u64)>, ClientError> {
        let url = format!("{}/v2/token", self.base.as_str().trim_end_matches('/'));
        let form = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let request =
            self.http.post(url).header("content-type", "application/x-www-form-urlencoded").body(form);
        let reply = self.with_timeout(request.send()).await?;
        let (status, body) = (reply.status(), self.with_timeout(reply.bytes()).await?);
        match status {
            StatusCode::OK => {
                let login: LoginResponse = serde_json::from_slice(&body).map_err(invalid_response)?;
                Ok(login.refresh_token.zip(login.refresh_expires_in))
            }
            // Here, 401 does not mean that the admin token is missing.
            StatusCode::UNAUTHORIZED => Err(self.response_error(StatusCode::FORBIDDEN, &body)),
            _ => Err(self.response_error(status, &body)),
        }
    }

    async fn execute<T: DeserializeOwned>(
        &self,
        call: &Call<Json<T>>,
        request: RequestBuilder,
    ) -> Result<T, ClientError> {
        call.decode(&self.response_body(request).await?).map_err(invalid_response)
    }

    /// Sends a request, and returns the body of a successful response.
    async fn response_body(&self, request: RequestBuilder) -> Result<Bytes, ClientError> {
        let no_server = |error| self.connection_error(&error);
        let reply = self.send(request).await.map_err(no_server)?;
        let status = reply.status();
        let body = reply.bytes().await.map_err(no_server)?;
        if !status.is_success() {
            return Err(self.response_error(status, &body));
        }
        Ok(body)
    }

    /// Posts `question` to `path` of the admin API, and passes each response line to `on_line` as it arrives.
    ///
    /// # Errors
    /// See [`ClientError`]. Fails if the server sends nothing for `READ_TIMEOUT`.
    pub async fn lines<T: DeserializeOwned>(
        &self,
        call: Call<JsonLines<T>>,
        mut on_line: impl FnMut(T),
    ) -> Result<(), ClientError> {
        let mut reply = self.begin_stream(self.request(&call)).await?;
        let mut unread = BytesMut::new();
        while let Some(piece) = self.with_timeout(reply.chunk()).await? {
            unread.extend_from_slice(&piece);
            while let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
                on_line(serde_json::from_slice(&unread.split_to(end + 1)).map_err(invalid_response)?);
            }
        }
        Ok(())
    }

    /// Calls an endpoint, and returns its response as a stream.
    ///
    /// # Errors
    /// See [`ClientError`]. The stream fails if the server sends nothing for `READ_TIMEOUT`.
    pub async fn download(
        &self,
        call: impl IntoCall,
    ) -> Result<LocalBoxStream<'_, Result<Bytes, Failure>>, Failure> {
        let reply = self.begin_stream(self.request(&call.into_call())).await?;
        let next = async |mut reply: Response| {
            Ok(self.with_timeout(reply.chunk()).await?.map(|chunk| (chunk, reply)))
        };
        Ok(stream::try_unfold(reply, next).boxed_local())
    }

    async fn begin_stream(&self, request: RequestBuilder) -> Result<Response, ClientError> {
        let reply = self.with_timeout(self.send(request.timeout(STREAM_MAX))).await?;
        match reply.status() {
            status if status.is_success() => Ok(reply),
            status => Err(self.response_error(status, &self.with_timeout(reply.bytes()).await?)),
        }
    }

    async fn with_timeout<T>(
        &self,
        step: impl Future<Output = reqwest::Result<T>>,
    ) -> Result<T, ClientError> {
        timeout(READ_TIMEOUT, step)
            .await
            .map_err(|_| self.timeout_error())?
            .map_err(|error| self.connection_error(&error))
    }

    fn timeout_error(&self) -> ClientError {
        ClientError::Unreachable {
            url: self.base.to_string(),
            why: "the server stopped responding".to_owned(),
        }
    }

    fn request<R>(&self, call: &Call<R>) -> RequestBuilder {
        let request = self.build(call.method.clone(), &call.uri, call.is_change);
        if call.body.is_empty() { request } else { request.body(call.body.clone()) }
    }

    /// Builds a request for [`Client::send`]. Before a command's first change, names a server that it did not specify.
    fn build(&self, method: Method, path: &str, is_change: bool) -> RequestBuilder {
        static NAMED: Once = Once::new();
        if is_change && self.is_saved {
            NAMED
                .call_once(|| note(&format_args!("using the saved server {}", address::display(&self.base))));
        }
        self.http.request(method, format!("{}{path}", self.base.as_str().trim_end_matches('/')))
    }

    /// Sends a request with the credentials.
    async fn send(&self, request: RequestBuilder) -> reqwest::Result<Response> {
        if let Some(token) = &self.default_token
            && let Some(unavailable) = token.choose(self).await?
        {
            return Ok(unavailable);
        }
        match self.sent_credentials() {
            Some(credentials) => credentials.authenticate(request).send().await,
            None => request.send().await,
        }
    }

    fn sent_credentials(&self) -> Option<&Credentials> {
        self.default_token.as_ref().map_or(self.credentials.as_ref(), DefaultToken::credentials)
    }

    fn connection_error(&self, error: &reqwest::Error) -> ClientError {
        ClientError::Unreachable {
            url: self.base.to_string(),
            why: connect_error::describe(&self.base, error),
        }
    }

    /// Converts an error response.
    fn response_error(&self, status: StatusCode, body: &[u8]) -> ClientError {
        let response = ErrorResponse::parse(body);
        if let Some(invalid) = response.policy_errors() {
            return ClientError::Invalid(invalid);
        }
        match (status, response.message("\n")) {
            (StatusCode::UNAUTHORIZED, why) => {
                let (server, why) = (address::display(&self.base), why.unwrap_or_else(|| status.to_string()));
                let withheld = self.default_token.as_ref().and_then(DefaultToken::withheld);
                let withheld =
                    withheld.unwrap_or_else(|| format!("none is readable in {}", TOKEN_FILES.join(" or ")));
                ClientError::Rejected(match self.sent_credentials() {
                    Some(_) if response.lacks_permission() => why,
                    Some(credentials) => credentials.rejection(&server, &why),
                    None => format!(
                        "not logged in: run `trow login {server}`, or pass the admin token with --token-file; {withheld}"
                    ),
                })
            }
            (StatusCode::SERVICE_UNAVAILABLE, message) => {
                ClientError::NoQuorum(message.unwrap_or_else(|| NO_QUORUM.to_owned()))
            }
            (StatusCode::NOT_FOUND, Some(message)) if message == "path not found" => ClientError::Rejected(
                format!("{message}: the server may run an earlier version that lacks this command"),
            ),
            (_, Some(message)) => ClientError::Rejected(message),
            // This is the ops listener, or not Trow at all.
            (StatusCode::NOT_FOUND, None) => ClientError::Rejected(format!(
                "{} is not a Trow client listener: use the server.listen address, such as http://127.0.0.1:5000",
                self.base.as_str().trim_end_matches('/')
            )),
            (status, None) => ClientError::Rejected(format!("the server returned {status}")),
        }
    }
}

fn invalid_response(error: serde_json::Error) -> ClientError {
    ClientError::Rejected(format!("invalid response from the server: {error}"))
}
