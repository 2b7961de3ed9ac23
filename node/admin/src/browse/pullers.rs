//! `GET image/pulls`: the users that recently pulled an image, according to the audit log.
//!
//! An audit log is read oldest first and may have millions of records. The query therefore reads
//! increasingly large windows for up to one second.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};
use trow_api_admin::audit::filter::Filter;
use trow_api_admin::audit::record::{AuditRecord, kind};
use trow_api_admin::endpoints::browse::GetImagePulls;
use trow_api_admin::types::browse::{ImagePuller, ImagePulls};
use trow_api_spec::image::resolve;
use trow_audit::peers::{AuditClient, AuditPeerError};
use trow_audit::query::Query;
use trow_raft_state::StateError;
use trow_raft_types::Reference;
use trow_raft_types::clock;

use super::image::reference;
use super::{PAGE, Repositories, Viewer};
use crate::error::AdminError;
use crate::images::not_found;
use crate::request::Request;
use crate::survey::SURVEY_TIMEOUT;

const HOURS: [u64; 3] = [1, 24, 7 * 24];
/// The timeout for one member's response, which leaves time for the others.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(400);
/// The maximum number of distinct users, addresses per user, and gaps.
const NAMES_MAX: usize = 1000;
const ADDRESSES_MAX: usize = 1000;
const GAPS_MAX: usize = 10;

/// The accumulated pulls of one manifest.
#[derive(Default)]
struct Tally {
    count: u64,
    by_tag: u64,
    pullers: BTreeMap<String, (ImagePuller, BTreeSet<String>)>,
    gaps: BTreeSet<String>,
}

pub(super) async fn get(r: Request<GetImagePulls, Repositories>) -> Result<ImagePulls, AdminError> {
    let state = &*r.state;
    let permissions = &r.permissions;
    let query = r.parameters()?;
    let (repo, reference) = (&query.name.repo, reference(&query.name)?);
    if !Viewer::with_cache(&r).sees(repo) {
        return Err(AdminError::Denied(format!("{} may not pull from {repo}", permissions.caller().name())));
    }
    let digest = resolve(&state.browse.metadata.local(), repo, &reference)?
        .ok_or_else(|| not_found(&query.name))?
        .to_string();
    let tag = if let Reference::Tag(tag) = &reference { Some(tag.as_str()) } else { None };
    let repo = repo.to_string().try_into().map_err(|why| AdminError::BadRequest(format!("name: {why}")))?;
    let filter = Filter { repo: Some(repo), types: vec![kind::PULLED.to_owned()], ..Filter::default() };
    let (trails, deadline, mut longest) =
        (with_timeout(&state.audit.logs), Instant::now() + SURVEY_TIMEOUT, (0, Tally::default()));
    for hours in HOURS {
        let since = clock::now().saturating_sub(hours * 3_600_000);
        let query = Query::new(trails.clone(), Filter { since, ..filter.clone() });
        let Ok(tally) = timeout_at(deadline, read(query, &digest, tag)).await else { break };
        longest = (hours, tally?);
    }
    let (hours, Tally { count, by_tag, pullers, gaps }) = longest;
    let mut pullers: Vec<ImagePuller> = pullers.into_values().map(|(puller, _)| puller).collect();
    pullers.sort_by_key(|puller| std::cmp::Reverse(puller.count));
    pullers.truncate(PAGE);
    let is_off = !state.audit.records_pulls;
    let gaps =
        is_off.then(|| "pulls are not recorded: audit.pulls = false".to_owned()).into_iter().chain(gaps);
    Ok(ImagePulls { hours, count, by_tag, pullers, gaps: gaps.collect() })
}

fn with_timeout(trails: &AuditClient) -> AuditClient {
    let ask = trails.send.clone();
    AuditClient {
        scope: trails.scope.clone(),
        send: Arc::new(move |node, question| {
            let answer = timeout(MEMBER_TIMEOUT, ask(node, question));
            Box::pin(async move { answer.await.unwrap_or(Err(AuditPeerError::Unreachable)) })
        }),
    }
}

async fn read(mut query: Query, digest: &str, tag: Option<&str>) -> Result<Tally, StateError> {
    query.begin().await?;
    let (mut tally, mut has_more) = (Tally::default(), true);
    while has_more {
        let mut lines = Vec::new();
        has_more = query.step(&mut lines).await;
        for line in lines.split(|byte| *byte == b'\n').filter_map(AuditRecord::parse) {
            if line.kind == kind::GAP && tally.gaps.len() < GAPS_MAX {
                tally.gaps.insert(line.data.reason.into_owned());
            } else if line.kind == kind::PULLED && line.data.digest == digest {
                tally.add(&line, tag);
            }
        }
    }
    Ok(tally)
}

impl Tally {
    fn add(&mut self, line: &AuditRecord<'_>, tag: Option<&str>) {
        let (who, from) = (line.data.who.to_string(), line.data.from.to_string());
        self.count += 1;
        self.by_tag += u64::from(tag == Some(&*line.data.tag));
        if self.pullers.len() == NAMES_MAX && !self.pullers.contains_key(&who) {
            return;
        }
        let first = ImagePuller { who: who.clone(), count: 0, last: String::new(), from: None, addresses: 0 };
        let (puller, addresses) = self.pullers.entry(who).or_insert((first, BTreeSet::new()));
        (puller.count, puller.last) = (puller.count + 1, line.time.to_string());
        puller.from = Some(from).filter(|from| !from.is_empty());
        if addresses.len() < ADDRESSES_MAX {
            addresses.extend(puller.from.clone());
        }
        puller.addresses = addresses.len() as u64;
    }
}
