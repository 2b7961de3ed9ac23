//! Sets up logging to standard error: the filter, the format and the writer.

mod queue;

use std::io::IsTerminal as _;
use std::sync::{Arc, OnceLock};

use tracing::Subscriber;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, fmt};

use crate::traces::{self, TraceConfig};
use queue::{Queue, QueueMakeWriter};

static QUEUE: OnceLock<Arc<Queue>> = OnceLock::new();

/// Starts logging to standard error, and exporting traces if a collector is configured.
pub fn start(filter: &str, format: Format, traces: TraceConfig) -> Result<(), String> {
    let TraceConfig { settings, mut unusable } = traces;
    let filter = EnvFilter::try_new(directives(filter)).map_err(|error| format!("--log: {error}"))?;
    let traces = settings.map(traces::layer).transpose().unwrap_or_else(|why| {
        unusable.push(why);
        None
    });
    let report = |lines: u64| {
        tracing::warn!(lines, "log lines were dropped because the output was slow or failed");
    };
    let queue =
        Queue::start(std::io::stderr(), report).map_err(|error| format!("initialize logging: {error}"))?;
    let queue = QueueMakeWriter(QUEUE.get_or_init(|| queue).clone());
    let registry = tracing_subscriber::registry();
    match traces {
        // Each has its own filter, so that traces do not depend on the log level.
        Some(traces) => registry.with(traces).with(fmt_layer(format, queue).with_filter(filter)).try_init(),
        None => registry.with(fmt_layer(format, queue)).with(filter).try_init(),
    }
    .map_err(|error| error.to_string())?;
    traces::warn(&unusable);
    Ok(())
}

/// Waits briefly for all queued lines to be written.
pub fn finish() {
    if let Some(queue) = QUEUE.get() {
        queue.flush();
    }
}

/// Builds the formatting layer. The logger's internal errors are not logged, because the macro that would do so
/// panics if standard error is closed.
fn fmt_layer<S>(format: Format, queue: QueueMakeWriter) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let lines = fmt::layer().with_writer(queue).log_internal_errors(false);
    match format {
        Format::Text => lines.with_ansi(std::io::stderr().is_terminal()).boxed(),
        Format::Json => lines.json().flatten_event(true).boxed(),
    }
}

/// Expands the `--log` filter. A level without a target applies to Trow only, and dependencies log
/// only warnings.
pub(crate) fn directives(filter: &str) -> String {
    let (level, rest) = filter.split_once(',').map_or((filter, None), |(level, rest)| (level, Some(rest)));
    if level.contains('=') {
        return filter.to_owned();
    }
    // Trow logs the failures of these libraries itself. Only the OTLP exporter learns of a partial success.
    let libraries = "warn,openraft=error,rustls_platform_verifier=off,kube_client=off,kube_runtime=off,\
        opentelemetry=off,opentelemetry-otlp[{rejected_spans}]=warn";
    let own = format!("{libraries},trow={level},trow_api={level},trow_raft={level}");
    rest.map_or_else(|| own.clone(), |rest| format!("{own},{rest}"))
}

/// The format of log lines.
#[derive(Clone, Copy, Debug)]
pub enum Format {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

#[cfg(test)]
mod tests {
    use super::directives;

    #[test]
    fn a_level_is_trows_and_what_follows_is_added() {
        assert!(directives("info").ends_with("trow=info,trow_api=info,trow_raft=info"));
        assert!(directives("info,trow::access=off").ends_with("trow_raft=info,trow::access=off"));
        assert_eq!(directives("trow=debug,hyper=info"), "trow=debug,hyper=info");
    }
}
