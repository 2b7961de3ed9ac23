//! Collectors that speak one protocol or the other, with TLS and without.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::extract::{Request, State};
use http::StatusCode;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use prost::Message as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_rustls::TlsAcceptor;
use tracing_subscriber::EnvFilter;

use super::*;
use crate::traces::settings;

/// How a batch came: its path over HTTP, and the header `x-team`.
type Seen = (String, String);

#[derive(Clone)]
struct Collector(UnboundedSender<Seen>);

fn team(headers: &HeaderMap) -> String {
    headers.get("x-team").and_then(|team| team.to_str().ok()).unwrap_or_default().to_owned()
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: tonic::Request<ExportTraceServiceRequest>,
    ) -> Result<tonic::Response<ExportTraceServiceResponse>, tonic::Status> {
        let _ = self.0.send(("gRPC".to_owned(), team(&request.metadata().clone().into_headers())));
        Ok(tonic::Response::new(ExportTraceServiceResponse::default()))
    }
}

async fn over_http(State(collector): State<Collector>, request: Request) -> StatusCode {
    let (head, body) = request.into_parts();
    let bytes = axum::body::to_bytes(body, 1 << 20).await.unwrap();
    let is_batch = ExportTraceServiceRequest::decode(bytes).is_ok();
    if !is_batch || head.headers[CONTENT_TYPE] != "application/x-protobuf" {
        return StatusCode::BAD_REQUEST;
    }
    let _ = collector.0.send((head.uri.path().to_owned(), team(&head.headers)));
    StatusCode::OK
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, router: Router) {
    let service = TowerToHyperService::new(router);
    let _ = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
}

/// A collector of one protocol; with the certificate `tls`.
async fn collector(protocol: Protocol, tls: Option<TlsAcceptor>) -> (SocketAddr, UnboundedReceiver<Seen>) {
    let (seen, received) = unbounded_channel();
    let router = match protocol {
        Protocol::Grpc => {
            tonic::service::Routes::new(TraceServiceServer::new(Collector(seen))).into_axum_router()
        }
        Protocol::Http => Router::new().fallback(over_http).with_state(Collector(seen)),
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (router, tls) = (router.clone(), tls.clone());
            tokio::spawn(async move {
                match tls {
                    None => serve(stream, router).await,
                    Some(tls) => {
                        if let Ok(stream) = tls.accept(stream).await {
                            serve(stream, router).await;
                        }
                    }
                }
            });
        }
    });
    (address, received)
}

fn sender(variables: &[(&str, &str)]) -> Sender {
    // As the program does. The second test finds it installed already.
    trow_tls::crypto::install();
    let of =
        |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
    let config = settings::read(None, &of).unwrap();
    Sender::new(&config.settings.unwrap_or_else(|| panic!("{:?}", config.unusable))).unwrap()
}

#[tokio::test]
async fn spans_arrive_whichever_protocol_the_collector_speaks() {
    for (speaks, expected) in [(Protocol::Grpc, "gRPC"), (Protocol::Http, "/v1/traces")] {
        let (address, mut seen) = collector(speaks, None).await;
        let url = format!("http://{address}");
        let endpoint = ("OTEL_EXPORTER_OTLP_ENDPOINT", url.as_str());
        let sender = sender(&[endpoint, ("OTEL_EXPORTER_OTLP_HEADERS", "x-team=a")]);
        for _ in 0..2 {
            sender.export(Vec::new()).await.unwrap();
            assert_eq!(seen.recv().await.unwrap(), (expected.to_owned(), "a".to_owned()));
        }
        // If the protocol is set, no other is tried.
        let other = if speaks == Protocol::Grpc { "http/protobuf" } else { "grpc" };
        let fixed = self::sender(&[endpoint, ("OTEL_EXPORTER_OTLP_PROTOCOL", other)]);
        assert!(fixed.export(Vec::new()).await.is_err());
        assert!(seen.try_recv().is_err());
    }
}

#[tokio::test]
async fn spans_arrive_over_tls_if_the_certificate_is_the_one_that_was_named() {
    // Signed by itself, as most are that one makes for a collector.
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let (named, other) = (dir.path().join("named.crt"), dir.path().join("other.crt"));
    std::fs::write(&named, made.cert.pem()).unwrap();
    let another = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(&other, another.cert.pem()).unwrap();
    for (speaks, protocol) in [(Protocol::Grpc, "grpc"), (Protocol::Http, "http/protobuf")] {
        let key = rustls_pki_types::PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
        let provider = Arc::new(trow_tls::crypto::provider());
        let config =
            rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config =
            config.unwrap().with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key);
        let mut config = config.unwrap();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let (address, mut seen) = collector(speaks, Some(TlsAcceptor::from(Arc::new(config)))).await;
        let url = format!("https://{address}");
        let with = |certificate: &std::path::Path| {
            sender(&[
                ("OTEL_EXPORTER_OTLP_ENDPOINT", &url),
                ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol),
                ("OTEL_EXPORTER_OTLP_CERTIFICATE", certificate.to_str().unwrap()),
            ])
        };
        with(&named).export(Vec::new()).await.unwrap();
        assert!(seen.recv().await.is_some());
        assert!(with(&other).export(Vec::new()).await.is_err(), "{protocol}");
        assert!(seen.try_recv().is_err());
    }
}

/// Starts a collector, and returns a sender that uses `protocol` for it.
async fn sender_for(router: Router, protocol: &str) -> Sender {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    sender(&[("OTEL_EXPORTER_OTLP_ENDPOINT", &url), ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)])
}

#[tokio::test]
async fn a_throttled_batch_is_sent_again_after_the_delay_that_the_collector_names() {
    let (times, mut received) = unbounded_channel();
    let requests = Arc::new(AtomicUsize::new(0));
    let router = Router::new().fallback(async move || {
        times.send(std::time::Instant::now()).unwrap();
        let is_first = requests.fetch_add(1, Ordering::Relaxed) == 0;
        (if is_first { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::OK }, [("retry-after", "2")])
    });
    sender_for(router, "http/protobuf").await.export(Vec::new()).await.unwrap();
    let (first, second) = (received.try_recv().unwrap(), received.try_recv().unwrap());
    assert!(second - first >= Duration::from_secs(2), "retried after {:?}", second - first);
}

#[tokio::test]
async fn resource_exhausted_without_retry_info_is_not_retried() {
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = requests.clone();
    let router = Router::new().fallback(async move || {
        counter.fetch_add(1, Ordering::Relaxed);
        tonic::Status::resource_exhausted("full").into_http::<axum::body::Body>()
    });
    let error = sender_for(router, "grpc").await.export(Vec::new()).await.unwrap_err();
    assert!(error.to_string().contains("ResourceExhausted"), "{error}");
    assert_eq!(requests.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn rejected_spans_of_a_partial_success_are_logged() {
    let partial = ExportTracePartialSuccess { rejected_spans: 7, error_message: "too old".to_owned() };
    let body = ExportTraceServiceResponse { partial_success: Some(partial) }.encode_to_vec();
    let sender = sender_for(Router::new().fallback(async move || body), "http/protobuf").await;
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(log.reopen().unwrap());
    let filter = EnvFilter::new(crate::logging::directives("info"));
    let _default = tracing::subscriber::set_default(subscriber.with_env_filter(filter).finish());
    sender.export(Vec::new()).await.unwrap();
    let logged = std::fs::read_to_string(&log).unwrap();
    assert!(logged.contains("rejected_spans=7") && logged.contains("too old"), "{logged}");
}

#[tokio::test]
async fn a_failed_http_connection_is_reported_with_its_cause() {
    // A socket that is bound but not listening rejects connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://user:hunter2@{}", closed.local_addr().unwrap());
    let sender =
        sender(&[("OTEL_EXPORTER_OTLP_ENDPOINT", &url), ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")]);
    let error = sender.export(Vec::new()).await.unwrap_err().to_string();
    assert!(error.contains("Connection refused") && !error.contains("hunter2"), "{error}");
}
