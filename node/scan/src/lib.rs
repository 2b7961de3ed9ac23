//! Vulnerability scanning.
//!
//! A worker outside the nodes runs the [`scanner`], and submits an SBOM and a report for each manifest. On a node,
//! [`Scans`] derives the worker's queue from the metadata, stores the results, and answers questions about them.
//!
//! - **Invariant:** no pull or push calls this crate.
//! - **Invariant:** a manifest without a readable result counts as not scanned, never as clean.
//! - **Invariant:** a caller learns nothing about an image in a repository that they may not pull from.
//! - **Invariant:** a search either covers a running image, or says that it does not.

mod admission;
mod artifact;
pub mod cleanup;
mod error;
mod image;
mod inventory;
mod metrics;
mod names;
mod overview;
mod pulled;
mod purge;
mod queue;
mod records;
mod results;
pub mod scanner;
mod search;
mod settings;
mod status;
mod submit;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use trow_api_oci::Blobs;
use trow_api_oci::registry::cached_count::CachedCount;
use trow_api_oci::upstreams::Upstreams;
use trow_api_spec::repository_resolver::RepositoryResolver;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::View;
use trow_raft_types::Digest;

pub use artifact::{compress, decompress};
pub use error::ScanError;
use inventory::Inventory;
pub use names::{may_read, pull_name};
pub use purge::ScanPurge;
pub use settings::{DatabaseName, Settings};

/// How long a read waits for a quorum, and how long there may have been no leader for it to wait at all.
const READ_TIMEOUT: (Duration, Duration) = (Duration::from_secs(2), Duration::from_millis(500));
/// How long a request waits for the list of images.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(25);
/// The number of reports that are decompressed at a time, outside of admission reviews.
const READERS: usize = 2;

/// The dependencies of [`Scans`].
pub struct ScanParts {
    /// The `[scan]` section.
    pub settings: Settings,
    /// The cluster's metadata.
    pub metadata: Metadata,
    /// Stores the SBOMs and reports.
    pub blobs: Arc<dyn Blobs>,
    /// Resolves upstream images, including imported ones.
    pub upstreams: Arc<dyn Upstreams>,
    /// Tells local repositories from upstream ones.
    pub resolver: RepositoryResolver,
    /// `server.hostnames`.
    pub hostnames: Vec<String>,
}

/// A node's part in scanning. Cheap to clone.
#[derive(Clone)]
pub struct Scans {
    parts: Arc<ScanParts>,
    inventory: CachedCount<Arc<Inventory>>,
    counted: CachedCount<Arc<overview::Counted>>,
    readers: Arc<Semaphore>,
    /// Lets reviews decompress one report at a time, without waiting behind searches.
    review_reader: Arc<Semaphore>,
    /// Lets one result at a time be in memory.
    submissions: Arc<Semaphore>,
    reviews: Arc<admission::ReportCache>,
    /// The manifests for which a review is proposing a request.
    requesting: Arc<Mutex<HashSet<Digest>>>,
    metrics: metrics::ResultCounts,
}

impl Scans {
    /// Creates the node's part. It starts no task.
    pub fn new(parts: ScanParts) -> Scans {
        let parts = Arc::new(parts);
        let (settings, names) = (parts.settings.clone(), parts.resolver.clone());
        let list = move |view: &View| Inventory::read(view, &settings, &names);
        let count = list.clone();
        Scans {
            inventory: CachedCount::new(move |view| list(view).map(Arc::new)),
            counted: CachedCount::new(move |view| overview::Counted::read(view, &count(view)?).map(Arc::new)),
            parts,
            readers: Arc::new(Semaphore::new(READERS)),
            review_reader: Arc::new(Semaphore::new(1)),
            submissions: Arc::new(Semaphore::new(1)),
            reviews: Arc::default(),
            requesting: Arc::default(),
            metrics: metrics::ResultCounts::default(),
        }
    }

    /// Returns whether scanning is enabled on this node.
    pub fn is_enabled(&self) -> bool {
        self.parts.settings.enabled
    }

    fn check_enabled(&self) -> Result<(), ScanError> {
        self.is_enabled().then_some(()).ok_or(ScanError::Disabled)
    }

    /// Waits until this node has applied all acknowledged writes. Returns true if no quorum confirmed that.
    async fn is_stale(&self) -> bool {
        self.parts.metadata.confirm_if_quorum(READ_TIMEOUT.0, READ_TIMEOUT.1).await.is_err()
    }

    /// Runs `read` on the local metadata in a blocking thread.
    async fn read<T: Send + 'static>(&self, read: impl FnOnce(&View, &Settings) -> T + Send + 'static) -> T {
        let parts = self.parts.clone();
        blocking(move || read(&parts.metadata.local(), &parts.settings)).await
    }

    /// Returns the list of images, which may be some seconds old.
    async fn inventory(&self) -> Result<Arc<Inventory>, ScanError> {
        self.inventory.get(&self.parts.metadata, INVENTORY_TIMEOUT).await.ok_or_else(still_listing)
    }

    async fn current_inventory(&self) -> Result<Arc<Inventory>, ScanError> {
        self.inventory.current(&self.parts.metadata, INVENTORY_TIMEOUT).await.ok_or_else(still_listing)
    }
}

fn still_listing() -> ScanError {
    ScanError::Unavailable("the images are still being listed: try again".to_owned())
}
