//! `GET audit?order=newest`: a page of the most recent audit records.
//!
//! Audit logs can only be read forwards. The query therefore reads the last few minutes first, then
//! increasingly large earlier windows, until the page is full.

use std::collections::BTreeMap;
use std::str::FromStr;

use trow_api_admin::audit::filter::Filter;
use trow_api_admin::audit::record::{AuditRecord, kind};
use trow_api_admin::types::audit::AuditEventList;
use trow_raft_state::StateError;
use trow_raft_types::clock::now;

use super::scan::Scan;

/// The default and maximum page size.
const PAGE: usize = 100;
const PAGE_MAX: usize = 1000;
/// The size of the first window, in milliseconds.
const FIRST_SPAN: u64 = 10 * 60_000;
/// The size of the first window if the filter includes pulls, which may number thousands per second.
const FIRST_SPAN_OF_PULLS: u64 = 10_000;
/// The factor by which each further window grows.
const GROWTH: u64 = 12;

/// The requested page.
#[derive(Debug, PartialEq)]
pub(super) struct Page {
    n: usize,
    after: Option<Cursor>,
}

/// The position of a record: its timestamp, then its ID to order records within a millisecond.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cursor(u64, String);

impl Page {
    pub(super) fn new(n: Option<usize>, after: Option<Cursor>) -> Page {
        Page { n: n.unwrap_or(PAGE).clamp(1, PAGE_MAX), after }
    }
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let place =
            text.split_once(',').and_then(|(time, id)| Some(Cursor(time.parse().ok()?, id.to_owned())));
        place.ok_or("expected the `next` value of an earlier response")
    }
}

/// Reads one page of records.
pub(super) async fn page(mut scan: Scan, filter: Filter, page: Page) -> Result<AuditEventList, StateError> {
    let Page { n, after } = page;
    // Every record from `searched` onwards is in `found` or on an earlier page.
    let mut searched = after.unwrap_or(Cursor(u64::MAX, String::new()));
    let begun = searched.clone();
    let (mut found, mut complete) = (BTreeMap::<Cursor, Vec<u8>>::new(), true);
    let mut span = if filter.matches_type(kind::PULLED) { FIRST_SPAN_OF_PULLS } else { FIRST_SPAN };
    let first = Cursor(filter.since, String::new());
    while complete && found.len() < n && searched > first {
        let since = searched.0.min(now()).saturating_sub(span).max(filter.since);
        let (mut older, room) = (BTreeMap::new(), n + 1 - found.len());
        let mut keep = |line: &AuditRecord<'_>, text: &[u8]| {
            let place = Cursor(line.millis(), line.id.to_string());
            if place < searched {
                older.insert(place, text.to_vec());
            }
            if older.len() > room {
                older.pop_first();
            }
        };
        complete = scan.read(Filter { since, ..filter.clone() }, searched.0, &mut keep).await?;
        // A partially read window lacks its newest records, so it is discarded.
        if complete {
            found.append(&mut older);
            (searched, span) = (Cursor(since, String::new()), span.saturating_mul(GROWTH));
        }
    }
    let next = match found.len() > n {
        true => found.pop_first().and(found.keys().next().cloned()),
        // Without progress, the next request would only repeat this one.
        false => Some(searched).filter(|searched| *searched > first && *searched != begun),
    };
    Ok(AuditEventList {
        events: found.values().rev().filter_map(|text| serde_json::from_slice(text).ok()).collect(),
        next: next.map(|Cursor(time, id)| format!("{time},{id}")),
        gaps: scan.gaps,
        complete,
    })
}
