//! Waits for conditions. Every wait has a time limit, and its error names the condition.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use tokio::time::sleep;

/// Polls `condition` until it returns `true`, and returns the elapsed time. An error counts as `false`.
///
/// # Errors
/// The condition is not met within `limit`. The error includes the last result.
pub async fn until(
    what: &str,
    limit: Duration,
    mut condition: impl AsyncFnMut() -> Result<bool>,
) -> Result<Duration> {
    let began = Instant::now();
    loop {
        let result = condition().await;
        if matches!(result, Ok(true)) {
            return Ok(began.elapsed());
        }
        if began.elapsed() > limit {
            let cause = result.err().unwrap_or_else(|| anyhow!("the condition is false"));
            return Err(cause.context(timeout_message(what, limit)));
        }
        // Many conditions start a process, such as kubectl.
        sleep(Duration::from_millis(250)).await;
    }
}

/// Polls `condition` until it returns `true`. Unlike [`until`], fails at the first error.
///
/// # Errors
/// The condition returns an error, or is not met within `limit`.
pub async fn until_strict(
    what: &str,
    limit: Duration,
    mut condition: impl AsyncFnMut() -> Result<bool>,
) -> Result<()> {
    let deadline = Instant::now() + limit;
    while !condition().await? {
        ensure!(Instant::now() < deadline, timeout_message(what, limit));
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Repeats `attempt` until it succeeds, and returns its value.
///
/// # Errors
/// The last error, after `limit`.
pub async fn until_ok<T>(
    what: &str,
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            // One message, because some callers print only the outermost error.
            Err(cause) if Instant::now() > deadline => {
                return Err(anyhow!("{}: {cause:#}", timeout_message(what, limit)));
            }
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}

fn timeout_message(what: &str, limit: Duration) -> String {
    format!("waited {limit:?} until {what}")
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// A condition that fails once, and is then met.
    fn fails_once() -> impl AsyncFnMut() -> Result<bool> {
        let mut results = [Err(anyhow!("connection reset")), Ok(true)].into_iter();
        async move || results.next().unwrap()
    }

    #[tokio::test]
    async fn only_a_strict_wait_fails_at_the_first_error() {
        until("ready", LONG, fails_once()).await.unwrap();
        assert!(until_ok("ready", LONG, fails_once()).await.unwrap());
        let error = until_strict("ready", LONG, fails_once()).await.unwrap_err();
        assert_eq!(error.to_string(), "connection reset");
    }

    #[tokio::test]
    async fn a_timeout_names_the_condition_and_the_last_error() {
        let error = until("it is ready", Duration::ZERO, async || bail!("503")).await.unwrap_err();
        assert_eq!(format!("{error:#}"), "waited 0ns until it is ready: 503");
    }
}
