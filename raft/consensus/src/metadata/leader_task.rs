//! Tasks and periodic jobs that run only on the leader.
//!
//! A deposed leader notices late, so two nodes can briefly run the same task. A task can also be cancelled at
//! any `await`. Each command that it proposes must therefore be safe to repeat, and to be its last.

use std::fmt::Display;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::time::sleep;

use super::{Leadership, Metadata};

/// The maximum delay before a new leader first runs a job, and before it retries one. This gives nodes time to
/// report the requests and pulls that they served while there was no leader.
const DELAY_MAX: Duration = Duration::from_secs(60);
/// The minimum pause between two runs of a job.
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// The schedule of a periodic job. See [`Metadata::every`].
#[derive(Clone, Copy, Debug)]
pub struct Job {
    /// The name in the log.
    pub name: &'static str,
    /// The pause between the end of one run and the start of the next. Zero disables the job.
    pub interval: Duration,
    /// The feature level that the cluster must have reached.
    pub level: u32,
}

impl Metadata {
    /// Returns whether this node is the leader and has a quorum.
    pub fn is_leader(&self) -> bool {
        self.leadership().leader == Some(self.id())
    }

    /// Starts `task` whenever this node becomes the leader, and cancels it when the term ends or the quorum is
    /// lost. A task that finishes is not restarted before that. Never returns.
    pub async fn while_leader<F: Future<Output = ()>>(&self, task: impl Fn() -> F) {
        let mut leadership = self.leadership_watch();
        let leads = |now: &Leadership| now.leader == Some(self.id());
        // The sender lives as long as `self`.
        while let Ok(term) = leadership.wait_for(leads).await.map(|now| now.term) {
            let deposed = async { drop(leadership.wait_for(|now| !leads(now) || now.term != term).await) };
            let run = async {
                task().await;
                std::future::pending().await
            };
            tokio::select! {
                biased;
                () = deposed => {}
                () = run => {}
            }
        }
    }

    /// Runs `work` periodically, as a task of [`Metadata::while_leader`]. Never returns, unless the job is disabled.
    ///
    /// A failure is logged. The first run and a retry start after the job's interval, or a minute if that is less.
    /// Terms that end before the first run count towards that delay, so that frequent elections do not stop the job.
    pub async fn every<T, E: Display, F: Future<Output = Result<T, E>>>(
        &self,
        job: Job,
        work: impl Fn() -> F,
    ) {
        if job.interval.is_zero() {
            return;
        }
        let interval = job.interval.max(PAUSE_MIN);
        let first = FirstDelay::new(interval.min(DELAY_MAX));
        let repeat = || async {
            self.wait_for_level(job.level).await;
            first.wait().await;
            loop {
                let pause = match work().await {
                    Ok(_) => interval,
                    Err(cause) => {
                        log_failure(job, &cause);
                        interval.min(DELAY_MAX)
                    }
                };
                first.reset();
                sleep(pause).await;
            }
        };
        self.while_leader(repeat).await;
    }

    async fn wait_for_level(&self, level: u32) {
        while self.check_level(level).is_err() {
            sleep(PAUSE_MIN).await;
        }
    }
}

/// The delay before a job's first run in a term. It has [`FirstDelay::STEPS`] steps, and is never less than one.
struct FirstDelay {
    step: Duration,
    /// The steps that remain.
    left: AtomicU32,
}

impl FirstDelay {
    const STEPS: u32 = 6;

    fn new(total: Duration) -> FirstDelay {
        FirstDelay { step: total / Self::STEPS, left: Self::STEPS.into() }
    }

    /// If this is cancelled, the next call waits only for the remaining steps.
    async fn wait(&self) {
        while self.left.load(Ordering::Relaxed) > 1 {
            sleep(self.step).await;
            self.left.fetch_sub(1, Ordering::Relaxed);
        }
        sleep(self.step).await;
    }

    fn reset(&self) {
        self.left.store(Self::STEPS, Ordering::Relaxed);
    }
}

fn log_failure(job: Job, cause: &dyn Display) {
    tracing::info!(job = job.name, %cause, "leader job failed, will retry");
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn short_terms_add_up_to_the_first_delay_but_each_waits_for_a_part_of_it() {
        let first = FirstDelay::new(DELAY_MAX);
        let term = async |seconds| timeout(Duration::from_secs(seconds), first.wait()).await.is_ok();
        assert_eq!([term(25).await, term(25).await, term(25).await], [false, false, true]);
        assert_eq!([term(9).await, term(11).await], [false, true]);
        first.reset();
        assert!(!term(59).await);
    }
}
