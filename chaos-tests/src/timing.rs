//! Assertions about elapsed time, which a busy machine can fail.
//!
//! Only the release suite checks them. The others turn them off with `TROW_CHECK_TIMES=0`.

use std::time::Duration;

use anyhow::{Result, ensure};

/// Checks that `operation` took less than `limit`.
pub fn check(operation: &str, elapsed: Duration, limit: Duration) -> Result<()> {
    let is_off = std::env::var_os("TROW_CHECK_TIMES").is_some_and(|value| value == "0");
    ensure!(is_off || elapsed < limit, "{operation} took {elapsed:.2?}, and the limit is {limit:?}");
    Ok(())
}

/// Like [`check`], and also prints the time.
pub fn within(operation: &str, elapsed: Duration, limit: Duration) -> Result<()> {
    eprintln!("{operation} took {elapsed:.2?}");
    check(operation, elapsed, limit)
}
