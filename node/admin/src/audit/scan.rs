//! A time-limited scan of all members' audit logs, for interactive queries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};
use trow_api_admin::audit::filter::Filter;
use trow_api_admin::audit::record::{AuditRecord, kind};
use trow_api_admin::types::audit::AuditGap;
use trow_audit::peers::{AuditClient, AuditPeerError, AuditRequest};
use trow_audit::query::Query;
use trow_raft_state::StateError;
use trow_raft_types::NodeId;

/// The total read time for one response.
const SCAN_TIMEOUT: Duration = Duration::from_secs(4);
/// The time that a peer has to report the end of its audit log.
const END_QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of gaps reported. The newest are kept.
const GAPS_MAX: usize = 20;
/// How far records may be out of order because of clock skew between nodes, in milliseconds.
const CLOCK_SKEW_MAX: u64 = 60_000;

/// The scan for one response.
pub(super) struct Scan {
    trails: AuditClient,
    deadline: Instant,
    /// The gaps encountered, deduplicated.
    pub(super) gaps: Vec<AuditGap>,
}

impl Scan {
    /// Creates a scan whose timeout starts now.
    pub(super) fn new(trails: &AuditClient) -> Scan {
        Scan { trails: with_timeouts(trails), deadline: Instant::now() + SCAN_TIMEOUT, gaps: Vec::new() }
    }

    /// Visits each matching record up to `until` with its raw text, oldest first. Returns false on timeout.
    pub(super) async fn read(
        &mut self,
        filter: Filter,
        until: u64,
        visit: &mut (dyn FnMut(&AuditRecord<'_>, &[u8]) + Send),
    ) -> Result<bool, StateError> {
        let (mut query, deadline) = (Query::new(self.trails.clone(), filter), self.deadline);
        let read = async {
            query.begin().await?;
            let (mut has_more, mut piece) = (true, Vec::new());
            while has_more {
                piece.clear();
                has_more = query.step(&mut piece).await;
                for text in piece.split(|byte| *byte == b'\n') {
                    let Some(line) = AuditRecord::parse(text) else { continue };
                    match line.millis() {
                        _ if line.kind == kind::GAP => self.note_gap(&line),
                        time if time <= until => visit(&line, text),
                        time if time - until > CLOCK_SKEW_MAX => has_more = false,
                        _ => {}
                    }
                }
            }
            Ok(true)
        };
        timeout_at(deadline, read).await.unwrap_or(Ok(false))
    }

    fn note_gap(&mut self, line: &AuditRecord<'_>) {
        let node = Some(line.data.node.to_string()).filter(|node| !node.is_empty());
        let gap = AuditGap { time: line.time.to_string(), node, reason: line.data.reason.to_string() };
        match self.gaps.iter_mut().find(|known| (&known.node, &known.reason) == (&gap.node, &gap.reason)) {
            Some(known) => known.time = gap.time.max(known.time.clone()),
            None => self.gaps.push(gap),
        }
        self.gaps.sort_by(|a, b| b.time.cmp(&a.time));
        self.gaps.truncate(GAPS_MAX);
    }
}

/// Wraps the audit logs so that an unresponsive member times out quickly and is then skipped.
fn with_timeouts(trails: &AuditClient) -> AuditClient {
    let (ask, silent) = (trails.send.clone(), Arc::new(Mutex::new(BTreeSet::<NodeId>::new())));
    let ask = move |node, question| -> BoxFuture<'static, _> {
        let (ask, silent) = (ask.clone(), silent.clone());
        Box::pin(async move {
            let silent = || silent.lock();
            if silent().contains(&node) {
                return Err(AuditPeerError::Unreachable);
            }
            let patience =
                if matches!(question, AuditRequest::Ends { .. }) { END_QUERY_TIMEOUT } else { SCAN_TIMEOUT };
            timeout(patience, ask(node, question)).await.unwrap_or_else(|_| {
                silent().insert(node);
                Err(AuditPeerError::Unreachable)
            })
        })
    };
    AuditClient { scope: trails.scope.clone(), send: Arc::new(ask) }
}
