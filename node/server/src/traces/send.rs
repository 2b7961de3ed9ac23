//! Sends spans to a collector by OTLP, over gRPC or HTTP, whichever it speaks.
//!
//! A batch is tried for a limited time, again only if that may help, and then dropped. The protocol that worked is tried first
//! for the next batch. Errors never repeat headers, which may be secrets.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::header::{CONTENT_TYPE, USER_AGENT};
use http::{Extensions, HeaderMap, HeaderValue, StatusCode, Uri};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use prost::Message as _;
use tokio::runtime::Handle;
use tonic::Code;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use trow_api_admin::text::with_causes;
use url::Url;

use super::settings::{Protocol, Settings};
use super::tls::Connector;

/// How often a batch is tried again when the collector is busy or not there. The first pause doubles each time.
const RETRIES: u32 = 3;
const PAUSE: Duration = Duration::from_millis(200);

/// Sends each batch in a task of its own runtime, since the exporter's thread has none.
#[derive(Debug)]
pub(super) struct Sender {
    clients: Arc<Clients>,
    resource: ResourceAttributesWithSchema,
    runtime: Handle,
}

/// A client for each protocol that the collector may speak.
#[derive(Debug)]
struct Clients {
    all: Vec<Client>,
    /// The one to try first.
    first: AtomicUsize,
    /// For a whole batch, with all attempts.
    timeout: Duration,
}

#[derive(Debug)]
enum Client {
    Grpc { client: TraceServiceClient<Channel>, headers: HeaderMap },
    Http { client: reqwest::Client, url: Url, headers: HeaderMap },
}

/// A batch was not taken.
#[derive(Debug)]
struct BatchError {
    why: String,
    /// Trying again may help.
    is_temporary: bool,
}

impl Sender {
    /// To be called within the runtime.
    ///
    /// # Errors
    /// No client can be made.
    pub(super) fn new(settings: &Settings) -> Result<Sender, String> {
        let all = settings.protocols.iter().map(|protocol| match protocol {
            Protocol::Grpc => grpc(settings),
            Protocol::Http => http(settings),
        });
        let all = all.collect::<Result<_, _>>()?;
        let clients = Clients { all, first: AtomicUsize::new(0), timeout: settings.timeout };
        Ok(Sender { clients: Arc::new(clients), resource: Default::default(), runtime: Handle::current() })
    }
}

impl SpanExporter for Sender {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let resource_spans = group_spans_by_resource_and_scope(batch, &self.resource);
        let (clients, request) = (Arc::clone(&self.clients), ExportTraceServiceRequest { resource_spans });
        let sent = self.runtime.spawn(async move {
            let timeout = clients.timeout;
            tokio::time::timeout(timeout, clients.send(&request))
                .await
                .map_err(|_| OTelSdkError::Timeout(timeout))?
        });
        sent.await.unwrap_or(Err(OTelSdkError::AlreadyShutdown))
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.resource = resource.into();
    }
}

impl Clients {
    async fn send(&self, request: &ExportTraceServiceRequest) -> OTelSdkResult {
        let mut tried = 0;
        loop {
            let Err(refused) = self.once(request).await else { return Ok(()) };
            if !refused.is_temporary || tried == RETRIES {
                return Err(OTelSdkError::InternalFailure(refused.why));
            }
            // Random, because all nodes lose the same collector at the same time.
            let jitter = rand::random_range(0.5..1.5);
            tokio::time::sleep(PAUSE.mul_f64(jitter) * 2_u32.pow(tried)).await;
            tried += 1;
        }
    }

    /// Tries each protocol once. If all fail, the error is that of the first one.
    async fn once(&self, request: &ExportTraceServiceRequest) -> Result<(), BatchError> {
        let first = self.first.load(Ordering::Relaxed);
        // A client that hangs must leave time for the next one.
        let share = self.timeout / self.all.len().max(1) as u32;
        let mut refusals = Vec::new();
        for at in (first..self.all.len()).chain(0..first) {
            let sent = tokio::time::timeout(share, self.all[at].send(request)).await;
            let late = || BatchError { why: format!("timed out after {share:?}"), is_temporary: true };
            match sent.unwrap_or_else(|_| Err(late())) {
                Ok(()) => {
                    self.first.store(at, Ordering::Relaxed);
                    return Ok(());
                }
                Err(refused) => refusals.push(refused),
            }
        }
        let is_temporary = refusals.iter().any(|refused| refused.is_temporary);
        let why = refusals.into_iter().map(|refused| refused.why).next().unwrap_or_default();
        Err(BatchError { why, is_temporary })
    }
}

impl Client {
    async fn send(&self, request: &ExportTraceServiceRequest) -> Result<(), BatchError> {
        match self {
            Client::Grpc { client, headers } => {
                let metadata = MetadataMap::from_headers(headers.clone());
                let request = tonic::Request::from_parts(metadata, Extensions::new(), request.clone());
                client.clone().export(request).await.map(|_| ()).map_err(|status| refused_call(&status))
            }
            Client::Http { client, url, headers } => {
                let request = client.post(url.clone()).headers(headers.clone()).body(request.encode_to_vec());
                let answer = request.send().await.map_err(|error| BatchError {
                    why: format!("HTTP: {}", with_causes(&error.without_url())),
                    is_temporary: true,
                })?;
                let status = answer.status();
                // Some gRPC servers answer 200 to requests that they do not know.
                if let Some(code) = answer.headers().get("grpc-status") {
                    return Err(BatchError {
                        why: format!("HTTP: the endpoint uses gRPC and returned {code:?}"),
                        is_temporary: false,
                    });
                }
                if status.is_success() {
                    return Ok(());
                }
                let is_temporary = matches!(
                    status,
                    StatusCode::TOO_MANY_REQUESTS
                        | StatusCode::BAD_GATEWAY
                        | StatusCode::SERVICE_UNAVAILABLE
                        | StatusCode::GATEWAY_TIMEOUT
                );
                Err(BatchError { why: format!("HTTP: the endpoint returned {status}"), is_temporary })
            }
        }
    }
}

/// The collector's own message is left out, because it may repeat headers.
fn refused_call(status: &tonic::Status) -> BatchError {
    let code = status.code();
    let cause = std::error::Error::source(status)
        .map(|cause| format!(": {}", with_causes(cause)))
        .unwrap_or_default();
    let is_temporary = matches!(
        code,
        Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::OutOfRange
            | Code::Unavailable
            | Code::DataLoss
            | Code::ResourceExhausted
    );
    BatchError { why: format!("gRPC: {code:?}{cause}"), is_temporary }
}

fn grpc(settings: &Settings) -> Result<Client, String> {
    let url = &settings.url;
    let authority = &url[url::Position::BeforeHost..url::Position::AfterPort];
    let uri = Uri::builder().scheme(url.scheme()).authority(authority).path_and_query("/").build();
    let endpoint = Endpoint::from(uri.map_err(|error| error.to_string())?);
    let endpoint = endpoint.user_agent(agent()).map_err(|error| error.to_string())?;
    let channel = match &settings.tls {
        None => endpoint.connect_lazy(),
        Some(tls) => {
            let connector = Connector::new(url, tls)?;
            endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| connector.clone().connect()))
        }
    };
    let client = TraceServiceClient::new(channel);
    Ok(Client::Grpc { client, headers: settings.headers.clone() })
}

fn http(settings: &Settings) -> Result<Client, String> {
    let mut client = reqwest::Client::builder().no_proxy();
    if let Some(tls) = &settings.tls {
        let mut tls = tls.clone();
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        client = client.tls_backend_preconfigured(tls);
    }
    let client = client.build().map_err(|error| with_causes(&error))?;
    let mut headers = settings.headers.clone();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
    headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(agent()));
    Ok(Client::Http { client, url: settings.url.clone(), headers })
}

/// The `User-Agent`, in the form that the specification asks for.
fn agent() -> &'static str {
    concat!("trow/", env!("CARGO_PKG_VERSION"))
}

#[cfg(test)]
mod tests;
