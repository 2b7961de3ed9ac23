//! Cache warming: pulls upstream images before they are needed, or puts images on every node.
//!
//! A failed image does not stop the others. The work is cancelled when the client disconnects.

mod all_nodes;
pub(crate) mod platform;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};
use trow_api_oci::upstreams::{PullError, PulledManifest, Upstreams};
use trow_api_spec::manifest::parse::parse;
use trow_api_spec::{Repository, UpstreamImage, UpstreamName};
use trow_raft_types::{Digest, Reference};

use crate::signatures::{RequiredSignatures, resolved};
pub use all_nodes::AllNodes;
pub use platform::Platforms;
pub use trow_api_admin::types::warm::WarmEvent;

/// The number of images pulled concurrently.
const IMAGE_CONCURRENCY: usize = 4;
/// The number of blobs pulled concurrently, across all images.
const BLOB_CONCURRENCY: usize = 8;
/// The maximum nesting depth of indexes.
const DEPTH: usize = 4;
/// The interval between progress reports for an image.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of events queued for the client. Beyond that, progress reports are dropped.
const EVENT_QUEUE_MAX: usize = 256;

/// An image to warm.
#[derive(Clone, Debug)]
pub struct WarmImage {
    /// The image's name in events.
    pub label: String,
    /// The pushed or upstream repository.
    pub repository: Repository,
    /// The tag or digest.
    pub reference: Reference,
}

impl From<UpstreamImage> for WarmImage {
    fn from(image: UpstreamImage) -> WarmImage {
        WarmImage {
            label: image.to_string(),
            repository: Repository::Upstream(image.name),
            reference: image.reference,
        }
    }
}

/// Pulls images. Cheap to clone.
#[derive(Clone)]
pub struct Warmer {
    upstreams: Arc<dyn Upstreams>,
    blobs: Arc<Semaphore>,
    /// Set if images are put on every node.
    all_nodes: Option<AllNodes>,
    signatures: Option<Arc<dyn RequiredSignatures>>,
}

/// A failure to pull an image.
#[derive(Debug, thiserror::Error)]
enum WarmError {
    #[error(transparent)]
    Pull(#[from] PullError),
    #[error("manifest {0} is neither an image nor an index")]
    Manifest(Digest),
    #[error("no image for {wanted}; available: {there}")]
    NoPlatform { wanted: String, there: String },
    #[error("indexes are nested more than {DEPTH} levels deep")]
    TooDeep,
    #[error("transfer of blob {0} interrupted: {1}")]
    Interrupted(Digest, std::io::Error),
    #[error("a pushed image can only be warmed on all nodes")]
    Pushed,
    #[error("{0}")]
    Nodes(String),
}

impl Warmer {
    /// Creates a warmer that pulls through `upstreams`.
    pub fn new(upstreams: Arc<dyn Upstreams>) -> Self {
        Warmer {
            upstreams,
            blobs: Arc::new(Semaphore::new(BLOB_CONCURRENCY)),
            all_nodes: None,
            signatures: None,
        }
    }

    /// Makes the warmer also fetch the signatures that the image policy requires.
    #[must_use]
    pub fn with_signatures(self, signatures: Arc<dyn RequiredSignatures>) -> Warmer {
        Warmer { signatures: Some(signatures), ..self }
    }

    /// Returns a warmer that puts images on every node. It shares this one's concurrency limit.
    pub fn on_all_nodes(&self, nodes: AllNodes) -> Warmer {
        Warmer { all_nodes: Some(nodes), ..self.clone() }
    }

    /// Pulls `images`, and returns a stream of events that ends when all have completed or failed.
    pub fn warm(
        &self,
        images: Vec<WarmImage>,
        platforms: Platforms,
    ) -> impl Stream<Item = WarmEvent> + Send + 'static {
        let (events, received) = mpsc::channel(EVENT_QUEUE_MAX);
        let (warmer, platforms) = (self.clone(), Arc::new(platforms));
        let mut work = JoinSet::new();
        work.spawn(async move {
            let each = |image| warmer.image(image, &platforms, &events);
            stream::iter(images).for_each_concurrent(IMAGE_CONCURRENCY, each).await;
        });
        // The work is in the stream's state, so it ends when the stream is dropped.
        stream::unfold((received, work), |(mut received, work)| async move {
            Some((received.recv().await?, (received, work)))
        })
    }

    async fn image(&self, image: WarmImage, platforms: &Platforms, events: &mpsc::Sender<WarmEvent>) {
        let (name, arrived) = (image.label.clone(), AtomicU64::new(0));
        let mut ticks = interval(PROGRESS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let pull = self.pull(&image, platforms, &arrived, events);
        tokio::pin!(pull);
        let ended = loop {
            tokio::select! {
                ended = &mut pull => break ended,
                _ = ticks.tick() => {
                    let bytes = arrived.load(Ordering::Relaxed);
                    let _ = events.try_send(WarmEvent::Progress { image: name.clone(), bytes });
                }
            }
        };
        let event = match ended {
            Ok((digest, blobs, stale)) => WarmEvent::Done {
                image: name,
                digest: digest.to_string(),
                blobs,
                bytes: arrived.load(Ordering::Relaxed),
                stale,
            },
            Err(error) => WarmEvent::Failed { image: name, error: error.to_string() },
        };
        let _ = events.send(event).await;
    }

    /// Pulls an image. Returns its digest, its number of blobs, and the reason why it may be stale.
    async fn pull(
        &self,
        image: &WarmImage,
        platforms: &Platforms,
        arrived: &AtomicU64,
        events: &mpsc::Sender<WarmEvent>,
    ) -> Result<(Digest, u64, Option<String>), WarmError> {
        let mut top = self.manifest(&image.repository, &image.reference).await?;
        // Only the tag can be out of date: everything below is fetched by digest.
        let stale = top.stale.take();
        let (digest, mut blobs) = (top.digest, BTreeMap::new());
        let (mut manifests, mut seen) = (vec![(top, 0)], BTreeSet::from([digest]));
        while let Some((pulled, depth)) = manifests.pop() {
            let References { blobs: more, children } = references(&pulled, platforms)?;
            blobs.extend(more);
            if !children.is_empty() && depth == DEPTH {
                return Err(WarmError::TooDeep);
            }
            for child in children {
                // An index may list an image more than once.
                if !seen.insert(child) {
                    continue;
                }
                let child = self.manifest(&image.repository, &Reference::Digest(child)).await?;
                manifests.push((child, depth + 1));
            }
        }
        let found = WarmEvent::Found {
            image: image.label.clone(),
            digest: digest.to_string(),
            blobs: blobs.len() as u64,
            bytes: blobs.values().copied().fold(0, u64::saturating_add),
        };
        let _ = events.send(found).await;
        let count = blobs.len() as u64;
        let each = |(blob, size)| self.blob(&image.repository, blob, size, arrived);
        let mut pulls = stream::iter(blobs.clone()).map(each).buffer_unordered(BLOB_CONCURRENCY);
        while let Some(pulled) = pulls.next().await {
            pulled?;
        }
        // In a small read cache, the last blobs may have evicted the first.
        if let Some(nodes) = &self.all_nodes {
            for blob in blobs {
                nodes.warm_blob(&image.repository, blob, true).await.map_err(WarmError::Nodes)?;
            }
        }
        if let (Some(signatures), Repository::Upstream(name)) = (&self.signatures, &image.repository)
            && let Err(cause) = signatures.fetch(resolved(name, &image.reference, digest)).await
        {
            tracing::info!(image = image.label, cause, "failed to fetch the signatures of a warmed image");
        }
        Ok((digest, count, stale))
    }

    async fn manifest(
        &self,
        repository: &Repository,
        reference: &Reference,
    ) -> Result<PulledManifest, WarmError> {
        match (repository, &self.all_nodes) {
            (Repository::Upstream(name), _) => Ok(self.upstreams.manifest(name, reference, false).await?),
            (Repository::Local(repo), Some(nodes)) => {
                nodes.pushed_manifest(repo, reference).await.map_err(WarmError::Nodes)
            }
            (Repository::Local(_), None) => Err(WarmError::Pushed),
        }
    }

    async fn blob(
        &self,
        repository: &Repository,
        digest: Digest,
        size: u64,
        arrived: &AtomicU64,
    ) -> Result<(), WarmError> {
        // This cannot fail, because the semaphore is never closed.
        let _permit = self.blobs.acquire().await.ok();
        match (repository, &self.all_nodes) {
            (_, Some(nodes)) => {
                nodes.warm_blob(repository, (digest, size), false).await.map_err(WarmError::Nodes)?;
                arrived.fetch_add(size, Ordering::Relaxed);
                Ok(())
            }
            (Repository::Upstream(name), None) => self.read_blob(name, digest, arrived).await,
            (Repository::Local(_), None) => Err(WarmError::Pushed),
        }
    }

    /// Reads a whole blob so that it is cached. The stream ends successfully only if the digest matches.
    async fn read_blob(
        &self,
        name: &UpstreamName,
        digest: Digest,
        arrived: &AtomicU64,
    ) -> Result<(), WarmError> {
        let mut content = self.upstreams.blob(name, &digest, &|size| Some(0..size)).await?;
        while let Some(piece) = content.body.next().await {
            let piece = piece.map_err(|error| WarmError::Interrupted(digest, error))?;
            arrived.fetch_add(piece.len() as u64, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// The blobs and manifests that a manifest references.
struct References {
    /// The blobs, with their sizes.
    blobs: Vec<(Digest, u64)>,
    /// The images of an index that match the requested platforms.
    children: Vec<Digest>,
}

fn references(pulled: &PulledManifest, platforms: &Platforms) -> Result<References, WarmError> {
    let unreadable = || WarmError::Manifest(pulled.digest);
    let bytes = pulled.bytes.clone().ok_or_else(unreadable)?;
    let parsed = parse(pulled.digest, Some(&pulled.media_type), bytes.clone()).map_err(|_| unreadable())?;
    let size = |digest: &Digest| parsed.sizes.get(digest).copied().unwrap_or_default();
    let blobs = parsed.manifest.blobs.iter().map(|blob| (*blob, size(blob))).collect();
    if parsed.manifest.children.is_empty() {
        return Ok(References { blobs, children: Vec::new() });
    }
    let children = platform::children(&bytes).ok_or_else(unreadable)?;
    let chosen = platforms.select(&children);
    if chosen.is_empty() {
        let there: Vec<String> =
            children.iter().filter_map(|child| child.platform.as_ref()).map(ToString::to_string).collect();
        return Err(WarmError::NoPlatform { wanted: platforms.to_string(), there: there.join(", ") });
    }
    Ok(References { blobs, children: chosen })
}
