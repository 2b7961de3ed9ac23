//! An event sink's configuration and HTTP client.
//!
//! **Invariant:** the secret, the token, and the path and query of the URL, never appear in a log line or an error.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use hmac::{Hmac, KeyInit as _, Mac as _};
use http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, StatusCode};
use reqwest::{Client, Url};
use rustls::pki_types::CertificateDer;
use sha2::Sha256;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use tokio::sync::Mutex;
use trow_api_admin::audit::filter::RepoFilter;
use trow_api_admin::text::with_causes;
use trow_raft_consensus::blocking;
use trow_tls::outbound::{self, ClientError, Proxy, Roots};
use trow_tls::{trusted_certificates, watch};

use super::filter::ImageFilter;

/// The timeout for a sink's response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// An `[events.NAME]` configuration section.
#[derive(Clone, Debug, PartialEq)]
pub struct EventSinkSettings {
    /// The sink's `NAME`, which is also the key of its committed position.
    pub name: String,
    /// The URL to which events are posted.
    pub url: SecretUrl,
    /// The fully qualified event types to send. Never empty.
    pub types: Vec<String>,
    /// The repositories whose events are sent.
    pub repos: Vec<RepoFilter>,
    /// Further conditions on the events of images.
    pub images: ImageFilter,
    /// The file with the bearer token.
    pub token_file: Option<PathBuf>,
    /// The value of the `WebHook-Request-Origin` header.
    pub origin: Option<HeaderValue>,
    /// The file with the secret for signing events.
    pub secret_file: Option<PathBuf>,
    /// Whether the secret itself is sent too.
    pub send_secret: bool,
    /// The CA certificates to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// The forward proxy through which events are sent.
    pub proxy: Option<SecretUrl>,
}

/// A URL whose `Debug` output shows only its scheme, host and port.
#[derive(Clone, PartialEq)]
pub struct SecretUrl(Url);

impl SecretUrl {
    /// Returns the URL, which must not be logged.
    pub fn expose(&self) -> &Url {
        &self.0
    }
}

impl From<Url> for SecretUrl {
    fn from(url: Url) -> Self {
        SecretUrl(url)
    }
}

impl FromStr for SecretUrl {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https")).map(SecretUrl).ok_or(())
    }
}

impl fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.origin().ascii_serialization())
    }
}

/// Reads a secret, trimming trailing whitespace.
///
/// # Errors
/// Returns a message that explains why the file is unusable.
pub fn read_secret(path: &Path) -> Result<HeaderValue, String> {
    let shown = path.display();
    let text = watch::read(path).map_err(|why| format!("{shown} {}", why.trim_start_matches("it ")))?;
    let secret = HeaderValue::from_bytes(text.trim_ascii_end()).ok().filter(|secret| !secret.is_empty());
    let mut secret =
        secret.ok_or_else(|| format!("{shown} must contain the secret as a single line of text"))?;
    secret.set_sensitive(true);
    Ok(secret)
}

/// Reads a bearer token, and returns the value of the `Authorization` header.
///
/// # Errors
/// Returns a message that explains why the file is unusable.
pub fn read_token(path: &Path) -> Result<HeaderValue, String> {
    let secret = read_secret(path)?;
    let token = secret.as_bytes();
    let token = token.strip_prefix("\u{feff}".as_bytes()).unwrap_or(token).trim_ascii();
    let header = HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok();
    let header = header.filter(|_| !token.is_empty() && token.iter().all(u8::is_ascii_graphic));
    let mut header =
        header.ok_or_else(|| format!("{} must contain only the token, without `Bearer`", path.display()))?;
    header.set_sensitive(true);
    Ok(header)
}

/// What a failed delivery attempt says about the sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The sink cannot accept any event now.
    Outage,
    /// The sink may accept other events. Flux returns 500 if its filter fails for one event.
    Rejected,
    /// The sink has been retired, and must not be sent further events.
    Gone,
}

/// A failed delivery attempt.
#[derive(Debug)]
pub(super) struct DeliveryError {
    pub why: String,
    pub retry_after: Option<Duration>,
    pub kind: Failure,
}

impl From<String> for DeliveryError {
    fn from(why: String) -> DeliveryError {
        DeliveryError { why, retry_after: None, kind: Failure::Outage }
    }
}

pub(super) struct EventSink {
    pub settings: EventSinkSettings,
    kept: Mutex<LoadedFiles>,
    /// The cause, if the last attempt could not be sent or got no response.
    pub unreachable: parking_lot::Mutex<Option<String>>,
}

/// The last valid contents of the files, which remain in effect while the files are unusable.
#[derive(Default)]
struct LoadedFiles {
    secret: Option<HeaderValue>,
    token: Option<HeaderValue>,
    cas: Option<Vec<CertificateDer<'static>>>,
    client: Option<Client>,
    problem: Option<String>,
}

/// The results of reading the files that are configured.
struct FileContents {
    secret: Option<Result<HeaderValue, String>>,
    token: Option<Result<HeaderValue, String>>,
    cas: Option<Result<Vec<CertificateDer<'static>>, String>>,
}

fn read_files(settings: &EventSinkSettings) -> FileContents {
    FileContents {
        secret: settings.secret_file.as_deref().map(read_secret),
        token: settings.token_file.as_deref().map(read_token),
        cas: settings.ca_file.as_deref().map(trusted_certificates::read),
    }
}

impl EventSink {
    pub(super) fn new(settings: EventSinkSettings) -> EventSink {
        let mut kept = LoadedFiles::default();
        kept.update(&settings.name, read_files(&settings));
        EventSink { settings, kept: Mutex::new(kept), unreachable: Default::default() }
    }

    pub(super) fn name(&self) -> &str {
        &self.settings.name
    }

    /// Posts one event. The files are reread each time, so that a new secret takes effect immediately.
    pub(super) async fn post(&self, event: &str) -> Result<(), DeliveryError> {
        let (settings, mut kept) = (self.settings.clone(), self.kept.lock().await);
        kept.update(self.name(), blocking(move || read_files(&settings)).await);
        let client =
            kept.client(&self.settings).inspect_err(|why| *self.unreachable.lock() = Some(why.clone()))?;
        let mut request = client.post(self.settings.url.0.clone()).body(event.to_owned());
        request = request.header(CONTENT_TYPE, "application/cloudevents+json; charset=utf-8");
        if let Some(secret) = &kept.secret {
            request = request.header("X-Signature", signature(secret.as_bytes(), event));
            if self.settings.send_secret {
                request = request.header("X-Webhook-Secret", secret);
            }
        }
        if let Some(token) = &kept.token {
            request = request.header(AUTHORIZATION, token);
        }
        if let Some(origin) = &self.settings.origin {
            request = request.header("WebHook-Request-Origin", origin);
        }
        // The response body is not read, because it may echo the URL.
        let reply = request.send().await.map_err(|error| with_causes(&error.without_url()));
        *self.unreachable.lock() = reply.as_ref().err().cloned();
        let reply = reply?;
        if reply.status().is_success() {
            return Ok(());
        }
        let retry_after =
            reply.headers().get(RETRY_AFTER).and_then(|value| parse_retry_after(value.to_str().ok()?));
        let kind = match reply.status() {
            StatusCode::GONE => Failure::Gone,
            status
                if matches!(status.as_u16(), 0..=399 | 401 | 407 | 408 | 429 | 502..=504)
                    || retry_after.is_some() =>
            {
                Failure::Outage
            }
            _ => Failure::Rejected,
        };
        Err(DeliveryError { why: format!("the endpoint returned {}", reply.status()), retry_after, kind })
    }
}

impl LoadedFiles {
    fn update(&mut self, receiver: &str, FileContents { secret, token, cas }: FileContents) {
        let mut problem = None;
        if let Some(Ok(secret)) = secret.map(|read| read.map_err(|why| problem = Some(why))) {
            self.secret = Some(secret);
        }
        if let Some(Ok(token)) = token.map(|read| read.map_err(|why| problem = Some(why))) {
            self.token = Some(token);
        }
        if let Some(Ok(cas)) = cas.map(|read| read.map_err(|why| problem = Some(why)))
            && self.cas.as_ref() != Some(&cas)
        {
            (self.cas, self.client) = (Some(cas), None);
        }
        if let Some(cause) = problem.as_ref().filter(|_| problem != self.problem) {
            tracing::warn!(receiver, cause, "failed to reload event sink file, keeping its previous content");
        }
        self.problem = problem;
    }

    /// Returns the HTTP client. Fails if a configured file was never usable, so that no event is sent unsigned
    /// or to an untrusted server.
    fn client(&mut self, settings: &EventSinkSettings) -> Result<Client, String> {
        if settings.secret_file.is_some() != self.secret.is_some()
            || settings.token_file.is_some() != self.token.is_some()
            || settings.ca_file.is_some() != self.cas.is_some()
        {
            return Err(self.problem.clone().unwrap_or_default());
        }
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        // Disable redirects and the default proxies, so that the secret is sent only where it was configured to go.
        let proxy = settings.proxy.as_ref().map_or(Proxy::None, |proxy| Proxy::Always(proxy.0.clone()));
        let roots = self.cas.clone().map_or(Roots::SystemAnd(Vec::new()), Roots::Only);
        let builder = match outbound::builder(roots, proxy, reqwest::redirect::Policy::none()) {
            Ok(builder) => builder.timeout(REQUEST_TIMEOUT),
            // The URL may contain a password.
            Err(ClientError::Http(_)) => return Err("the proxy's URL is invalid".to_owned()),
            Err(error) if self.cas.is_some() => return Err(format!("ca_file: {error}")),
            Err(error) => return Err(error.to_string()),
        };
        Ok(self.client.insert(builder.build().map_err(|error| with_causes(&error))?).clone())
    }
}

fn signature(secret: &[u8], body: &str) -> String {
    let mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes keys of any length");
    format!("sha256={}", hex::encode(mac.chain_update(body).finalize().into_bytes()))
}

/// Parses a `Retry-After` value, which is either a number of seconds or a date.
pub(super) fn parse_retry_after(text: &str) -> Option<Duration> {
    let date = || {
        SystemTime::from(OffsetDateTime::parse(text, &Rfc2822).ok()?).duration_since(SystemTime::now()).ok()
    };
    text.parse().ok().map(Duration::from_secs).or_else(date)
}
