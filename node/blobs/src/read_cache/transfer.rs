//! Runs one fill of the read cache.
//!
//! The fill reads from the source that the tracker assigns. If that source fails, it requests another and resumes
//! at the same offset. Without an assignment, it reads from the nodes that store the blob.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;
use trow_api_oci::upstreams::PullError;
use trow_raft_types::NodeId;

use super::tracker::Announcer;
use super::{FillKey, FillSources, ReadCache, RunningFill};
use crate::fill::{Sink, SinkError, TransferError};
use crate::read::resuming::{Interruption, Source};
use crate::store::StoreError;

/// The number of assigned sources that may fail before the tracker is no longer consulted.
const FAILURES_MAX: usize = 6;
/// How long an assigned source may take to respond. It may be waiting for its own first bytes.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// The `Retry-After` for the clients of a fill whose sources failed.
const RETRY: Duration = Duration::from_secs(2);

/// Fills the cache, then removes the fill from the table and reports the result to the tracker.
pub(super) async fn run<S: FillSources>(cache: ReadCache, key: FillKey, fill: Arc<RunningFill>, sources: S) {
    let announcer = Announcer::new(cache.clone(), key.clone());
    let mut sources =
        Assigned { sources, announcer, fill: Arc::clone(&fill), assigned: None, failed: Vec::new() };
    let mut sink = Sink::new(&fill.data);
    let filled = fill_cache(&cache, &key, &mut sink, &mut sources).await;
    cache.inner.fills.lock().remove(&key);
    cache.inner.fill_ended.send_replace(());
    let is_complete = filled.map_err(|error| fill.data.fail(error)).is_ok();
    drop(sink);
    sources.announcer.finish(is_complete).await;
}

/// Returns [`PullError::Failed`] if this node is at fault, so that readers continue without the cache.
async fn fill_cache<S: FillSources>(
    cache: &ReadCache,
    key: &FillKey,
    sink: &mut Sink<'_>,
    sources: &mut Assigned<S>,
) -> Result<(), PullError> {
    let failed = |error: SinkError| sink_failed(key, error, &[]);
    let mut senders = Vec::new();
    let staged = cache.inner.store.stage_copy(&key.digest, key.size).await;
    sink.open_file(staged.map_err(|error| failed(error.into()))?)
        .await
        .map_err(|error| failed(error.into()))?;
    while sink.offset() < key.size {
        let at = sink.offset();
        let mut source = sources.open(at..key.size).await.map_err(source_failed)?;
        senders.push(source.node);
        match sink.copy_from(&mut source.body).await {
            Ok(()) => {}
            Err(TransferError::Interrupted(error)) if !source.may_resume => return Err(source_failed(error)),
            Err(TransferError::Interrupted(error)) => {
                let (node, made_progress) = (source.node, sink.offset() > at);
                let interruption =
                    Interruption { node, at: sink.offset(), made_progress, why: error.to_string() };
                sources.on_interrupted(interruption).map_err(source_failed)?;
            }
            Err(TransferError::TooLong) => return Err(sink_failed(key, SinkError::DigestMismatch, &senders)),
            Err(TransferError::TooSlow) => return Err(PullError::Failed),
            Err(TransferError::Sink(error)) => return Err(failed(error)),
        }
    }
    let mut staged =
        sink.finish().await.map_err(|error| sink_failed(key, error, &senders))?.ok_or(PullError::Failed)?;
    staged.set_origin(sources.sources.on_verified());
    staged.keep_copy();
    Ok(())
}

fn sink_failed(key: &FillKey, error: SinkError, senders: &[NodeId]) -> PullError {
    let digest = &key.digest;
    match error {
        SinkError::DigestMismatch => {
            tracing::error!(%digest, ?senders, "blob from peers does not match its digest, download aborted");
            return PullError::Bad(format!(
                "the content from other nodes does not match the digest {digest}"
            ));
        }
        SinkError::Store(StoreError::NoSpace) | SinkError::Discarded => {
            tracing::debug!(%digest, "no space in the read cache");
        }
        SinkError::Store(error) => {
            tracing::warn!(%digest, cause = &error as &dyn std::error::Error, "failed to write to the read cache");
        }
    }
    PullError::Failed
}

/// Passes an upstream's error on to the clients.
fn source_failed(error: io::Error) -> PullError {
    match error.downcast::<PullError>() {
        Ok(PullError::Failed) => {
            PullError::Unavailable { why: "the blob's source failed".to_owned(), retry: RETRY }
        }
        Ok(error) => error,
        Err(error) => PullError::Unavailable { why: error.to_string(), retry: RETRY },
    }
}

/// Tries the sources that the tracker assigns before those of `S`.
struct Assigned<S> {
    sources: S,
    announcer: Announcer,
    fill: Arc<RunningFill>,
    /// The current source, if the tracker assigned it.
    assigned: Option<NodeId>,
    failed: Vec<NodeId>,
}

impl<S: FillSources> Assigned<S> {
    async fn open(&mut self, range: Range<u64>) -> io::Result<Source> {
        self.fill.is_opening_source.store(true, Ordering::Relaxed);
        let source = match self.open_assigned(&range).await {
            Some(source) => source,
            None => self.sources.open(range).await?,
        };
        self.fill.is_opening_source.store(false, Ordering::Relaxed);
        self.fill.origin.get_or_init(|| self.sources.origin());
        Ok(source)
    }

    async fn open_assigned(&mut self, range: &Range<u64>) -> Option<Source> {
        while self.failed.len() < FAILURES_MAX {
            let node = self.announcer.request_source(self.sources.seeds(), self.failed.clone()).await?;
            if let Ok(Some(source)) = timeout(OPEN_TIMEOUT, self.sources.open_peer(node, range.clone())).await
            {
                self.assigned = Some(node);
                return Some(source);
            }
            self.failed.push(node);
        }
        None
    }

    fn on_interrupted(&mut self, interruption: Interruption) -> io::Result<()> {
        let Some(node) = self.assigned.take() else { return self.sources.on_interrupted(interruption) };
        let Interruption { at, why, .. } = interruption;
        tracing::debug!(%node, digest = %self.fill.data.digest, at, why, "blob transfer from peer interrupted");
        self.failed.push(node);
        Ok(())
    }
}
