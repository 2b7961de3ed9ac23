//! The release run, which combines all classes of faults in rounds until each has reached its target count.
//!
//! A round injects several concurrent faults into a settled cluster and removes them. It then follows the manual's
//! procedures, and checks what the clients saw. `RELEASE.md` describes each fault.
//!
//! - **Invariant:** a fault counts only with evidence that it took effect. A pair counts only if one fault was still
//!   active when the other was injected.
//! - **Invariant:** a round whose checks do not finish is a failure.

mod backup;
mod class;
mod fault;
mod heal;
mod inventory;
mod last_copy;
mod maintenance;
mod plan;
mod progress;
mod roles;
mod round;
mod testbed;
mod text;
mod verdict;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::SeedableRng;
use rand::rngs::StdRng;
use trow_raft_types::Digest;

pub use class::Class;
pub use progress::{Goal, Progress};

use crate::clock;
use crate::{binary, require};
use progress::Failure;
use round::Round;
use testbed::{Setup, Testbed};

/// The timeout of every wait. The run does not measure speed, so this only catches hangs.
const WAIT_LIMIT: Duration = Duration::from_secs(120);

/// Returns whether the run's prerequisites are met. Reports `not run` if not.
pub fn can_run() -> bool {
    require::loop_disks()
        && require::tools(&["strace"])
        && clock::is_installed()
        && binary::previous().is_some()
}

/// Runs rounds until `goal` is reached, resuming any earlier run in `dir`.
///
/// # Errors
/// The run cannot be started or saved. Failures of the registry are in the returned [`Progress`].
pub async fn run(dir: &Path, seed: Option<u64>, goal: Goal) -> Result<Progress> {
    ensure!(can_run(), "this machine lacks something");
    std::fs::create_dir_all(dir.join("histories")).with_context(|| format!("make {}", dir.display()))?;
    let mut progress =
        Progress::load(dir)?.unwrap_or_else(|| Progress::new(seed.unwrap_or_else(rand::random)));
    ensure!(
        seed.is_none_or(|seed| seed == progress.seed),
        "the run in this directory has the seed {}",
        progress.seed
    );
    progress.goal = goal;
    let program =
        format!("{}, {}", binary::trow().display(), Digest::sha256(&std::fs::read(binary::trow())?));
    progress.programs.insert(progress.rounds + 1, program);
    progress.save(dir)?;
    let mut kept: Option<Testbed> = None;
    while !progress.is_complete() && progress.rounds < progress.goal.max_rounds {
        let (began, number) = (Instant::now(), progress.rounds + 1);
        let mut rng = StdRng::seed_from_u64(progress.seed.wrapping_mul(1_000_003).wrapping_add(number));
        let classes = plan::choose(&progress, kept.as_ref().is_none_or(Testbed::has_spare), &mut rng);
        let names: Vec<String> = classes.iter().map(Class::to_string).collect();
        eprintln!("round {number}: {}", names.join(", "));
        let setup = Setup::of(&classes);
        if let Some(testbed) = kept.take_if(|_| setup != Setup::Ordinary) {
            testbed.done();
        }
        let testbed = match kept.take() {
            Some(testbed) => Ok(testbed),
            None => Testbed::found(setup).await,
        };
        let failures = match testbed {
            Ok(mut testbed) => {
                let restores = progress.is_restore_due();
                let history = dir.join(format!("histories/{number}.jsonl"));
                let round = Round::new(&mut testbed, &mut progress, rng);
                let failures = round.run(&classes, restores, &history).await;
                if !failures.is_empty() {
                    testbed.keep_logs(&dir.join(format!("failed/{number}")))?;
                } else if setup == Setup::DefaultGrace {
                    testbed.done();
                } else {
                    kept = Some(testbed);
                }
                failures
            }
            Err(error) => vec![("a cluster starts", format!("{error:#}"))],
        };
        for (rule, what) in failures {
            eprintln!("round {number} FAILED: {rule}: {what}");
            progress.violations.push(Failure {
                round: number,
                faults: classes.clone(),
                rule: rule.to_owned(),
                what,
            });
        }
        progress.rounds = number;
        progress.seconds += began.elapsed().as_secs_f64();
        progress.save(dir)?;
        eprintln!("round {number} took {:.0?}; {}", began.elapsed(), progress.summary());
    }
    if let Some(testbed) = kept {
        if let Err(error) = testbed.cluster.settled(WAIT_LIMIT).await {
            let (rule, what) = ("needless copies go".to_owned(), format!("{error:#}"));
            progress.violations.push(Failure { round: progress.rounds, faults: Vec::new(), rule, what });
            progress.save(dir)?;
        }
        testbed.done();
    }
    Ok(progress)
}
