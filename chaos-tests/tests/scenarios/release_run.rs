//! A short release run, with each class of fault once.

use std::time::Duration;

use anyhow::ensure;
use chaos_tests::release::{self, Goal, Progress};
use chaos_tests::report::scenario_alone;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_that_was_stopped_goes_on_until_each_class_of_fault_took_effect_and_finds_nothing() {
    if !release::can_run() {
        return;
    }
    scenario_alone("release", Duration::from_secs(900), async {
        let dir = tempfile::tempdir()?;
        let goal = |max_rounds| Goal { each: 1, pairs: 0, restores: 1, only: Vec::new(), max_rounds };
        let begun = release::run(dir.path(), Some(1), goal(1)).await?;
        ensure!(begun.rounds == 1 && !begun.has_passed(), "{begun}");
        release::run(dir.path(), None, goal(10)).await?;
        let report = Progress::load(dir.path())?.unwrap_or_default();
        if !report.has_passed() {
            anyhow::bail!("{report}\nhistories and logs are in {}", dir.keep().display());
        }
        ensure!(report.seed == 1 && report.faults.values().all(|count| count.effective == 1), "{report}");
        eprintln!("{report}");
        Ok(())
    })
    .await;
}
