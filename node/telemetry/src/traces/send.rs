//! Sends spans with `opentelemetry-otlp`, over gRPC or HTTP, whichever the collector supports.
//!
//! The library encodes batches and retries them as OTLP specifies. This module gives it Trow's TLS configuration and the
//! validated headers, and finds the protocol. Errors never include headers, which may be secrets.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Uri};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{WithExportConfig as _, WithHttpConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tonic::metadata::MetadataMap;
use tonic::transport::Endpoint;
use trow_api_admin::text::with_causes;
use url::Url;

use super::settings::{Protocol, Settings};
use super::tls::Connector;

const AGENT: &str = concat!("trow/", env!("CARGO_PKG_VERSION"));

/// An exporter for each protocol that the collector may support.
#[derive(Debug)]
pub(super) struct Sender {
    exporters: Vec<opentelemetry_otlp::SpanExporter>,
    /// The exporter that delivered the last batch. If there is none, each one is tried.
    working: Mutex<Option<usize>>,
    /// The cause of the last HTTP failure. The library reports only "network error".
    http_failure: Arc<Mutex<Option<String>>>,
    /// The time limit for one batch with all its retries.
    timeout: Duration,
    runtime: Handle,
}

impl Sender {
    /// Creates the exporters, which use the current runtime.
    ///
    /// # Errors
    /// A client cannot be created.
    pub(super) fn new(settings: &Settings) -> Result<Sender, String> {
        let http_failure = Arc::default();
        let exporters = settings.protocols.iter().map(|protocol| match protocol {
            Protocol::Grpc => grpc(settings),
            Protocol::Http => http(settings, Arc::clone(&http_failure)),
        });
        let exporters = exporters.collect::<Result<_, _>>()?;
        let (timeout, runtime) = (settings.timeout, Handle::current());
        Ok(Sender { exporters, working: Mutex::default(), http_failure, timeout, runtime })
    }

    /// Returns the first exporter's error if all of them fail.
    async fn send(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let working = self.working.lock().take();
        let mut first_error = None;
        for index in working.map_or(0..self.exporters.len(), |index| index..index + 1) {
            let sent = tokio::time::timeout(self.timeout, self.exporters[index].export(batch.clone())).await;
            let cause = self.http_failure.lock().take().map(OTelSdkError::InternalFailure);
            match sent.unwrap_or(Err(OTelSdkError::Timeout(self.timeout))) {
                Ok(()) => {
                    *self.working.lock() = Some(index);
                    return Ok(());
                }
                Err(error) => first_error = first_error.or(cause).or(Some(error)),
            }
        }
        first_error.map_or(Ok(()), Err)
    }
}

impl SpanExporter for Sender {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        // The SDK polls this on a thread without a runtime.
        let mut sending = pin!(self.send(batch));
        std::future::poll_fn(|context| {
            let _entered = self.runtime.enter();
            sending.as_mut().poll(context)
        })
        .await
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporters.iter_mut().for_each(|exporter| exporter.set_resource(resource));
    }
}

fn grpc(settings: &Settings) -> Result<opentelemetry_otlp::SpanExporter, String> {
    let url = &settings.url;
    let authority = &url[url::Position::BeforeHost..url::Position::AfterPort];
    let uri = Uri::builder().scheme(url.scheme()).authority(authority).path_and_query("/").build();
    let endpoint = Endpoint::from(uri.map_err(|error| error.to_string())?);
    let endpoint = endpoint.user_agent(AGENT).map_err(|error| error.to_string())?;
    let channel = match &settings.tls {
        None => endpoint.connect_lazy(),
        Some(tls) => {
            let connector = Connector::new(url, tls)?;
            endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| connector.clone().connect()))
        }
    };
    // These replace the headers that the library reads from the environment without validating them.
    let headers = MetadataMap::from_headers(settings.headers.clone());
    let set_headers = move |mut request: tonic::Request<()>| {
        *request.metadata_mut() = headers.clone();
        Ok(request)
    };
    let exporter = opentelemetry_otlp::SpanExporter::builder().with_tonic().with_channel(channel);
    exporter
        .with_interceptor(set_headers)
        .with_timeout(settings.timeout)
        .build()
        .map_err(|error| error.to_string())
}

fn http(
    settings: &Settings,
    failure: Arc<Mutex<Option<String>>>,
) -> Result<opentelemetry_otlp::SpanExporter, String> {
    let mut client = reqwest::Client::builder().no_proxy();
    if let Some(tls) = &settings.tls {
        let mut tls = tls.clone();
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        client = client.tls_backend_preconfigured(tls);
    } else {
        // The system may have no CA certificates.
        client = client.tls_certs_only([]);
    }
    let client = client.build().map_err(|error| with_causes(&error))?;
    let mut headers = settings.headers.clone();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
    headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
    opentelemetry_otlp::SpanExporter::builder()
        .with_http()
        .with_protocol(opentelemetry_otlp::Protocol::HttpBinary)
        // The library requires a URL and may log it, so it gets one without credentials.
        .with_endpoint(settings.url.origin().ascii_serialization())
        .with_http_client(HttpTransport { client, url: settings.url.clone(), headers, failure })
        .with_timeout(settings.timeout)
        .build()
        .map_err(|error| error.to_string())
}

/// Posts the library's request bodies to the configured URL, with the configured headers.
#[derive(Debug)]
struct HttpTransport {
    client: reqwest::Client,
    url: Url,
    headers: HeaderMap,
    failure: Arc<Mutex<Option<String>>>,
}

impl HttpTransport {
    async fn post(&self, body: Bytes) -> Result<http::Response<Bytes>, String> {
        let describe = |error: reqwest::Error| format!("HTTP: {}", with_causes(&error.without_url()));
        let request = self.client.post(self.url.clone()).headers(self.headers.clone()).body(body);
        let mut received = request.send().await.map_err(describe)?;
        // Some gRPC servers return 200 for requests that they do not understand.
        if let Some(code) = received.headers().get("grpc-status") {
            return Err(format!("HTTP: the endpoint uses gRPC and returned {code:?}"));
        }
        // The only use of the body is a short partial success message, so one chunk is enough.
        let mut response = http::Response::new(received.chunk().await.ok().flatten().unwrap_or_default());
        (*response.status_mut(), *response.headers_mut()) = (received.status(), received.headers().clone());
        Ok(response)
    }
}

#[async_trait]
impl HttpClient for HttpTransport {
    async fn send_bytes(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, HttpError> {
        let result = self.post(request.into_body()).await;
        *self.failure.lock() = result.as_ref().err().cloned();
        Ok(result?)
    }
}

#[cfg(test)]
mod tests;
