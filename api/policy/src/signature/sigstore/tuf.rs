//! Fetches a trust root through The Update Framework (TUF).
//!
//! An update must chain from the stored root keys, must not be expired, and must not lower any version.

use std::pin::Pin;
use std::sync::Arc;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use sigstore_tuf::transport::FetchFuture;
use sigstore_tuf::{MemoryStore, MetadataStore as _, Repository, Updater};

use super::{ROOT_MAX, TrustRoot, provider};

/// The target that is the trust root.
const TARGET: &str = "trusted_root.json";
/// Maximum size of a metadata file, in bytes. Sigstore's have at most 6,000.
const METADATA_MAX: usize = 100 << 10;

/// Downloads a file of at most this many bytes from the repository. Returns `None` if it does not exist.
pub type Download = Box<
    dyn Fn(String, usize) -> Pin<Box<dyn Future<Output = Result<Option<Vec<u8>>, String>> + Send>>
        + Send
        + Sync,
>;

/// The trusted metadata that the next update is checked against.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TufMetadata {
    root: String,
    timestamp: String,
    snapshot: String,
    targets: String,
}

impl TufMetadata {
    /// Returns the state before the first update.
    pub fn initial(root: &str) -> TufMetadata {
        TufMetadata { root: root.to_owned(), ..TufMetadata::default() }
    }

    /// Returns the repository's current `trusted_root.json`, and the metadata to store with it.
    ///
    /// # Errors
    /// Says why the update could not be downloaded, or was rejected.
    pub async fn update(&self, download: Download) -> Result<(String, TufMetadata), String> {
        provider::install();
        let store = Arc::new(MemoryStore::new());
        let earlier = [
            ("timestamp.json", &self.timestamp),
            ("snapshot.json", &self.snapshot),
            ("targets.json", &self.targets),
        ];
        for (name, text) in earlier.into_iter().filter(|(_, text)| !text.is_empty()) {
            store.store(name, text.as_bytes()).map_err(describe)?;
        }
        let mut updater =
            Updater::new(Remote(download), self.root.as_bytes()).map_err(describe)?.with_store(store.clone());
        let now = SystemTime::now().try_into().map_err(|_| "this node's clock is out of range")?;
        updater.refresh(now).await.map_err(describe)?;
        let text = |bytes| String::from_utf8(bytes).map_err(|_| "the update is not valid UTF-8".to_owned());
        let json = text(updater.get_target(TARGET, now).await.map_err(describe)?)?;
        TrustRoot::parse(&json)?;
        let stored = |name| text(store.load(name).map_err(describe)?.unwrap_or_default());
        let metadata = TufMetadata {
            root: stored("root.json")?,
            timestamp: stored("timestamp.json")?,
            snapshot: stored("snapshot.json")?,
            targets: stored("targets.json")?,
        };
        Ok((json, metadata))
    }
}

fn describe(error: sigstore_tuf::Error) -> String {
    error.to_string()
}

struct Remote(Download);

impl Remote {
    fn fetch(&self, path: String, expected_max: u64, max: usize) -> FetchFuture<'_> {
        let download =
            (self.0)(path, usize::try_from(expected_max).map_or(max, |expected| expected.min(max)));
        Box::pin(async move { download.await.map_err(sigstore_tuf::Error::transport) })
    }
}

impl Repository for Remote {
    fn fetch_metadata<'a>(&'a self, name: &'a str, max_length: u64) -> FetchFuture<'a> {
        self.fetch(name.to_owned(), max_length, METADATA_MAX)
    }

    fn fetch_target<'a>(&'a self, path: &'a str, max_length: u64) -> FetchFuture<'a> {
        self.fetch(format!("targets/{path}"), max_length, ROOT_MAX)
    }
}
