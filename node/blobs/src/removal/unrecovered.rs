//! Protects the blobs that metadata of a previous cluster may need.
//!
//! After a mistaken recovery, `raft.before` has images that the new cluster lacks. They may share layers with images that the
//! new cluster collects. While such a directory exists, collected blobs get the grace of unknown files.

use std::path::{Path, PathBuf};
use std::time::Duration;

use trow_cluster::previous::{self, Comparison, Summary};

use crate::store::{Store, blocking};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the protection before returning, if it is needed. The returned task ends it. New directories appear only between runs.
pub fn protect(store: Store, data_dir: PathBuf) -> impl Future<Output = ()> + Send + 'static {
    store.keep_collected(has_unrecovered(&data_dir));
    async move {
        while store.keeps_collected() {
            tokio::time::sleep(POLL_INTERVAL).await;
            let dir = data_dir.clone();
            let keep = blocking(move || has_unrecovered(&dir)).await;
            store.keep_collected(keep);
        }
    }
}

/// Whether any previous metadata has changes that this cluster lacks, or may have. A directory without a summary does not
/// count: earlier versions left one after every recovery and restore.
fn has_unrecovered(data_dir: &Path) -> bool {
    let Ok(dirs) = previous::list(data_dir) else { return true };
    dirs.iter().any(|dir| {
        !matches!(
            Summary::read(dir),
            Ok(None | Some(Summary { comparison: Some(Comparison::Contained), .. }))
        )
    })
}
