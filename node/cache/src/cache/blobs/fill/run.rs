//! Runs a fill by copying data from its sources to the sink.
//!
//! An interrupted transfer resumes at the same offset, and the fill fails after a few attempts without progress.
//! If the upstream's body does not arrive at all, it fails sooner, so that another node can try.
//! A fill continues without readers, unless the source has stalled or the blob cannot be stored. The blob is
//! stored only if it matches its digest.

use std::collections::VecDeque;
use std::error::Error;
use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use tokio::time::{sleep, timeout};
use trow_api_oci::ByteStream;
use trow_api_oci::upstreams::PullError;
use trow_blobs::fill::{Fill, MIN_PROGRESS, Sink, SinkError, TransferError};
use trow_blobs::store::{PersistError, StoreError};
use trow_raft_types::{NodeId, RepoName};

use super::UpstreamFill;
use super::sources::{OpenedSource, SentBy, Sources};
use crate::cache::blobs::upstream::OpenError;
use crate::cache::local_blobs::LocalBlobs;

/// The maximum number of consecutive attempts that yield fewer than [`MIN_PROGRESS`] bytes.
const ATTEMPTS_MAX: u32 = 5;
/// The number of attempts to get the start of a blob, if another node can try too. Together they make as many as one
/// node alone.
const START_ATTEMPTS: u32 = ATTEMPTS_MAX.div_ceil(2);
/// The delay before the first retry, which doubles with each further one.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// The longest `Retry-After` that a fill waits for, since its readers wait too.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5);
/// How long to wait for the end of a body that had no `Content-Length`.
const EOF_TIMEOUT: Duration = Duration::from_millis(200);

/// The outcome of a fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FillOutcome {
    /// The blob is stored. `from_node` is set if some of its bytes came from another node.
    Stored { from_node: bool },
    /// All bytes were forwarded, and the blob is not stored.
    PassedThrough,
    /// The fill failed, and its readers received the error.
    Failed,
}

/// Fetches the blob for all readers, and stores it in `local`.
pub async fn run(fill: &UpstreamFill, sources: &Sources, local: &LocalBlobs) -> FillOutcome {
    let (data, sink) = (&*fill.data, Sink::new(&fill.data));
    let nodes = sources.nodes_with(fill).await;
    let mut download = Download { fill, data, sources, local, nodes, sink, from_node: false, origin: None };
    let (egress, host) = (sources.upstream.registries.egress(), fill.name.host());
    let outcome = match download.copy_all().await {
        Ok(()) => {
            if !download.from_node {
                egress.record_download(host, data.digest, data.size);
            }
            download.store().await
        }
        Err(error @ PullError::Egress { .. }) => {
            egress.record_failed_download(host, data.digest);
            Err(error)
        }
        Err(error) => Err(error),
    };
    outcome.unwrap_or_else(|error| {
        data.fail(error);
        FillOutcome::Failed
    })
}

struct Download<'a> {
    fill: &'a UpstreamFill,
    data: &'a Fill,
    sources: &'a Sources,
    local: &'a LocalBlobs,
    /// Other nodes that have the blob and were not tried yet.
    nodes: VecDeque<NodeId>,
    sink: Sink<'a>,
    /// Whether some of the data came from another node.
    from_node: bool,
    /// The repository that the data was fetched from, according to the first node that reported one.
    origin: Option<RepoName>,
}

impl Download<'_> {
    /// Copies the whole blob, opening another source whenever a transfer is interrupted.
    async fn copy_all(&mut self) -> Result<(), PullError> {
        let (mut tries, mut progress, began) = (0, 0, Instant::now());
        loop {
            let opened = self.sources.open(&mut self.nodes, self.fill, self.sink.offset()).await;
            let broke = match opened {
                Ok(opened) => {
                    let is_node = matches!(opened.sent_by, SentBy::Node { .. });
                    match self.copy_body(opened).await {
                        Ok(()) => return Ok(()),
                        // A failed node is never retried, so this loop terminates.
                        Err(TransferError::Interrupted(why)) if is_node => {
                            tracing::debug!(digest = %self.data.digest, at = self.sink.offset(), %why, "blob transfer from peer interrupted");
                            continue;
                        }
                        Err(TransferError::Interrupted(why)) if self.is_blocked(&why, tries + 1) => {
                            return Err(self.stalled(&why, began));
                        }
                        Err(TransferError::Interrupted(why)) => self.unavailable(&format!(
                            "transfer of blob {} interrupted: {why}",
                            self.data.digest
                        )),
                        Err(TransferError::Sink(SinkError::Store(StoreError::NoSpace))) => {
                            self.switch_to_window().await.map_err(|error| self.store_failed(&error))?;
                            continue;
                        }
                        Err(TransferError::Sink(error)) => return Err(self.sink_failed(error)),
                        Err(TransferError::TooLong) => {
                            return Err(self.invalid("sent too much data for blob"));
                        }
                        Err(TransferError::TooSlow) => {
                            return Err(self.unavailable("the blob transfer is too slow"));
                        }
                    }
                }
                Err(OpenError::Permanent(error)) => return Err(error),
                Err(OpenError::Transient(error)) if self.sink.offset() == 0 => return Err(error),
                // The readers resume from another node.
                Err(OpenError::Transient(error @ PullError::Egress { .. }))
                    if self.sources.upstream.registries.defers_to_peers(self.fill.name.host()) =>
                {
                    return Err(error);
                }
                Err(OpenError::Transient(error)) => error,
            };
            let at = self.sink.offset();
            if at >= progress + MIN_PROGRESS {
                (tries, progress) = (0, at);
            }
            tries += 1;
            tracing::debug!(digest = %self.data.digest, name = %self.fill.name, at, tries, why = %broke, "blob transfer from upstream interrupted");
            if tries > ATTEMPTS_MAX || !self.data.has_readers() && tries > 1 {
                return Err(broke);
            }
            let pause = match &broke {
                PullError::Unavailable { retry, .. } | PullError::Egress { retry, .. }
                    if *retry < RETRY_AFTER_MAX =>
                {
                    *retry
                }
                _ => Duration::ZERO,
            };
            sleep(pause.max(INITIAL_BACKOFF * (1 << (tries - 1)))).await;
        }
    }

    /// Returns whether to leave the blob to another node after this attempt. A firewall or a wrong MTU can pass a
    /// response's headers and block its body.
    fn is_blocked(&self, why: &io::Error, attempt: u32) -> bool {
        self.sink.offset() < MIN_PROGRESS
            && (why.kind() == io::ErrorKind::TimedOut || attempt >= START_ATTEMPTS)
            && !self.sources.ring.others().is_empty()
    }

    fn stalled(&self, why: &io::Error, began: Instant) -> PullError {
        let host = self.fill.name.host();
        let why = format!("upstream {host}: transfer of blob {} interrupted: {why}", self.data.digest);
        self.sources.upstream.registries.egress().record_stall(host, why.clone(), began);
        PullError::Egress { why, retry: RETRY_AFTER_MAX }
    }

    /// Copies one response body to the sink.
    async fn copy_body(&mut self, opened: OpenedSource) -> Result<(), TransferError> {
        let OpenedSource { mut bytes, sent_by, has_length } = opened;
        self.fill.from_upstream.store(matches!(sent_by, SentBy::Upstream), Ordering::Relaxed);
        if let SentBy::Node { origin } = sent_by {
            self.from_node = true;
            self.origin = self.origin.take().or(origin);
        }
        if !self.sink.is_open() {
            self.open_sink().await.map_err(SinkError::Store)?;
        }
        self.sink.copy_from(&mut bytes).await?;
        if !has_length && matches!(timeout(EOF_TIMEOUT, has_trailing_data(&mut bytes)).await, Ok(true)) {
            return Err(TransferError::TooLong);
        }
        Ok(())
    }

    /// Opens the staged file, or the window if there is no disk space.
    async fn open_sink(&mut self) -> Result<(), StoreError> {
        let Fill { digest, size, .. } = self.data;
        let reserved = self.fill.reserved.lock().take();
        let staged = match reserved {
            Some(staged) => Ok(staged),
            None => self.local.store.stage_cached(Some(digest.algorithm()), Some(*size)).await,
        };
        let opened = match staged {
            Ok(staged) => self.sink.open_file(staged).await,
            Err(error) => Err(error),
        };
        match opened {
            Err(StoreError::NoSpace) => self.switch_to_window().await,
            opened => opened,
        }
    }

    async fn switch_to_window(&mut self) -> Result<(), StoreError> {
        tracing::warn!(digest = %self.data.digest, name = %self.fill.name, "no space to cache upstream blob, streaming it uncached");
        self.sink.switch_to_window().await
    }

    /// Verifies the digest, releases the withheld bytes to readers, and stores the blob.
    async fn store(&mut self) -> Result<FillOutcome, PullError> {
        let finished = self.sink.finish().await.map_err(|error| self.sink_failed(error))?;
        let Some(mut staged) = finished else { return Ok(FillOutcome::PassedThrough) };
        let (digest, repo) = (&self.data.digest, self.fill.name.as_stored());
        // This repository counts as the origin only if its upstream sent every byte.
        let origin = if self.from_node { self.origin.take() } else { Some(repo.clone()) };
        let before = self.local.origins.get(digest);
        self.local.origins.record_fetch(digest, repo);
        staged.set_origin(self.local.origins.preferred(digest, origin));
        match staged.cache(digest).await {
            Ok(_) => {
                self.local.origins.record_stored(digest, before, repo);
                Ok(FillOutcome::Stored { from_node: self.from_node })
            }
            Err(PersistError::DigestMismatch { .. }) => Err(self.sink_failed(SinkError::DigestMismatch)),
            Err(PersistError::Store(error)) => {
                self.store_failed(&error);
                Ok(FillOutcome::PassedThrough)
            }
        }
    }

    fn sink_failed(&self, error: SinkError) -> PullError {
        match error {
            SinkError::Store(error) => self.store_failed(&error),
            SinkError::Discarded => PullError::Failed,
            SinkError::DigestMismatch => {
                tracing::warn!(digest = %self.data.digest, name = %self.fill.name, "upstream blob does not match its digest, pulls aborted");
                self.invalid("sent content that does not match the digest")
            }
        }
    }

    fn store_failed(&self, error: &StoreError) -> PullError {
        let digest = &self.data.digest;
        match error {
            StoreError::NoSpace => tracing::warn!(%digest, "no space to cache upstream blob"),
            error => tracing::error!(%digest, cause = error as &dyn Error, "failed to store upstream blob"),
        }
        PullError::Failed
    }

    fn unavailable(&self, why: &str) -> PullError {
        let why = format!("upstream {}: {why}", self.fill.name.host());
        PullError::Unavailable { why, retry: RETRY_AFTER_MAX }
    }

    fn invalid(&self, why: &str) -> PullError {
        PullError::Bad(format!("upstream {}: {why} {}", self.fill.name.host(), self.data.digest))
    }
}

/// Returns whether the stream has any more data.
async fn has_trailing_data(bytes: &mut ByteStream) -> bool {
    while let Some(Ok(piece)) = bytes.next().await {
        if !piece.is_empty() {
            return true;
        }
    }
    false
}
