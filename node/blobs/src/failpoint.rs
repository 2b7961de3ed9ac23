//! Failpoints, at which a test can pause a node to inject a fault at an exact moment.
//!
//! If `TROW_FAILPOINTS` names a directory that contains a file named after the point, a node that reaches the
//! point creates `<point>.<process id>.<sequence number>` next to it. It then waits for up to a minute until the
//! point's file is deleted. The only other effect is that small uploads skip the fast path, so that they reach
//! `whole-written`. Failpoints are active only in debug builds.

#[cfg(debug_assertions)]
use std::path::PathBuf;
#[cfg(debug_assertions)]
use std::sync::OnceLock;
#[cfg(debug_assertions)]
use std::sync::atomic::{AtomicU64, Ordering};
#[cfg(debug_assertions)]
use std::time::{Duration, Instant};

/// The maximum wait, after which the test is assumed to have ended.
#[cfg(debug_assertions)]
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A point at which a node can be paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// The upload coordinator and its replicas have written a chunk. The client has no response yet.
    ChunkWritten,
    /// They have all data of an upload, but none has persisted it as a blob yet.
    WholeWritten,
    /// A write quorum stores a blob, but it is not committed yet.
    BeforeCommit,
    /// A blob is committed. The client has no response yet.
    AfterCommit,
}

impl Point {
    /// Returns the name of the point's file.
    #[cfg(debug_assertions)]
    fn as_str(self) -> &'static str {
        match self {
            Point::ChunkWritten => "chunk-written",
            Point::WholeWritten => "whole-written",
            Point::BeforeCommit => "before-commit",
            Point::AfterCommit => "after-commit",
        }
    }
}

/// Does nothing in a release build.
#[cfg(not(debug_assertions))]
#[inline]
pub async fn reached(_point: Point) {}

/// Always returns `false` in a release build.
#[cfg(not(debug_assertions))]
pub fn is_armed(_point: Point) -> bool {
    false
}

/// Returns whether a test has enabled `point`.
#[cfg(debug_assertions)]
pub fn is_armed(point: Point) -> bool {
    armed_in(point).is_some()
}

#[cfg(debug_assertions)]
fn armed_in(point: Point) -> Option<&'static PathBuf> {
    static DIR: OnceLock<Option<PathBuf>> = OnceLock::new();
    let dir = DIR.get_or_init(|| std::env::var_os("TROW_FAILPOINTS").map(PathBuf::from));
    dir.as_ref().filter(|dir| dir.join(point.as_str()).exists())
}

/// Waits while a test pauses the node at `point`.
#[cfg(debug_assertions)]
pub async fn reached(point: Point) {
    static TURN: AtomicU64 = AtomicU64::new(0);
    let Some(dir) = armed_in(point) else { return };
    let turn = TURN.fetch_add(1, Ordering::Relaxed);
    let reached = dir.join(format!("{}.{}.{turn}", point.as_str(), std::process::id()));
    if let Err(error) = std::fs::write(&reached, "") {
        tracing::error!(cause = %error, file = %reached.display(), "failed to write failpoint marker");
    }
    let until = Instant::now() + WAIT_MAX;
    while dir.join(point.as_str()).exists() && Instant::now() < until {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
