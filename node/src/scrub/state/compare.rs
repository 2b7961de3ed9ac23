//! Gathers what the voters say of their states, and says it of this one.
//!
//! There are two questions. Whether the rows are whole takes long to answer; hashes are asked of all at one moment, so
//! that they have an index in common. Versions without a scrub answer neither, and count like silent voters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::routing::get;
use axum::{Json, Router};
use futures::future::join_all;
use http::Request;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};
use trow_raft_consensus::Metadata;
use trow_raft_types::NodeId;

use super::judge::{Judgement, Statement, judge};
use super::own_rows::{OwnRows, Reading};
use crate::blobs::peers::wire::Fault;
use crate::blobs::peers::{LONG, PeerBlobs, PeerError};
use crate::blobs::repair::Limit;

/// How long it is tried to get the statements of enough voters at one index, and the pause in between.
const PATIENCE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(250);
/// How long a node waits to catch up before it gives its hashes.
const CATCH_UP: Duration = Duration::from_secs(2);

/// What a comparison found.
pub(super) struct Finding {
    pub judgement: Judgement,
    /// What is wrong with this node's own rows.
    pub damage: Option<String>,
    /// Which state it is about; see [`Metadata::installed`].
    pub installs: u64,
}

#[derive(Clone)]
pub(super) struct Comparison {
    metadata: Metadata,
    peers: PeerBlobs,
    rows: OwnRows,
}

impl Comparison {
    pub(super) fn new(metadata: Metadata, peers: PeerBlobs, limit: Arc<Limit>) -> Comparison {
        Comparison { metadata, peers, rows: OwnRows::new(limit) }
    }

    /// Compares this node's state with the voters'. Rows that were read within `max_age` are not read again.
    pub(super) async fn compare(&self, max_age: Duration) -> Finding {
        let (began, mut give_up) = (Instant::now(), None);
        loop {
            let (found, is_final) = self.once(max_age + began.elapsed()).await;
            let is_late = *give_up.get_or_insert(Instant::now() + PATIENCE) <= Instant::now();
            if (is_final || is_late) && found.installs == *self.metadata.snapshot_installs().borrow() {
                return found;
            }
            sleep(PAUSE).await;
        }
    }

    /// Also returns whether asking again would be of no use.
    async fn once(&self, max_age: Duration) -> (Finding, bool) {
        let (me, voters) = (self.metadata.id(), self.metadata.voters());
        let others: Vec<NodeId> = voters.iter().copied().filter(|node| *node != me).collect();
        let path = format!("/scrub/whole/{}", max_age.as_millis());
        let (Reading { damage, installs, .. }, whole) =
            tokio::join!(self.rows.read(&self.metadata, max_age), self.ask::<bool>(&others, &path, LONG));
        let cannot_vote =
            whole.iter().filter(|whole| matches!(whole, Ok(false) | Err(PeerError::Fault(Fault::Unknown))));
        let may_vote =
            voters.len() - cannot_vote.count() - usize::from(damage.is_some() && voters.contains(&me));

        // A node that is cut off may not know who the voters are by now.
        let is_current = self.metadata.confirm(CATCH_UP).await.is_ok() && self.metadata.voters() == voters;
        let from = *self.metadata.applied().borrow();
        let hashes = self.ask(&others, &format!("/scrub/hashes/{from}"), 2 * CATCH_UP).await;
        let own =
            Statement { node: me, is_whole: damage.is_none(), hashes: self.metadata.state_hashes(from) };
        let statements = others.into_iter().zip(whole).zip(hashes).filter_map(|((node, whole), hashes)| {
            Some(Statement {
                node,
                is_whole: whole.ok()?,
                hashes: hashes.ok().filter(|_| is_current).unwrap_or_default(),
            })
        });
        let votes: Vec<Statement> = statements.chain(voters.contains(&me).then(|| own.clone())).collect();
        let judgement = judge(&own, &votes, voters.len());
        let is_final = matches!(judgement, Judgement::Agrees | Judgement::Differs { .. })
            || may_vote <= voters.len() / 2;
        (Finding { judgement, damage, installs }, is_final)
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        nodes: &[NodeId],
        path: &str,
        limit: Duration,
    ) -> Vec<Result<T, PeerError>> {
        join_all(nodes.iter().map(|node| self.peers.ask(*node, limit, Request::get(path), Body::empty())))
            .await
    }

    /// Answers the two questions.
    pub(super) fn router(&self) -> Router {
        Router::new()
            .route("/scrub/whole/{max_age_ms}", get(whole))
            .route("/scrub/hashes/{from}", get(hashes))
            .with_state(self.clone())
    }
}

async fn whole(State(here): State<Comparison>, Path(max_age_ms): Path<u64>) -> Json<bool> {
    Json(here.rows.read(&here.metadata, Duration::from_millis(max_age_ms)).await.damage.is_none())
}

async fn hashes(State(here): State<Comparison>, Path(from): Path<u64>) -> Json<BTreeMap<u64, u64>> {
    // If it does not catch up, it has none to give.
    let _ = timeout(CATCH_UP, here.metadata.applied().wait_for(|applied| *applied >= from)).await;
    Json(here.metadata.state_hashes(from))
}
