//! `GET cache/registries`: cache statistics per upstream registry, summed over all members.

use std::collections::BTreeMap;

use trow_api_admin::endpoints::cache::ListUpstreams;
use trow_api_admin::types::cache::{
    ReadCacheSummary, UpstreamFailureStatus, UpstreamList, UpstreamOutage, UpstreamRateLimit, UpstreamSummary,
};
use trow_api_spec::UpstreamName;
use trow_cache::upstream::stats::{HostHealth, Outage};
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::clock::{now, timestamp};
use trow_raft_types::name::CACHED_PREFIX;

use super::{Cache, recent};
use crate::error::AdminError;
use crate::metadata::read_or_stale;
use crate::request::Request;
use crate::stats::UpstreamTraffic;

/// How long a rate limit without a reset time is shown, in milliseconds. This is Docker Hub's window.
const RATE_LIMIT_WINDOW: u64 = 6 * 3_600_000;

/// Queries all members and combines their statistics with the metadata.
pub(super) async fn registries(r: Request<ListUpstreams, Cache>) -> Result<UpstreamList, AdminError> {
    let observer = &r.state.stats;
    let ((view, stale), answers) =
        tokio::join!(read_or_stale(&observer.metadata), observer.query_all::<UpstreamTraffic>());
    let (answers, mut images) = (answers?, blocking(move || images_by_host(&view)).await?);
    for host in
        answers.members.iter().flat_map(|(_, traffic)| traffic.hosts.keys().chain(traffic.kept.keys()))
    {
        images.entry(host.clone()).or_default();
    }
    let mut registries: Vec<_> =
        images.into_iter().map(|(host, images)| registry(host, images, &answers.members)).collect();
    registries.sort_by_key(|registry| std::cmp::Reverse(registry.given_bytes));
    let named =
        |(node, traffic): (String, UpstreamTraffic)| Some(ReadCacheSummary { node, ..traffic.read_cache? });
    let read_caches = answers.members.into_iter().filter_map(named).collect();
    Ok(UpstreamList {
        since: timestamp(answers.since),
        registries,
        silent: answers.unreachable,
        stale,
        read_caches,
    })
}

fn images_by_host(view: &View) -> Result<BTreeMap<String, u64>, StateError> {
    let mut images = BTreeMap::new();
    recent::each_image(view, CACHED_PREFIX, &mut |image| {
        if let Some(name) = UpstreamName::from_stored(&image.repo) {
            *images.entry(name.host().to_string()).or_default() += 1;
        }
    })?;
    Ok(images)
}

fn registry(host: String, images: u64, told: &[(String, UpstreamTraffic)]) -> UpstreamSummary {
    let reports: Vec<_> =
        told.iter().filter_map(|(node, traffic)| Some((node, traffic.hosts.get(&host)?))).collect();
    let contacts: Vec<&HostHealth> = reports.iter().map(|(_, report)| &report.contact).collect();
    // Different nodes fetch different repositories. The latest request best reflects the registry's status.
    let last = reports.iter().max_by_key(|(_, report)| report.contact.asked_at);
    let error = last.and_then(|(node, report)| {
        let trouble = report.contact.trouble.clone()?;
        let (kind, since) = (trouble.kind, timestamp(trouble.since));
        Some(UpstreamFailureStatus { kind, since, why: trouble.why, node: (*node).clone() })
    });
    let limit = contacts.iter().filter_map(|contact| contact.limit).max_by_key(|limit| limit.at);
    let limit =
        limit.filter(|limit| now() < limit.until.unwrap_or(limit.at.saturating_add(RATE_LIMIT_WINDOW)));
    UpstreamSummary {
        images,
        bytes: told.iter().filter_map(|(_, traffic)| traffic.kept.get(&host)).sum(),
        fetched_bytes: reports.iter().map(|(_, report)| report.fetched).sum(),
        given_bytes: reports.iter().map(|(_, report)| report.given).sum(),
        outages: outages(&contacts),
        asked_at: last.and_then(|(_, report)| report.contact.asked_at).map(timestamp),
        limit: limit.map(|limit| UpstreamRateLimit {
            left: limit.left,
            of: limit.of,
            until: limit.until.map(timestamp),
        }),
        error,
        host,
    }
}

/// Merges the members' outages. One node may see the failure while others serve clients from the cache.
fn outages(contacts: &[&HostHealth]) -> Vec<UpstreamOutage> {
    let mut seen: Vec<Outage> = contacts.iter().flat_map(|contact| &contact.outages).copied().collect();
    seen.sort_by_key(|outage| outage.from);
    let mut merged = Vec::new();
    seen.into_iter().for_each(|outage| outage.add_to(&mut merged));
    let document =
        |Outage { from, to, pulls }| UpstreamOutage { from: timestamp(from), to: timestamp(to), pulls };
    merged.into_iter().map(document).collect()
}
