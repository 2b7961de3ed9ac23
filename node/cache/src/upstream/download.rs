//! Downloads a file from a host that is not a registry, with that host's upstream settings and the proxies.

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use reqwest::Url;
use trow_api_spec::Host;

use super::Registries;
use super::body::{self, BodyError};
use super::error::{RETRY, UpstreamError};
use super::metrics::RequestKind;
use super::transport::{Request, Transport};

impl Registries {
    /// Returns whether upstream requests are disabled.
    pub fn is_offline(&self) -> bool {
        self.active.load().settings.offline
    }

    /// Downloads a file of at most `max` bytes from a TUF repository. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// See [`UpstreamError`].
    pub async fn tuf_file(
        &self,
        host: &Host,
        path: &str,
        max: usize,
    ) -> Result<Option<Bytes>, UpstreamError> {
        let registry = self.active.load().registry_at(host, self.login)?;
        let transport = registry.transport();
        transport.download(RequestKind::TrustRoot, transport.endpoint.clone(), path, max).await
    }
}

impl Transport {
    /// Downloads `path` below `base`, without credentials. Returns `None` if it does not exist or is private.
    pub(super) async fn download(
        &self,
        kind: RequestKind,
        mut base: Url,
        path: &str,
        max: usize,
    ) -> Result<Option<Bytes>, UpstreamError> {
        base.set_path(&format!("{}/{path}", base.path().trim_end_matches('/')));
        let request = Request {
            method: Method::GET,
            url: base,
            headers: HeaderMap::new(),
            authorization: None,
            body: None,
        };
        let response = self.follow(kind, request).await?;
        match response.status() {
            StatusCode::OK => match body::read_all(response, max, self.settings.timeout).await {
                Ok(body) => Ok(Some(body)),
                Err(BodyError::TooLong) => {
                    Err(UpstreamError::bad(&self.host, format_args!("{path} exceeds {max} bytes")))
                }
                Err(BodyError::Interrupted | BodyError::TimedOut) => {
                    Err(UpstreamError::unavailable(&self.host, "the download was interrupted", RETRY))
                }
            },
            // Object stores return 403 for a missing file.
            StatusCode::NOT_FOUND | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Ok(None),
            status => Err(UpstreamError::unavailable(&self.host, status, RETRY)),
        }
    }
}
