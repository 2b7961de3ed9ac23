//! What `trow export` and `trow import` share: the contents of a repository, progress bars, and the report.

pub mod contents;
pub mod progress;
pub mod report;

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::failure::Failure;
use crate::image_layout::LayoutError;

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
        Failure::Unanswered(why) => Failure::Unanswered(format!("{why}\n{outcome}")),
        other => other,
    }
}

impl From<LayoutError> for Failure {
    fn from(error: LayoutError) -> Self {
        Failure::Failed(error.to_string())
    }
}
