//! This node's statistics for each upstream over the last week: bytes fetched, bytes served, and health.
//!
//! They are kept in memory only. Times are in milliseconds since the Unix epoch. Nodes exchange a
//! [`HostReport`] as JSON.

mod hourly;

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::HeaderMap;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use trow_api_admin::text::truncate;
use trow_api_admin::types::cache::HostFailureKind;
use trow_api_spec::Host;
use trow_raft_types::clock::now;

use super::limit_headers;
use hourly::Hourly;

/// The period that the statistics cover, in milliseconds.
pub const WEEK: u64 = 7 * 24 * 3_600_000;
/// The maximum number of hosts. Clients can request any host, so the one with the least traffic is evicted.
const HOSTS_MAX: usize = 128;
/// The maximum number of outages kept per registry.
const OUTAGES_MAX: usize = 32;
/// The maximum gap between failures of the same outage. By default, a tag is refreshed every five minutes.
const OUTAGE_GAP: u64 = 10 * 60_000;
const WHY_MAX: usize = 512;

/// The statistics of all upstreams. Clones share the same state.
#[derive(Clone, Default)]
pub struct UpstreamStats(Arc<ArcSwap<HashMap<Host, Arc<HostStats>>>>);

#[derive(Default)]
struct HostStats {
    fetched: Hourly,
    given: Hourly,
    contact: Mutex<HostHealth>,
}

/// One node's statistics for one registry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostReport {
    /// The number of bytes fetched from the registry.
    pub fetched: u64,
    /// The number of bytes served to clients.
    pub given: u64,
    /// The registry's health.
    pub contact: HostHealth,
}

/// A registry's recent health.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostHealth {
    /// The time of the last request.
    pub asked_at: Option<u64>,
    /// The failure of the last request, if any.
    pub trouble: Option<HostFailure>,
    /// The most recently reported rate limit.
    pub limit: Option<RateLimit>,
    /// Recent outages, oldest first.
    pub outages: Vec<Outage>,
}

/// An ongoing failure of a registry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HostFailure {
    /// The kind of failure.
    pub kind: HostFailureKind,
    /// When the failures began, in milliseconds since the epoch.
    pub since: u64,
    /// The error message, as returned to clients.
    pub why: String,
}

/// A rate limit, as reported by a registry at time `at`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RateLimit {
    /// When the upstream reported the limit, in milliseconds since the epoch.
    pub at: u64,
    /// The number of requests that remain.
    pub left: u64,
    /// The total number of requests in the window.
    pub of: Option<u64>,
    /// When the window ends, in milliseconds since the epoch.
    pub until: Option<u64>,
}

/// The period from a registry's first failure to its last, with the number of tag requests served from the
/// cache in the meantime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The time of the first failure, in milliseconds since the epoch.
    pub from: u64,
    /// The time of the last failure, in milliseconds since the epoch.
    pub to: u64,
    /// The number of tag requests that the cache served in the meantime.
    pub pulls: u64,
}

impl Outage {
    /// Appends the outage to `all`, none of which may start later. Merges it with the last one if they are close.
    pub fn add_to(self, all: &mut Vec<Outage>) {
        match all.last_mut().filter(|last| self.from <= last.to.saturating_add(OUTAGE_GAP)) {
            Some(last) => {
                (last.to, last.pulls) = (last.to.max(self.to), last.pulls.saturating_add(self.pulls))
            }
            None => all.push(self),
        }
        if all.len() > OUTAGES_MAX {
            all.remove(0);
        }
    }
}

impl UpstreamStats {
    /// Counts bytes served to a client. `in_outage` is set if a stale tag was served because the registry failed.
    pub fn record_served(&self, host: &Host, bytes: u64, in_outage: bool) {
        let (tally, now) = (self.for_host(host), now());
        tally.given.add(now, bytes);
        if in_outage {
            Outage { from: now, to: now, pulls: 1 }.add_to(&mut tally.contact.lock().outages);
        }
    }

    /// Counts bytes fetched from the registry.
    pub(super) fn record_fetched(&self, host: &Host, bytes: u64) {
        self.for_host(host).fetched.add(now(), bytes);
    }

    /// Records a request to the registry. `headers` are the response headers, if there was a response.
    pub(super) fn record_request(
        &self,
        host: &Host,
        trouble: Option<(HostFailureKind, String)>,
        headers: Option<&HeaderMap>,
    ) {
        let (tally, now) = (self.for_host(host), now());
        let mut contact = tally.contact.lock();
        if let Some((HostFailureKind::Unavailable, _)) = trouble {
            Outage { from: now, to: now, pulls: 0 }.add_to(&mut contact.outages);
        }
        let before = contact.trouble.take();
        contact.trouble = trouble.map(|(kind, why)| {
            let since = before.filter(|before| before.kind == kind).map_or(now, |before| before.since);
            HostFailure { kind, since, why: truncate(&why, WHY_MAX).into_owned() }
        });
        contact.asked_at = Some(now);
        contact.limit = headers.and_then(|headers| limit_in(headers, now)).or(contact.limit);
    }

    /// Returns the last week's statistics, by host.
    pub fn report(&self) -> HashMap<String, HostReport> {
        let now = now();
        let is_recent = |at: u64| now.saturating_sub(at) < WEEK;
        let report = |(host, tally): (&Host, &Arc<HostStats>)| {
            let mut contact = tally.contact.lock().clone();
            contact.outages.retain(|outage| is_recent(outage.to));
            if !contact.asked_at.is_some_and(is_recent) {
                contact = HostHealth { outages: contact.outages, ..HostHealth::default() };
            }
            let report = HostReport { fetched: tally.fetched.sum(now), given: tally.given.sum(now), contact };
            (report.given > 0 || report.contact.asked_at.is_some() || !report.contact.outages.is_empty())
                .then(|| (host.to_string(), report))
        };
        self.0.load().iter().filter_map(report).collect()
    }

    fn for_host(&self, host: &Host) -> Arc<HostStats> {
        if let Some(tally) = self.0.load().get(host) {
            return tally.clone();
        }
        let (mut tally, now) = (Arc::<HostStats>::default(), now());
        self.0.rcu(|hosts| {
            let mut hosts = HashMap::clone(hosts);
            if hosts.len() >= HOSTS_MAX && !hosts.contains_key(host) {
                let least =
                    hosts.iter().min_by_key(|(_, tally)| tally.given.sum(now) + tally.fetched.sum(now));
                least.map(|(host, _)| host.clone()).and_then(|least| hosts.remove(&least));
            }
            tally = hosts.entry(host.clone()).or_default().clone();
            hosts
        });
        tally
    }
}

fn limit_in(headers: &HeaderMap, now: u64) -> Option<RateLimit> {
    let until = limit_headers::reset(headers).map(|wait| now + wait.as_millis() as u64);
    Some(RateLimit {
        at: now,
        left: limit_headers::remaining(headers)?,
        of: limit_headers::limit(headers),
        until,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_that_clients_invent_do_not_push_out_one_that_is_used() {
        let (tally, used) = (UpstreamStats::default(), "quay.io".parse().unwrap());
        tally.record_served(&used, 7, false);
        for number in 0..2 * HOSTS_MAX {
            let trouble = Some((HostFailureKind::Unavailable, "no such name".to_owned()));
            tally.record_request(&format!("h{number}.example").parse().unwrap(), trouble, None);
        }
        let report = tally.report();
        assert_eq!((report.len(), report["quay.io"].given), (HOSTS_MAX, 7));
    }

    #[test]
    fn failures_that_follow_closely_are_one_outage() {
        let mut all = Vec::new();
        for (at, pulls) in [(0, 0), (OUTAGE_GAP, 1), (OUTAGE_GAP + 1, 1), (3 * OUTAGE_GAP, 0)] {
            Outage { from: at, to: at, pulls }.add_to(&mut all);
        }
        assert_eq!((all.len(), all[0]), (2, Outage { from: 0, to: OUTAGE_GAP + 1, pulls: 2 }));
    }
}
