//! Propagates the W3C trace context from clients to this node, and from this node to its peers.

use std::sync::atomic::{AtomicBool, Ordering};

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::Context;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator as _};
use opentelemetry::trace::{SpanContext, TraceContextExt as _, TraceState};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tonic::metadata::{MetadataKey, MetadataMap, MetadataValue};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

static ENABLED: AtomicBool = AtomicBool::new(false);

/// Turns propagation on. It is off unless traces are exported, so that requests do not pay for it.
pub fn enable() {
    ENABLED.store(true, Ordering::Relaxed);
}

/// Makes `span` a child of the span in the request's `traceparent` header.
pub fn adopt(span: &Span, headers: &HeaderMap) {
    if !ENABLED.load(Ordering::Relaxed) {
        return;
    }
    let parent = TraceContextPropagator::new().extract(&Headers(headers));
    let named = parent.span().span_context().clone();
    if named.is_valid() {
        // Without the trace state of the client, which would travel on to peers: up to 16 KiB of headers.
        let (trace, span_id, flags) = (named.trace_id(), named.span_id(), named.trace_flags());
        let parent = SpanContext::new(trace, span_id, flags, true, TraceState::default());
        // This fails for a span that has begun already; it stays a trace of its own.
        let _ = span.set_parent(Context::new().with_remote_span_context(parent));
    }
}

/// Adds the trace of the current span to a request to a peer.
pub fn add_to_headers(headers: &mut HeaderMap) {
    inject(&mut HeadersOut(headers));
}

/// Adds the trace of the current span to a gRPC call to a peer.
pub fn add_to_metadata(metadata: &mut MetadataMap) {
    inject(&mut MetadataOut(metadata));
}

fn inject(carrier: &mut dyn Injector) {
    if ENABLED.load(Ordering::Relaxed) {
        TraceContextPropagator::new().inject_context(&Span::current().context(), carrier);
    }
}

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}

struct HeadersOut<'a>(&'a mut HeaderMap);

impl Injector for HeadersOut<'_> {
    fn set(&mut self, key: &str, value: String) {
        if let (Ok(key), Ok(value)) = (HeaderName::try_from(key), HeaderValue::try_from(value)) {
            self.0.insert(key, value);
        }
    }
}

struct MetadataOut<'a>(&'a mut MetadataMap);

impl Injector for MetadataOut<'_> {
    fn set(&mut self, key: &str, value: String) {
        if let (Ok(key), Ok(value)) =
            (MetadataKey::from_bytes(key.as_bytes()), MetadataValue::try_from(value))
        {
            self.0.insert(key, value);
        }
    }
}
