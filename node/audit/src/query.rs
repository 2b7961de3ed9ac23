//! Merges the audit logs of all members by time.
//!
//! Change records arrive in log order, each entry from one member that has it. Request records come from every
//! member. No ID is therefore returned twice, and the only state is a cursor and a page for each source.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use futures::future::join_all;
use trow_api_admin::audit::filter::Filter;
use trow_api_admin::audit::record::{AuditRecord, kind};
use trow_raft_state::StateError;
use trow_raft_types::clock;
use trow_raft_types::{ClusterId, NodeId};

use super::ChangePage;
use super::change_page::is_removal;
use super::peers::{AuditClient, AuditPeerError, AuditRequest, AuditResponse, QueryScope};
use super::request_files::Cursor;

/// An audit log query. It runs in rounds, each of which reads up to the members' positions at its start.
pub struct Query {
    trails: AuditClient,
    filter: Filter,
    roster: QueryScope,
    changes: Changes,
    requests: BTreeMap<NodeId, Requests>,
    /// The members that failed in this round. `reported` has those whose gaps the previous round reported.
    failed: BTreeMap<NodeId, AuditPeerError>,
    reported: BTreeSet<NodeId>,
    /// Gaps that members could not write, which are emitted at the end of the round.
    unwritten: Vec<(NodeId, String)>,
}

/// Buffered records waiting to be merged, with their times.
type Page = VecDeque<(u64, String)>;

#[derive(Default)]
struct Changes {
    /// The number of replaced clusters that have been read completely.
    era: usize,
    after: u64,
    end: u64,
    page: Page,
}

#[derive(Default)]
struct Requests {
    from: Cursor,
    end: Cursor,
    page: Page,
}

impl Query {
    /// Creates a query. No round has started yet.
    pub fn new(trails: AuditClient, filter: Filter) -> Query {
        let (roster, changes, requests, silent, told, unwritten) = Default::default();
        Query { trails, filter, roster, changes, requests, failed: silent, reported: told, unwritten }
    }

    /// Starts a round, continuing where the previous one ended.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub async fn begin(&mut self) -> Result<(), StateError> {
        self.roster = (self.trails.scope)()?;
        let QueryScope { members, cluster, .. } = &self.roster;
        self.requests.retain(|node, _| members.iter().any(|(member, _)| member == node));
        let asked = members
            .iter()
            .map(|(node, _)| (self.trails.send)(*node, AuditRequest::Ends { cluster: *cluster }));
        for ((node, _), answer) in members.iter().zip(join_all(asked).await) {
            let Ok(AuditResponse::Ends { changes, requests, gaps }) = answer else {
                self.failed.insert(*node, answer.err().unwrap_or(AuditPeerError::Unreachable));
                continue;
            };
            self.changes.end = self.changes.end.max(changes);
            if self.wants_requests() {
                self.requests.entry(*node).or_default().end = requests;
                self.unwritten.extend(gaps.into_iter().map(|gap| (*node, gap)));
            }
        }
        Ok(())
    }

    /// Performs a bounded part of the round and appends the next records to `out`. Returns whether work remains.
    pub async fn step(&mut self, out: &mut Vec<u8>) -> bool {
        if self.needs_change_page() {
            self.fetch_changes().await;
        } else if let Some(node) = self.node_needing_page() {
            self.fetch_requests(node).await;
        }
        // The earliest record is known only while a page is buffered for every source that has more records.
        while !self.needs_change_page() && self.node_needing_page().is_none() {
            let pages = self.requests.values_mut().map(|requests| &mut requests.page);
            let pages = [&mut self.changes.page].into_iter().chain(pages).filter(|page| !page.is_empty());
            let Some((_, line)) = pages.min_by_key(|page| page[0].0).and_then(Page::pop_front) else {
                self.end_round(out);
                return false;
            };
            out.extend([line.as_bytes(), b"\n"].concat());
        }
        true
    }

    fn wants_requests(&self) -> bool {
        kind::REQUESTS.iter().chain(&[kind::GAP]).any(|kind| self.filter.matches_type(kind))
    }

    fn needs_change_page(&self) -> bool {
        let Changes { era, after, end, page } = &self.changes;
        page.is_empty() && (*era < self.roster.replaced.len() || after < end)
    }

    fn node_needing_page(&self) -> Option<NodeId> {
        let lacks = |(node, requests): &(&NodeId, &Requests)| {
            requests.page.is_empty() && requests.from < requests.end && !self.failed.contains_key(node)
        };
        self.requests.iter().find(lacks).map(|(node, _)| *node)
    }

    async fn fetch_changes(&mut self) {
        let Changes { era, after, .. } = self.changes;
        let replaced = self.roster.replaced.get(era).map(|(cluster, _)| *cluster);
        let cluster = replaced.unwrap_or(self.roster.cluster);
        let nodes = self.roster.members.iter().map(|(node, _)| *node);
        let nodes: Vec<NodeId> = nodes.filter(|node| !self.failed.contains_key(node)).collect();
        let found = self.trails.changes(&nodes, cluster, after, &self.filter).await;
        self.failed.extend(found.failed);
        match found.page {
            ChangePage::Lines { lines, through } => {
                lines.into_iter().for_each(|text| self.add_change(cluster, text));
                self.changes.after = through;
            }
            ChangePage::Missing(gap) => {
                let why = match era > 0 && after == 0 {
                    true => {
                        "this cluster was created by a recovery or restore, so its content may not match the earlier records"
                    }
                    false => &gap.why,
                };
                self.add_change(
                    cluster,
                    AuditRecord::gap_in_log(cluster, (after, gap.through), gap.time, why).to_json(),
                );
                self.changes.after = gap.through;
            }
            ChangePage::End if replaced.is_some() => (self.changes.era, self.changes.after) = (era + 1, 0),
            // The only member with later entries has become unreachable.
            ChangePage::End => self.changes.end = after,
        }
    }

    fn add_change(&mut self, cluster: ClusterId, text: String) {
        let Some(line) = AuditRecord::parse(text.as_bytes()) else { return };
        let time = line.millis();
        let gone = (is_removal(&line) && self.wants_requests() && time >= self.filter.since).then(|| {
            let why = format!("{} was removed, along with its request records", line.subject);
            AuditRecord {
                id: format!("gap.{}", line.id).into(),
                ..AuditRecord::gap(cluster, &line.subject, time, why)
            }
            .to_json()
        });
        let wanted = self.filter.matches(&line).then_some(text);
        self.changes.page.extend(wanted.into_iter().chain(gone).map(|text| (time, text)));
    }

    async fn fetch_requests(&mut self, node: NodeId) {
        let requests = self.requests.entry(node).or_default();
        let question = AuditRequest::Requests { from: requests.from, filter: self.filter.clone() };
        match (self.trails.send)(node, question).await {
            Ok(AuditResponse::Requests(page)) if page.next > requests.from => {
                let timed = |text: String| Some((AuditRecord::parse(text.as_bytes())?.millis(), text));
                (requests.page, requests.from) =
                    (page.lines.into_iter().filter_map(timed).collect(), page.next);
            }
            answer => drop(self.failed.insert(node, answer.err().unwrap_or(AuditPeerError::Unreachable))),
        }
    }

    /// Reports missing records, once for as long as the condition lasts.
    fn end_round(&mut self, out: &mut Vec<u8>) {
        let mut gaps = std::mem::take(&mut self.unwritten);
        for (node, name) in &self.roster.members {
            if let Some(why) = self.failed.remove(node) {
                let why = format!(
                    "{name} {why}: its request records are missing, as are changes that only it recorded"
                );
                gaps.push((*node, AuditRecord::gap(self.roster.cluster, name, clock::now(), why).to_json()));
            }
        }
        for (_, gap) in gaps.iter().filter(|(node, _)| !self.reported.contains(node)) {
            out.extend([gap.as_bytes(), b"\n"].concat());
        }
        self.reported = gaps.into_iter().map(|(node, _)| node).collect();
    }
}
