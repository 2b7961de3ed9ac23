//! What this node fetched from each registry and gave to clients in the last week, and how the registry answered.
//!
//! It is in memory only. Times are in milliseconds since 1970. Nodes send each other a [`HostReport`] as JSON.

mod hourly;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use trow_api_admin::clock::now;
use trow_api_admin::text::cut;
use trow_api_admin::types::cache::TroubleKind;
use trow_api_spec::Host;

use super::limit_headers;
use hourly::Hourly;

/// How far back it goes.
pub const WEEK: u64 = 7 * 24 * 3_600_000;
/// Clients can name any host. With more than this, the one that had the least traffic is forgotten.
const HOSTS_MAX: usize = 128;
/// The most outages that are kept of a registry.
const OUTAGES_MAX: usize = 32;
/// Failures that are closer than this belong to one outage. A tag is asked for every five minutes by default.
const OUTAGE_PAUSE: u64 = 10 * 60_000;
const WHY_MAX: usize = 512;

/// The tally of all registries. Cheap to clone; clones are the same.
#[derive(Clone, Default)]
pub struct Tally(Arc<ArcSwap<HashMap<Host, Arc<HostTally>>>>);

#[derive(Default)]
struct HostTally {
    fetched: Hourly,
    given: Hourly,
    contact: Mutex<Contact>,
}

/// What one node knows of one registry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostReport {
    /// Bytes that came from it.
    pub fetched: u64,
    /// Bytes that went to clients.
    pub given: u64,
    /// How it answered.
    pub contact: Contact,
}

/// How a registry answered.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Contact {
    /// When it was last asked.
    pub asked_at: Option<u64>,
    /// What went wrong then.
    pub trouble: Option<Trouble>,
    /// The rate limit that it named last.
    pub limit: Option<Limit>,
    /// Oldest first.
    pub outages: Vec<Outage>,
}

/// What is wrong with a registry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trouble {
    pub kind: TroubleKind,
    pub since: u64,
    /// As clients are told.
    pub why: String,
}

/// A rate limit, as a registry named it `at` some time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Limit {
    pub at: u64,
    pub left: u64,
    pub of: Option<u64>,
    pub until: Option<u64>,
}

/// From the first failure of a registry to the last, with the requests for tags that the cache answered in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub from: u64,
    pub to: u64,
    pub pulls: u64,
}

impl Outage {
    /// Adds it to `all`, none of which began later. It becomes a part of the last one if it follows that closely.
    pub fn add_to(self, all: &mut Vec<Outage>) {
        match all.last_mut().filter(|last| self.from <= last.to.saturating_add(OUTAGE_PAUSE)) {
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

impl Tally {
    /// Bytes go to a client. `in_outage` if the cache answers for a tag because the registry fails.
    pub fn given(&self, host: &Host, bytes: u64, in_outage: bool) {
        let (tally, now) = (self.of(host), now());
        tally.given.add(now, bytes);
        if in_outage {
            Outage { from: now, to: now, pulls: 1 }.add_to(&mut tally.contact().outages);
        }
    }

    /// Bytes came from the registry.
    pub(super) fn fetched(&self, host: &Host, bytes: u64) {
        self.of(host).fetched.add(now(), bytes);
    }

    /// The registry was asked. `headers` are those of its answer, if it gave one.
    pub(super) fn asked(
        &self,
        host: &Host,
        trouble: Option<(TroubleKind, String)>,
        headers: Option<&HeaderMap>,
    ) {
        let (tally, now) = (self.of(host), now());
        let mut contact = tally.contact();
        if let Some((TroubleKind::Unavailable, _)) = trouble {
            Outage { from: now, to: now, pulls: 0 }.add_to(&mut contact.outages);
        }
        let before = contact.trouble.take();
        contact.trouble = trouble.map(|(kind, why)| {
            let since = before.filter(|before| before.kind == kind).map_or(now, |before| before.since);
            Trouble { kind, since, why: cut(&why, WHY_MAX).into_owned() }
        });
        contact.asked_at = Some(now);
        contact.limit = headers.and_then(|headers| limit_in(headers, now)).or(contact.limit);
    }

    /// The last week, by host.
    pub fn report(&self) -> HashMap<String, HostReport> {
        let now = now();
        let is_recent = |at: u64| now.saturating_sub(at) < WEEK;
        let report = |(host, tally): (&Host, &Arc<HostTally>)| {
            let mut contact = tally.contact().clone();
            contact.outages.retain(|outage| is_recent(outage.to));
            if !contact.asked_at.is_some_and(is_recent) {
                contact = Contact { outages: contact.outages, ..Contact::default() };
            }
            let report = HostReport { fetched: tally.fetched.sum(now), given: tally.given.sum(now), contact };
            (report.given > 0 || report.contact.asked_at.is_some() || !report.contact.outages.is_empty())
                .then(|| (host.to_string(), report))
        };
        self.0.load().iter().filter_map(report).collect()
    }

    fn of(&self, host: &Host) -> Arc<HostTally> {
        if let Some(tally) = self.0.load().get(host) {
            return tally.clone();
        }
        let (mut tally, now) = (Arc::<HostTally>::default(), now());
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

impl HostTally {
    fn contact(&self) -> MutexGuard<'_, Contact> {
        self.contact.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn limit_in(headers: &HeaderMap, now: u64) -> Option<Limit> {
    let until = limit_headers::reset(headers).map(|wait| now + wait.as_millis() as u64);
    Some(Limit {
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
        let (tally, used) = (Tally::default(), "quay.io".parse().unwrap());
        tally.given(&used, 7, false);
        for number in 0..2 * HOSTS_MAX {
            let trouble = Some((TroubleKind::Unavailable, "no such name".to_owned()));
            tally.asked(&format!("h{number}.example").parse().unwrap(), trouble, None);
        }
        let report = tally.report();
        assert_eq!((report.len(), report["quay.io"].given), (HOSTS_MAX, 7));
    }

    #[test]
    fn failures_that_follow_closely_are_one_outage() {
        let mut all = Vec::new();
        for (at, pulls) in [(0, 0), (OUTAGE_PAUSE, 1), (OUTAGE_PAUSE + 1, 1), (3 * OUTAGE_PAUSE, 0)] {
            Outage { from: at, to: at, pulls }.add_to(&mut all);
        }
        assert_eq!((all.len(), all[0]), (2, Outage { from: 0, to: OUTAGE_PAUSE + 1, pulls: 2 }));
    }
}
