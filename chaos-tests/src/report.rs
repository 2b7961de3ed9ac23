//! The results of a scenario.
//!
//! Each scenario prints one line of counters to standard error, and writes its history below `TROW_REPORT_DIR` if that
//! is set. It panics with a list of any violations.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use crate::check::{Expect, Violation, check};
use crate::history::{History, Kind, Op};

/// The number of concurrent scenarios in a process. They mostly wait, but more would contend for two cores.
const AT_ONCE: u32 = 3;
static PLACES: Semaphore = Semaphore::const_new(AT_ONCE as usize);

/// Runs a scenario concurrently with others. `limit` counts from when it starts.
///
/// # Panics
/// The scenario fails or times out.
pub async fn scenario(name: &str, limit: Duration, run: impl Future<Output = anyhow::Result<()>>) {
    run_in(1, name, limit, run).await;
}

/// Like [`scenario`], but runs exclusively. Use it for scenarios that assert timing while the nodes are fully loaded.
///
/// # Panics
/// The scenario fails or times out.
pub async fn scenario_alone(name: &str, limit: Duration, run: impl Future<Output = anyhow::Result<()>>) {
    run_in(AT_ONCE, name, limit, run).await;
}

async fn run_in(places: u32, name: &str, limit: Duration, run: impl Future<Output = anyhow::Result<()>>) {
    // Build the binary before the timer starts, because a cold build takes minutes.
    crate::binary::trow();
    let _place = PLACES.acquire_many(places).await;
    let began = Instant::now();
    match tokio::time::timeout(limit, run).await {
        Ok(Ok(())) => eprintln!("{name}: passed in {:.1} s", began.elapsed().as_secs_f64()),
        Ok(Err(error)) => panic!("{name}: {error:#}"),
        Err(_) => panic!("{name}: not done after {limit:?}"),
    }
}

/// Checks a history and prints its counts.
///
/// # Errors
/// The history has violations. The error lists the first 20.
pub fn check_history(name: &str, history: &History, expect: Expect) -> anyhow::Result<()> {
    let events = history.events();
    let count = |kind| events.iter().filter(|event| event.f != Op::Fault && event.kind == kind).count();
    let faults = events.iter().filter(|event| event.f == Op::Fault).count();
    eprintln!(
        "{name}: {} operations, {} acknowledged, {} refused, {} unknown, {faults} fault events",
        count(Kind::Invoke),
        count(Kind::Ok),
        count(Kind::Fail),
        count(Kind::Info),
    );
    if let Some(dir) = std::env::var_os("TROW_REPORT_DIR").map(PathBuf::from) {
        std::fs::create_dir_all(&dir)?;
        history.write(&dir.join(format!("{name}.jsonl")))?;
    }
    let violations = check(&events, expect);
    anyhow::ensure!(violations.is_empty(), "{} violations\n{}", violations.len(), list(&violations));
    Ok(())
}

fn list(violations: &[Violation]) -> String {
    let shown: Vec<String> = violations.iter().take(20).map(ToString::to_string).collect();
    shown.join("\n")
}

/// Returns the median and the maximum of `times`.
pub fn median_and_worst(mut times: Vec<Duration>) -> Option<(Duration, Duration)> {
    times.sort();
    Some((*times.get(times.len() / 2)?, *times.last()?))
}

/// Returns Cargo's target directory, where tests leave screenshots and fixtures.
pub fn target_dir() -> std::path::PathBuf {
    let default = || std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../target");
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(default, Into::into)
}
