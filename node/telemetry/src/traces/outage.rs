//! Logs when the collector does not take spans, and when it does again.
//!
//! An outage gives at most two lines, at its begin and its end. One that begins within a minute of the last is logged only if
//! it lasts. Spans that find no room in the exporter's queue are not counted.

use std::time::{Duration, Instant};

use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use parking_lot::Mutex;

/// The shortest time between two outages that are logged.
const BETWEEN: Duration = Duration::from_secs(60);

/// An exporter whose outages are logged.
#[derive(Debug)]
pub(super) struct LoggedExporter<E> {
    exporter: E,
    endpoint: String,
    outage: Mutex<Outage>,
}

impl<E> LoggedExporter<E> {
    pub(super) fn new(exporter: E, endpoint: &str) -> Self {
        LoggedExporter { exporter, endpoint: endpoint.to_owned(), outage: Mutex::default() }
    }

    fn log(&self, spans: usize, result: &OTelSdkResult) {
        let mut outage = self.outage.lock();
        let collector = self.endpoint.as_str();
        match (outage.after(spans as u64, result.is_ok(), Instant::now()), result) {
            (Some(Event::Began), Err(error)) => {
                tracing::warn!(collector, cause = %error, "trace export failed, dropping traces")
            }
            (Some(Event::Ended { refused }), _) => {
                tracing::info!(collector, refused, "trace export resumed")
            }
            _ => {}
        }
    }
}

impl<E: SpanExporter> SpanExporter for LoggedExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        let result = self.exporter.export(batch).await;
        self.log(spans, &result);
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

/// What is logged.
#[derive(Debug, PartialEq, Eq)]
enum Event {
    Began,
    Ended { refused: u64 },
}

/// The present outage, if there is one.
#[derive(Debug, Default)]
struct Outage {
    /// Spans that were refused since the last logged end of an outage.
    refused: u64,
    /// Whether the present outage was logged.
    logged: bool,
    last_logged: Option<Instant>,
}

impl Outage {
    /// Notes a batch of `spans` that was taken or refused, and returns what to log.
    fn after(&mut self, spans: u64, taken: bool, now: Instant) -> Option<Event> {
        if taken {
            let logged = std::mem::take(&mut self.logged);
            return logged.then(|| Event::Ended { refused: std::mem::take(&mut self.refused) });
        }
        self.refused += spans;
        let lately = self.last_logged.is_some_and(|last| now.duration_since(last) < BETWEEN);
        if self.logged || lately {
            return None;
        }
        (self.logged, self.last_logged) = (true, Some(now));
        Some(Event::Began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_two_lines_and_one_that_comes_and_goes_no_more_of_them() {
        let (mut outage, start) = (Outage::default(), Instant::now());
        let mut after =
            |spans, taken, seconds| outage.after(spans, taken, start + Duration::from_secs(seconds));
        assert_eq!(after(3, true, 0), None, "nothing was wrong");
        assert_eq!(after(5, false, 1), Some(Event::Began));
        assert_eq!(after(7, false, 600), None, "once is enough");
        assert_eq!(after(1, true, 601), Some(Event::Ended { refused: 12 }));
        assert_eq!(after(1, true, 602), None);
        assert_eq!(after(2, false, 603), Some(Event::Began));
        assert_eq!(after(2, true, 604), Some(Event::Ended { refused: 2 }));
        // Again within the minute: nothing is logged, unless it lasts.
        assert_eq!(after(2, false, 605), None);
        assert_eq!(after(2, true, 606), None);
        assert_eq!(after(2, false, 607), None);
        assert_eq!(after(2, false, 663), Some(Event::Began));
        assert_eq!(
            after(2, true, 664),
            Some(Event::Ended { refused: 6 }),
            "with those that were not logged before"
        );
    }
}
