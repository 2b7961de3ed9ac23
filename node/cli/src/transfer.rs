//! Code shared by export, import, backup and restore: repository contents, progress bars and reports.

pub mod contents;
pub mod progress;
pub mod report;
pub mod resume;

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use trow_layout::{Blob, LayoutError, LayoutWriter, PartialBlob};
use trow_raft_disk::atomic_file::is_disk_full;

use super::failure::Failure;

/// The number of concurrent requests or files.
const CONCURRENCY: usize = 4;
/// The maximum number of lines in a list of problems or images.
pub const LISTED_MAX: usize = 20;

/// Runs `work` on the items with limited concurrency, until the first failure. Results are unordered.
pub async fn concurrently<I, T>(
    items: impl IntoIterator<Item = I>,
    work: impl AsyncFn(I) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    stream::iter(items).map(|item| work(item)).buffer_unordered(CONCURRENCY).try_collect().await
}

/// Runs disk work in a blocking thread, so that it does not stall connections.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("a panic ends the process")
}

/// Downloads a file into the layout. `fetch_rest` appends the missing part. Returns the bytes transferred, or
/// `None` if the layout already had the file.
pub async fn download_file(
    writer: &Arc<LayoutWriter>,
    blob: Blob,
    mut fetch_rest: impl AsyncFnMut(&mut PartialBlob) -> Result<(), Failure>,
) -> Result<Option<u64>, Failure> {
    loop {
        let writer = Arc::clone(writer);
        let Some(mut partial) = run_blocking(move || writer.begin(blob)).await? else { return Ok(None) };
        let kept = partial.written();
        if partial.needs_more() {
            fetch_rest(&mut partial).await?;
        }
        match run_blocking(move || partial.finish()).await {
            Ok(()) => return Ok(Some(blob.size - kept)),
            // The partial file from an earlier run may have been corrupt. It is deleted now, so this retries only once.
            Err(LayoutError::Corrupt(..)) if kept > 0 => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Fails with the first few `problems`, if there are any.
pub fn fail_on_problems(mut problems: Vec<String>) -> Result<(), Failure> {
    problems.sort();
    if problems.len() > LISTED_MAX {
        let more = problems.split_off(LISTED_MAX).len();
        problems.push(format!("and {more} more"));
    }
    if problems.is_empty() { Ok(()) } else { Err(Failure::Failed(problems.join("\n"))) }
}

/// Returns a function that appends `outcome`, the resulting state, to a failure's message.
pub fn with_outcome(outcome: &str) -> impl Fn(Failure) -> Failure {
    move |failure| match failure {
        Failure::Failed(why) => Failure::Failed(format!("{why}\n{outcome}")),
        Failure::Denied(why) => Failure::Denied(format!("{why}\n{outcome}")),
        Failure::Unavailable(why) => Failure::Unavailable(format!("{why}\n{outcome}")),
        Failure::DiskFull(why) => Failure::DiskFull(format!("{why}\n{outcome}")),
        other => other,
    }
}

impl From<LayoutError> for Failure {
    fn from(error: LayoutError) -> Self {
        match &error {
            LayoutError::Io(_, cause) | LayoutError::TempFile(_, cause) if is_disk_full(cause) => {
                Failure::DiskFull(error.to_string())
            }
            _ => Failure::Failed(error.to_string()),
        }
    }
}
