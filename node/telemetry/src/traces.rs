//! Sends traces to an OpenTelemetry collector, if one is configured.
//!
//! Each request is a span, and so is the work of another node for it. `traceparent` carries the trace from the client to the
//! node, and from node to node. Without a collector nothing is recorded. With one that is gone or slow, spans are dropped and
//! no request waits; that it is gone is logged. Wrong `OTEL_` variables, which are often set for all programs of a cluster,
//! are a warning and never end a node.

mod outage;
mod send;
mod settings;
mod tls;

use std::sync::OnceLock;
use std::time::Duration;

use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tokio::runtime::{Builder, Runtime};
use tracing::Subscriber;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{Layer, filter};

pub use settings::{Settings, TraceConfig, Unusable, parse_endpoint};

/// How long the process waits at its end for the last batch.
const LAST: Duration = Duration::from_secs(2);

/// Sends spans, if there is a collector. It has its own threads, so that it does not delay requests, nor they it.
static TRACES: OnceLock<Traces> = OnceLock::new();

struct Traces {
    provider: SdkTracerProvider,
    _runtime: Runtime,
}

/// Reads where traces go: to `endpoint` if it is given, else to where the `OTEL_` variables say.
///
/// # Errors
/// `endpoint` is no address.
pub fn configure(endpoint: Option<&str>) -> Result<TraceConfig, String> {
    settings::read(endpoint, &|name| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned()))
}

/// Logs the variables that cannot be used.
pub fn warn(unusable: &[Unusable]) {
    for Unusable { variable, why } in unusable {
        tracing::warn!(variable, why, "ignoring invalid OpenTelemetry variable");
    }
}

/// The layer that records spans for the collector. To be called once.
///
/// # Errors
/// No client for the collector can be made.
pub fn layer<S>(settings: Settings) -> Result<impl Layer<S>, Unusable>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("otlp").enable_all().build();
    let runtime = runtime.map_err(Unusable::collector)?;
    let sender = {
        let _within = runtime.enter();
        send::Sender::new(&settings).map_err(Unusable::collector)?
    };
    let Settings { url, sampler, resource, .. } = settings;
    // Without a password, which may be in the URL.
    let shown = format!("{}://{}", url.scheme(), &url[url::Position::BeforeHost..url::Position::AfterPort]);
    let exporter = outage::LoggedExporter::new(sender, &shown);
    let provider = SdkTracerProvider::builder().with_batch_exporter(exporter);
    let provider = provider.with_sampler(sampler).with_resource(resource).build();
    let tracer = provider.tracer("trow");
    if TRACES.set(Traces { provider, _runtime: runtime }).is_err() {
        return Err(Unusable::collector("trace export is already running"));
    }
    trow_cluster::trace_context::enable();
    let own = filter::filter_fn(|metadata| metadata.is_span() && metadata.target().starts_with("trow"));
    Ok(tracing_opentelemetry::layer().with_tracer(tracer).with_filter(own))
}

/// Sends the remaining spans, for at most `LAST`.
pub fn finish() {
    if let Some(traces) = TRACES.get() {
        // If the collector is gone, they are lost.
        let _ = traces.provider.shutdown_with_timeout(LAST);
    }
}
