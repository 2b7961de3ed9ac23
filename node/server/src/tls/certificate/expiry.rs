//! Warns before a certificate expires, and exports its expiry time as a metric.

use std::fmt;
use std::time::{Duration, SystemTime};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;
use trow_raft_types::clock;

use crate::tls::files::TlsListener;

/// How long before expiry the warnings start, in seconds.
const WARN_BEFORE: i64 = 14 * 24 * 3600;
/// How often the warning is repeated.
const WARN_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// A certificate's validity period, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Validity {
    from: i64,
    to: i64,
}

impl Validity {
    /// Parses the validity of a DER certificate.
    pub(super) fn from_der(certificate: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let validity = parsed.validity();
        Some(Validity { from: validity.not_before.timestamp(), to: validity.not_after.timestamp() })
    }

    /// Returns the problem with the certificate's validity at `now`, if any.
    fn problem(self, now: i64) -> Option<&'static str> {
        match self {
            Validity { to, .. } if to <= now => Some("has expired"),
            Validity { from, .. } if from > now => Some("is not valid yet"),
            Validity { to, .. } if to - now < WARN_BEFORE => Some("expires soon"),
            _ => None,
        }
    }

    /// Logs a warning if the certificate has expired, expires soon or is not valid yet.
    pub(super) fn warn(self, of: TlsListener) {
        let now = clock::since_epoch(SystemTime::now());
        if let Some(problem) = self.problem(i64::try_from(now.as_secs()).unwrap_or(i64::MAX)) {
            let (what, cert, key) = (of.description(), of.cert_setting(), of.key_setting());
            tracing::warn!(expires = %self, "{what} {problem}; replace the files set in {cert} and {key}");
        }
    }
}

impl fmt::Display for Validity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = time::OffsetDateTime::from_unix_timestamp(self.to).ok();
        let text = time.and_then(|t| t.format(&time::format_description::well_known::Rfc3339).ok());
        f.write_str(text.as_deref().unwrap_or("out of range"))
    }
}

/// Checks the validity now and once a day, until `closing` is cancelled.
pub(super) async fn warn_daily(closing: CancellationToken, of: TlsListener, expiry: impl Fn() -> Validity) {
    loop {
        expiry().warn(of);
        tokio::select! {
            () = closing.cancelled() => return,
            () = tokio::time::sleep(WARN_INTERVAL) => {}
        }
    }
}

/// The name of the metric with the webhook certificate's expiry time.
pub const WEBHOOK_EXPIRY: &str = "trow_webhook_certificate_expiry_timestamp_seconds";

/// Registers `trow_tls_certificate_expiry_timestamp_seconds`, or [`WEBHOOK_EXPIRY`].
pub(super) fn register(
    registry: &mut Registry,
    of: TlsListener,
    expiry: impl Fn() -> Validity + Send + Sync + 'static,
) {
    registry.register_collector(Box::new(ExpiryMetric(of, expiry)));
}

struct ExpiryMetric<F>(TlsListener, F);

impl<F> fmt::Debug for ExpiryMetric<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ExpiryMetric(..)")
    }
}

impl<F: Fn() -> Validity + Send + Sync + 'static> Collector for ExpiryMetric<F> {
    fn encode(&self, mut out: DescriptorEncoder) -> Result<(), fmt::Error> {
        let (name, help) = match self.0 {
            TlsListener::Server => (
                "trow_tls_certificate_expiry_timestamp_seconds",
                "Unix time when the server certificate expires",
            ),
            TlsListener::Webhook => (WEBHOOK_EXPIRY, "Unix time when the webhook certificate expires"),
        };
        ConstGauge::new((self.1)().to).encode(out.encode_descriptor(name, help, None, MetricType::Gauge)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_is_said_two_weeks_ahead() {
        let (day, now) = (24 * 3600, 1_000_000_000);
        let says = |from: i64, to: i64| {
            let problem = Validity { from: now + from * day, to: now + to * day }.problem(now);
            problem.map(|text| text.rsplit(' ').next().unwrap())
        };
        assert_eq!(says(-1, 90), None);
        assert_eq!(says(-1, 14), None);
        assert_eq!(says(-1, 13), Some("soon"));
        assert_eq!(says(-2, -1), Some("expired"));
        assert_eq!(says(-2, 0), Some("expired"));
        assert_eq!(says(1, 90), Some("yet"));
    }
}
