//! The CLI's client for the admin API.
//!
//! The token is sent only to the server that the user specified. Redirects are not followed.

pub mod registry;

use std::path::PathBuf;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use clap::Args;
use futures::future::LocalBoxFuture;
use futures::stream::{self, LocalBoxStream, StreamExt as _};
use reqwest::{Body, RequestBuilder, Response, StatusCode, Url};
use rustls::pki_types::ServerName;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use trow_api_admin::client::{Call, IntoCall};
use trow_api_admin::endpoint::{Json, JsonLines};
use trow_api_admin::types::errors::{ErrorResponse, NO_QUORUM};
use trow_api_policy::image_policy::Invalid;
use trow_tls::{server_certificate, trusted_certificates};

use super::connect_error;
use super::failure::Failure;

/// The default locations of the admin token, for `trow serve`, `trow dev` and the Debian package.
const TOKEN_FILES: [&str; 3] =
    ["./data/cluster/admin.token", "./trow-dev/cluster/admin.token", "/var/lib/trow/cluster/admin.token"];

/// The read timeout for a streamed response.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The overall timeout for a streamed response, chosen to be longer than any takes.
const STREAM_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// The flags that say which server to call, and with which token.
#[derive(Clone, Debug, Args)]
pub struct Server {
    /// URL of any node in the cluster
    #[arg(long, value_name = "URL", env = "TROW_SERVER", default_value = "http://127.0.0.1:5000")]
    server: String,
    /// File containing the admin token, NAME:SECRET of a user or robot account, or an OIDC token [default: admin.token
    /// in ./data/cluster, ./trow-dev/cluster or /var/lib/trow/cluster]
    #[arg(long, value_name = "FILE", env = "TROW_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// PEM file with the CA or server certificate to trust [default: the system's CAs]
    #[arg(long, value_name = "FILE", env = "TROW_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// Name to verify in the server's certificate [default: the host in --server]
    #[arg(long, value_name = "NAME", env = "TROW_TLS_SERVER_NAME", value_parser = server_name)]
    tls_server_name: Option<ServerName<'static>>,
}

fn server_name(text: &str) -> Result<ServerName<'static>, &'static str> {
    ServerName::try_from(text.to_owned()).map_err(|_| "expected a host name or an address, without a port")
}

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
    token: Option<Token>,
}

/// The credentials from a token file, and its path.
#[derive(Debug)]
struct Token {
    text: String,
    file: PathBuf,
}

impl Token {
    fn name_and_secret(&self) -> Option<(&str, &str)> {
        self.text.split_once(':')
    }

    fn authenticate(&self, request: RequestBuilder) -> RequestBuilder {
        match self.name_and_secret() {
            Some((name, secret)) => request.basic_auth(name, Some(secret)),
            None => request.bearer_auth(&self.text),
        }
    }
}

impl Server {
    /// Creates a client for the server.
    ///
    /// # Errors
    /// Fails if the address, the token file or the CA file is unusable.
    pub fn client(&self) -> Result<Client, Failure> {
        let usage = |why: String| Failure::Usage(why);
        let base = Url::parse(&self.server).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let base = base.ok_or_else(|| {
            usage(format!(
                "--server: expected an address such as http://127.0.0.1:5000, not {:?}",
                self.server
            ))
        })?;
        let mut builder = reqwest::Client::builder()
            .connect_timeout(Duration::from_secs(5))
            .timeout(Duration::from_secs(30))
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy();
        if self.ca_file.is_some() || self.tls_server_name.is_some() || base.scheme() == "https" {
            let unusable = |why: &dyn std::fmt::Display| usage(format!("--ca-file: {why}"));
            let named = self.ca_file.as_deref().map(trusted_certificates::read).transpose();
            let named = named.map_err(|why| unusable(&why))?.unwrap_or_default();
            let tls = match self.tls_server_name.clone() {
                Some(name) => server_certificate::with_server_name(name, named),
                None if named.is_empty() => server_certificate::with_extra_roots(named),
                None => server_certificate::with_only_roots(named),
            };
            let mut tls = tls.map_err(|why| unusable(&why))?;
            tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            builder = builder.tls_backend_preconfigured(tls);
        } else {
            // The system may have no CA certificates.
            builder = builder.tls_certs_only([]);
        }
        let http =
            builder.build().map_err(|error| Failure::Failed(format!("create the HTTP client: {error}")))?;
        Ok(Client { http, base, token: self.token()? })
    }

    /// Reads the token file. A missing default token is not an error, because an unreachable server is the more
    /// useful failure to report.
    fn token(&self) -> Result<Option<Token>, Failure> {
        let read = |file: PathBuf| {
            let text = std::fs::read_to_string(&file)
                .map(|text| text.trim_start_matches('\u{feff}').trim().to_owned());
            text.map(|text| Token { text, file })
        };
        match &self.token_file {
            Some(file) => {
                let error = |error| Failure::Usage(format!("--token-file {}: {error}", file.display()));
                read(file.clone()).map(Some).map_err(error)
            }
            None => Ok(TOKEN_FILES.iter().find_map(|file| read(file.into()).ok())),
        }
    }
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

    /// Posts a form to `/v2/token`, without the credentials of the token file.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn request_token<T: DeserializeOwned>(&self, form: &[(&str, &str)]) -> Result<T, ClientError> {
        let url = format!("{}/v2/token", self.base.as_str().trim_end_matches('/'));
        let form = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let request =
            self.http.post(url).header("content-type", "application/x-www-form-urlencoded").body(form);
        let reply = self.with_timeout(request.send()).await?;
        let (status, body) = (reply.status(), self.with_timeout(reply.bytes()).await?);
        match status {
            StatusCode::OK => serde_json::from_slice(&body).map_err(invalid_response),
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
        let reply = request.send().await.map_err(no_server)?;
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
        let reply = self.with_timeout(request.timeout(STREAM_MAX).send()).await?;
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
        let url = format!("{}{}", self.base.as_str().trim_end_matches('/'), call.uri);
        let mut request = self.http.request(call.method.clone(), &url);
        if !call.body.is_empty() {
            request = request.body(call.body.clone());
        }
        match &self.token {
            Some(token) => token.authenticate(request),
            None => request,
        }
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
            (StatusCode::UNAUTHORIZED, why) => ClientError::Rejected(match &self.token {
                // These are not in the format of a generated admin token.
                Some(token) if token.text.contains([':', '.']) || token.text.starts_with("trow_") => format!(
                    "the server rejected the credentials in {}: {}",
                    token.file.display(),
                    why.unwrap_or_else(|| status.to_string())
                ),
                Some(token) => format!(
                    "the server rejected the admin token in {}: pass the admin.token from its cluster directory \
                     with --token-file",
                    token.file.display()
                ),
                None => format!(
                    "the server requires the admin token, and none is readable in {}: pass the admin.token from its \
                     cluster directory with --token-file",
                    TOKEN_FILES.join(" or ")
                ),
            }),
            (StatusCode::SERVICE_UNAVAILABLE, message) => {
                ClientError::NoQuorum(message.unwrap_or_else(|| NO_QUORUM.to_owned()))
            }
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
