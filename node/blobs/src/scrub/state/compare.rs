//! Collects the voters' reports on their metadata, and serves this node's.
//!
//! There are two requests. Verifying the rows takes a long time. The hashes are requested from all voters at the
//! same moment, so that they have a log index in common. Versions without a scrub support neither request, and
//! count as unreachable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures::future::join_all;
use http::Method;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use trow_cluster::call::{CallError, CallResult, PeerCall, PeerCalls, route};
use trow_raft_consensus::Metadata;
use trow_raft_types::NodeId;

use super::decide::{Decision, HashReport, decide};
use super::verify_rows::{RowVerifier, Verification};
use crate::peers::LONG_TIMEOUT;
use crate::repair::RateLimiter;

/// How long to retry until enough voters report at the same index, and the delay between attempts.
const RETRY_DEADLINE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(250);
/// How long a node waits to catch up before it returns its hashes.
const CATCH_UP: Duration = Duration::from_secs(2);

/// The result of a comparison.
pub(super) struct ComparisonResult {
    pub decision: Decision,
    /// The corruption in this node's own rows, if any.
    pub corruption: Option<String>,
    /// Identifies the metadata that was compared. See [`Metadata::snapshot_installs`].
    pub installs: u64,
}

#[derive(Clone)]
pub(super) struct Comparison {
    metadata: Metadata,
    calls: PeerCalls,
    rows: RowVerifier,
}

impl Comparison {
    pub(super) fn new(metadata: Metadata, calls: PeerCalls, limit: Arc<RateLimiter>) -> Comparison {
        Comparison { metadata, calls, rows: RowVerifier::new(limit) }
    }

    /// Compares this node's metadata with the voters'. Rows verified within `max_age` are not read again.
    pub(super) async fn compare(&self, max_age: Duration) -> ComparisonResult {
        let (began, mut give_up) = (Instant::now(), None);
        loop {
            let (found, is_final) = self.compare_once(max_age + began.elapsed()).await;
            let is_late = *give_up.get_or_insert(Instant::now() + RETRY_DEADLINE) <= Instant::now();
            if (is_final || is_late) && found.installs == *self.metadata.snapshot_installs().borrow() {
                return found;
            }
            sleep(PAUSE).await;
        }
    }

    /// Runs one comparison. Also returns whether the result is final, so that a retry would not help.
    async fn compare_once(&self, max_age: Duration) -> (ComparisonResult, bool) {
        let (me, voters) = (self.metadata.id(), self.metadata.voters());
        let others: Vec<NodeId> = voters.iter().copied().filter(|node| *node != me).collect();
        let (Verification { corruption: damage, installs, .. }, whole) = tokio::join!(
            self.rows.verify(&self.metadata, max_age),
            self.request_all(&others, IsIntact(max_age.as_millis() as u64))
        );
        let cannot_vote =
            whole.iter().filter(|whole| matches!(whole, Ok(false) | Err(CallError::Unsupported)));
        let may_vote =
            voters.len() - cannot_vote.count() - usize::from(damage.is_some() && voters.contains(&me));

        // A partitioned node may have an outdated list of voters.
        let is_current = self.metadata.confirm(CATCH_UP).await.is_ok() && self.metadata.voters() == voters;
        let from = *self.metadata.applied().borrow();
        let hashes = self.request_all(&others, GetHashes(from)).await;
        let own =
            HashReport { node: me, is_intact: damage.is_none(), hashes: self.metadata.state_hashes(from) };
        let statements = others.into_iter().zip(whole).zip(hashes).filter_map(|((node, whole), hashes)| {
            Some(HashReport {
                node,
                is_intact: whole.ok()?,
                hashes: hashes.ok().filter(|_| is_current).unwrap_or_default(),
            })
        });
        let votes: Vec<HashReport> = statements.chain(voters.contains(&me).then(|| own.clone())).collect();
        let judgement = decide(&own, &votes, voters.len());
        let is_final =
            matches!(judgement, Decision::Agrees | Decision::Differs { .. }) || may_vote <= voters.len() / 2;
        (ComparisonResult { decision: judgement, corruption: damage, installs }, is_final)
    }

    async fn request_all<C: PeerCall<Handler = Self>>(
        &self,
        nodes: &[NodeId],
        request: C,
    ) -> Vec<CallResult<C>> {
        join_all(nodes.iter().map(|node| self.calls.call(*node, request.clone(), self))).await
    }

    /// Returns the routes for the two requests.
    pub(super) fn router(&self) -> Router {
        route::<IsIntact>(self.clone()).merge(route::<GetHashes>(self.clone()))
    }
}

/// Checks a voter's rows, unless they were verified within this many milliseconds.
#[derive(Clone, Serialize, Deserialize)]
struct IsIntact(u64);

impl PeerCall for IsIntact {
    type Response = bool;
    type Handler = Comparison;
    const METHOD: Method = Method::GET;
    const PATH: &str = "/scrub/whole/{max_age_ms}";
    const TIMEOUT: Duration = LONG_TIMEOUT;

    async fn handle(self, here: &Comparison) -> Result<bool, String> {
        Ok(here.rows.verify(&here.metadata, Duration::from_millis(self.0)).await.corruption.is_none())
    }
}

/// Requests a voter's state hashes from this log index on.
#[derive(Clone, Serialize, Deserialize)]
struct GetHashes(u64);

impl PeerCall for GetHashes {
    type Response = BTreeMap<u64, u64>;
    type Handler = Comparison;
    const METHOD: Method = Method::GET;
    const PATH: &str = "/scrub/hashes/{from}";
    const TIMEOUT: Duration = CATCH_UP.saturating_mul(2);

    async fn handle(self, here: &Comparison) -> Result<BTreeMap<u64, u64>, String> {
        // A node that does not catch up has no hashes to return.
        let _ = timeout(CATCH_UP, here.metadata.applied().wait_for(|applied| *applied >= self.0)).await;
        Ok(here.metadata.state_hashes(self.0))
    }
}
