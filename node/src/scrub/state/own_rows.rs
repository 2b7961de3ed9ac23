//! Reading this node's rows, once for all who ask at about the same time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use trow_raft_consensus::Metadata;

use crate::blobs::repair::Limit;

/// What a reading found.
#[derive(Clone)]
pub(super) struct Reading {
    pub damage: Option<String>,
    /// How often the state had been replaced before. The reading says nothing about a later one.
    pub installs: u64,
    ended: Instant,
}

/// The last reading. Clones share it.
#[derive(Clone)]
pub(super) struct OwnRows {
    last: Arc<Mutex<Option<Reading>>>,
    limit: Arc<Limit>,
}

impl OwnRows {
    /// Reads no faster than `limit` allows.
    pub(super) fn new(limit: Arc<Limit>) -> OwnRows {
        OwnRows { last: Arc::default(), limit }
    }

    /// A reading of the present state that ended at most `max_age` before this call.
    pub(super) async fn read(&self, metadata: &Metadata, max_age: Duration) -> Reading {
        let asked = Instant::now();
        let mut last = self.last.clone().lock_owned().await;
        let installs = *metadata.snapshot_installs().borrow();
        let counts = |last: &Reading| {
            last.installs == installs && asked.saturating_duration_since(last.ended) <= max_age
        };
        if let Some(reading) = last.clone().filter(counts) {
            return reading;
        }
        // In a task, so that a peer that gives up and asks again does not begin a second reading beside this one.
        let (metadata, limit) = (metadata.clone(), self.limit.clone());
        let reading = tokio::spawn(async move {
            let pace = |bytes| limit.take(bytes);
            let damage = match metadata.verify_state(pace).await {
                // What a second reading does not find was not on the disk.
                Some(_) => metadata.verify_state(pace).await,
                None => None,
            };
            last.insert(Reading { damage, installs, ended: Instant::now() }).clone()
        });
        match reading.await {
            Ok(reading) => reading,
            // The runtime ends.
            Err(_) => std::future::pending().await,
        }
    }
}
