//! What export, import, backup and restore share: the contents of a repository, progress bars, and the report.

pub mod contents;
pub mod progress;
pub mod report;

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use trow_raft_disk::atomic_file::is_disk_full;

use super::failure::Failure;
use crate::backup::BackupError;
use crate::image_layout::{Blob, LayoutError, LayoutWriter, PartialBlob};

/// How many requests or files are worked on at once.
const AT_ONCE: usize = 4;
/// How many problems are named.
const NAMED_MAX: usize = 20;

/// Does `work` for a few items at a time, until the first failure. The results come in any order.
pub async fn concurrently<I, T>(
    items: impl IntoIterator<Item = I>,
    work: impl AsyncFn(I) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    stream::iter(items).map(|item| work(item)).buffer_unordered(AT_ONCE).try_collect().await
}

/// Does long work on a disk without holding up the connections.
pub async fn in_background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("a panic ends the process")
}

/// Brings a file into the layout, and returns how many bytes that took. None if the layout had it. `fetch_rest` adds what it
/// still lacks.
pub async fn download_file(
    writer: &Arc<LayoutWriter>,
    blob: Blob,
    mut fetch_rest: impl AsyncFnMut(&mut PartialBlob) -> Result<(), Failure>,
) -> Result<Option<u64>, Failure> {
    loop {
        let writer = Arc::clone(writer);
        let Some(mut partial) = in_background(move || writer.begin(blob)).await? else { return Ok(None) };
        let kept = partial.written();
        if partial.needs_more() {
            fetch_rest(&mut partial).await?;
        }
        match in_background(move || partial.finish()).await {
            Ok(()) => return Ok(Some(blob.size - kept)),
            // What an earlier run left may have been wrong. It is gone now, so this happens once.
            Err(LayoutError::Damaged(..)) if kept > 0 => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Fails with the first of the `problems`, if there are any.
pub fn refuse(mut problems: Vec<String>) -> Result<(), Failure> {
    problems.sort();
    if problems.len() > NAMED_MAX {
        let more = problems.split_off(NAMED_MAX).len();
        problems.push(format!("and {more} more"));
    }
    if problems.is_empty() { Ok(()) } else { Err(Failure::Failed(problems.join("\n"))) }
}

/// Adds to a failure in which state it leaves things.
pub fn with_outcome(outcome: &str) -> impl Fn(Failure) -> Failure {
    move |failure| match failure {
        Failure::Failed(why) => Failure::Failed(format!("{why}\n{outcome}")),
        Failure::Denied(why) => Failure::Denied(format!("{why}\n{outcome}")),
        Failure::Unanswered(why) => Failure::Unanswered(format!("{why}\n{outcome}")),
        Failure::DiskFull(why) => Failure::DiskFull(format!("{why}\n{outcome}")),
        other => other,
    }
}

impl From<LayoutError> for Failure {
    fn from(error: LayoutError) -> Self {
        match &error {
            LayoutError::Disk(_, cause) if is_disk_full(cause) => Failure::DiskFull(error.to_string()),
            _ => Failure::Failed(error.to_string()),
        }
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        Failure::Failed(error.to_string())
    }
}
