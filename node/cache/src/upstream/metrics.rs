//! Upstream metrics. No label contains a repository name.

use std::collections::BTreeSet;

use http::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use trow_api_spec::Host;

use super::limit_headers;
use super::stats::UpstreamStats;

/// The number of unconfigured hosts that get their own label. Clients can request any host, so the rest are
/// labelled `other`.
const HOSTS_MAX: usize = 32;

/// The kind of resource requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// A manifest.
    Manifest,
    /// A blob.
    Blob,
    /// A token from a token service.
    Token,
    /// A list of tags.
    Tags,
    /// A list of referrers.
    Referrers,
    /// The list of repositories. The request's repository selects only the credentials.
    Catalog,
    /// A page of a primary's inventory, policies or accounts. The request's path is absolute.
    Inventory,
    /// The date of a tag, from Docker Hub's own API.
    ReleaseDate,
    /// A file of the TUF repository that publishes a trust root.
    TrustRoot,
    /// A check that the registry is reachable, or accepts the credentials.
    Probe,
}

impl RequestKind {
    fn as_str(self) -> &'static str {
        match self {
            RequestKind::Manifest => "manifest",
            RequestKind::Probe => "probe",
            RequestKind::Blob => "blob",
            RequestKind::Token => "token",
            RequestKind::Tags => "tags",
            RequestKind::Referrers => "referrers",
            RequestKind::Catalog => "catalog",
            RequestKind::Inventory => "inventory",
            RequestKind::ReleaseDate => "release_date",
            RequestKind::TrustRoot => "trust_root",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    host: String,
    method: &'static str,
    kind: &'static str,
    code: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HostLabel {
    host: String,
}

#[derive(Default)]
pub(super) struct UpstreamMetrics {
    requests: Family<RequestLabels, Counter>,
    in_flight: Family<HostLabel, Gauge>,
    limit: Family<HostLabel, Gauge>,
    remaining: Family<HostLabel, Gauge>,
    hosts: Mutex<Hosts>,
    /// Statistics for the last week, for administrators without Prometheus.
    pub(super) stats: UpstreamStats,
}

/// The hosts that have a label.
#[derive(Default)]
struct Hosts {
    configured: BTreeSet<Host>,
    others: BTreeSet<Host>,
}

impl UpstreamMetrics {
    /// Registers `trow_upstream_…`.
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Requests to upstream registries; a redirect chain counts once; code 0 means no response";
        registry.register("trow_upstream_requests", help, self.requests.clone());
        let help = "Requests to upstream registries in flight, including body transfers";
        registry.register("trow_upstream_requests_in_flight", help, self.in_flight.clone());
        let help = "Rate limit that an upstream registry last reported";
        registry.register("trow_upstream_ratelimit_limit", help, self.limit.clone());
        let help = "Remaining requests in the rate limit that an upstream registry last reported";
        registry.register("trow_upstream_ratelimit_remaining", help, self.remaining.clone());
    }

    /// Assigns labels to the configured hosts, and initializes their main metrics to 0.
    pub(super) fn set_configured_hosts(&self, hosts: impl Iterator<Item = Host>) {
        let configured: BTreeSet<Host> = hosts.collect();
        for host in &configured {
            for (method, kind) in [("HEAD", "manifest"), ("GET", "manifest"), ("GET", "blob")] {
                let labels = RequestLabels { host: host.to_string(), method, kind, code: 200 };
                drop(self.requests.get_or_create(&labels));
            }
            drop(self.in_flight.get_or_create(&HostLabel { host: host.to_string() }));
        }
        self.hosts.lock().configured = configured;
    }

    /// Counts a request. `status` is `None` if there was no response.
    pub(super) fn count(&self, host: &Host, kind: RequestKind, method: &Method, status: Option<StatusCode>) {
        let method = match method.as_str() {
            "GET" => "GET",
            "HEAD" => "HEAD",
            _ => "POST",
        };
        let code = status.map_or(0, |status| status.as_u16());
        let labels = RequestLabels { host: self.label(host), method, kind: kind.as_str(), code };
        self.requests.get_or_create(&labels).inc();
    }

    /// Exports the rate limits in a response's headers.
    pub(super) fn record_limits(&self, host: &Host, headers: &HeaderMap) {
        let gauges = [
            (&self.limit, limit_headers::limit(headers)),
            (&self.remaining, limit_headers::remaining(headers)),
        ];
        for (gauge, count) in gauges {
            if let Some(count) = count {
                let count = i64::try_from(count).unwrap_or(i64::MAX);
                gauge.get_or_create(&HostLabel { host: self.label(host) }).set(count);
            }
        }
    }

    /// Counts a request as in flight until the returned guard is dropped.
    pub(super) fn in_flight(&self, host: &Host) -> InFlight {
        let gauge = self.in_flight.get_or_create(&HostLabel { host: self.label(host) }).clone();
        gauge.inc();
        InFlight(gauge)
    }

    fn label(&self, host: &Host) -> String {
        let mut hosts = self.hosts.lock();
        if hosts.configured.contains(host) || hosts.others.contains(host) {
            return host.to_string();
        }
        if hosts.others.len() >= HOSTS_MAX {
            return "other".to_owned();
        }
        hosts.others.insert(host.clone());
        host.to_string()
    }
}

/// A guard that counts a request as in flight.
pub(super) struct InFlight(Gauge);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_that_clients_invent_are_not_told_apart_without_end() {
        let meter = UpstreamMetrics::default();
        meter.set_configured_hosts(["quay.io".parse().unwrap()].into_iter());
        let labels: BTreeSet<String> =
            (0..1000).map(|n| meter.label(&format!("h{n}.example").parse().unwrap())).collect();
        assert_eq!(labels.len(), HOSTS_MAX + 1);
        assert_eq!(meter.label(&"quay.io".parse().unwrap()), "quay.io");
        assert_eq!(meter.label(&"h0.example".parse().unwrap()), "h0.example");
    }
}
