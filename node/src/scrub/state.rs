//! The state's part of the scrub: this node's metadata is checked, compared with the voters', and fetched anew if it is
//! the odd one.
//!
//! - **Invariant:** a state is replaced only if a majority of the voters have whole rows and one hash at one log index,
//!   and this node has another hash there or damaged rows (`judge`).
//! - **Invariant:** from that verdict until the state is right again, no client is answered (`refuse`).
//! - **Invariant:** no blob is deleted by a state that is known to be wrong.

mod compare;
mod judge;
mod own_rows;
mod refuse;
mod report;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use tokio::sync::Mutex;
use tokio::time::sleep;
use trow_raft_consensus::Metadata;
use trow_raft_disk::atomic_file;
use trow_raft_types::NodeId;

use super::record::Record;
use crate::blobs::peers::PeerBlobs;
use crate::blobs::repair::Limit;
use crate::blobs::store::{Store, blocking};
use compare::Comparison;
use judge::Judgement;
use trow_api_admin::types::scrub::{StateReport, Verdict};

/// The file whose presence says that the state was fetched anew.
const FETCHED: &str = "state-fetched";
/// How often a state is compared again that is not known to be right.
const AGAIN: Duration = Duration::from_secs(30);
/// Rows are not read again for that if they were within this time.
pub(super) const LATELY: Duration = Duration::from_secs(24 * 3600);
/// The same when a member has refused the state, which it does again and again if it lacks room.
const AFTER_REFUSAL: Duration = Duration::from_secs(300);
/// How often each member is asked for its state in one go, and the pause in between.
const TRIES: usize = 5;
const PAUSE: Duration = Duration::from_secs(1);

/// Looks after the state of one node. Cheap to clone.
#[derive(Clone)]
pub struct StateScrub {
    metadata: Metadata,
    store: Store,
    comparison: Comparison,
    /// `scrub.rate`, which the blobs share: other members have the rows read at any time.
    pub(super) limit: Arc<Limit>,
    dir: PathBuf,
    report: Record<StateReport>,
    /// What the report says about that, for every request to look at.
    refuses: Arc<AtomicBool>,
    /// Whether the state was fetched anew. Locked during a check.
    was_fetched: Arc<Mutex<bool>>,
}

impl StateScrub {
    /// Goes on from what is noted in `dir`. That is the directory of consensus, so the notes go when the state goes.
    pub fn open(dir: &Path, metadata: Metadata, store: Store, peers: PeerBlobs, rate: u64) -> StateScrub {
        let limit = Arc::new(Limit::new(rate));
        let scrub = StateScrub {
            comparison: Comparison::new(metadata.clone(), peers, limit.clone()),
            limit,
            metadata,
            store,
            dir: dir.to_owned(),
            report: Record::open(dir),
            refuses: Arc::default(),
            was_fetched: Arc::new(Mutex::new(dir.join(FETCHED).exists())),
        };
        scrub.act_on(&scrub.report());
        scrub
    }

    /// What the last check found.
    pub fn report(&self) -> StateReport {
        self.report.get()
    }

    /// Checks the file of the Raft log, and returns what is corrupt in it.
    pub(super) async fn check_log(&self) -> Option<String> {
        self.metadata.verify_log().await
    }

    /// What other nodes ask in order to compare.
    pub(super) fn peer_router(&self) -> Router {
        self.comparison.router()
    }

    /// Checks again and again while something is open or a member refuses the state, and gives leadership away while the state is wrong.
    pub async fn run(self) {
        let check_again = async {
            loop {
                if self.report().verdict != Verdict::Sound {
                    self.check(LATELY).await;
                }
                sleep(AGAIN).await;
            }
        };
        let never_lead = async {
            loop {
                self.report.until(StateReport::refuses_clients).await;
                self.metadata.transfer_leadership().await;
                sleep(PAUSE).await;
            }
        };
        // A leader with a damaged row would otherwise keep every newcomer out until the next scrub.
        let check_when_refused = async {
            let mut seen = 0;
            loop {
                let refusals = self.metadata.snapshot_rejections();
                if std::mem::replace(&mut seen, refusals) < refusals {
                    self.check(AFTER_REFUSAL).await;
                }
                sleep(PAUSE).await;
            }
        };
        tokio::join!(check_again, never_lead, check_when_refused);
    }

    /// Checks the state, and fetches it anew if it must and may. Rows that were read within `max_age` are not read again.
    pub(super) async fn check(&self, max_age: Duration) -> StateReport {
        let mut was_fetched = self.was_fetched.lock().await;
        let found = self.comparison.compare(max_age).await;
        let report = self.note(report::after(self.report(), &found, *was_fetched)).await;
        let (Judgement::Differs { majority, .. }, false) = (&found.judgement, *was_fetched) else {
            return report;
        };
        if let Err(cause) = self.fetch(majority, found.installs).await {
            tracing::error!(cause, "failed to resync metadata, will retry");
            return report;
        }
        *was_fetched = true;
        let dir = self.dir.clone();
        if let Err(error) = blocking(move || atomic_file::write(&dir, FETCHED, b"")).await {
            tracing::warn!(cause = %error, "failed to record metadata resync");
        }
        let now = self
            .note(report::after(StateReport::default(), &self.comparison.compare(LATELY).await, true))
            .await;
        if now.problem().is_some() {
            now
        } else {
            StateReport { verdict: Verdict::Replaced, damaged: false, ..report }
        }
    }

    /// Takes the state of one of the `majority`.
    async fn fetch(&self, majority: &[NodeId], installs: u64) -> Result<(), String> {
        let mut why = "no other voter accepted the leadership".to_owned();
        for node in majority.repeat(TRIES) {
            if *self.metadata.snapshot_installs().borrow() != installs {
                return Err("the leader sent a snapshot in the meantime".to_owned());
            }
            // `run` hands over.
            if self.metadata.leadership().leader != Some(self.metadata.id()) {
                match self.metadata.fetch_state(node, installs).await {
                    Ok(()) => {
                        tracing::warn!(from = %node, "replaced corrupt metadata with a snapshot from a peer");
                        return Ok(());
                    }
                    Err(error) => why = format!("{node}: {error}"),
                }
            }
            sleep(PAUSE).await;
        }
        Err(why)
    }

    async fn note(&self, report: StateReport) -> StateReport {
        let before = self.report();
        self.act_on(&report);
        self.report.change(|noted| *noted = report.clone());
        if (before.verdict, before.damaged) != (report.verdict, report.damaged) {
            if let Some((what, remedy)) = report.problem() {
                tracing::error!("this node {what}; to do: {remedy}");
            }
            self.report.save().await;
        }
        report
    }

    fn act_on(&self, report: &StateReport) {
        self.refuses.store(report.refuses_clients(), Ordering::Relaxed);
        self.store.keep_everything(report.damaged || report.refuses_clients());
    }
}
