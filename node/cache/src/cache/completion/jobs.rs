//! Schedules the completion of images: one job per image or tag, with retries and a limit for each registry.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use backon::{ConstantBuilder, ExponentialBuilder, Retryable as _};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tracing::{debug, info};
use trow_api_oci::upstreams::PullError;
use trow_api_spec::{Host, UpstreamName};
use trow_raft_consensus::blocking;
use trow_raft_types::{Digest, Tag};

use super::Completer;
use crate::cache::blobs::PrefetchError;
use crate::cache::refresh::record::TagMove;
use crate::platform_images::PlatformImage;

/// How long served blobs are collected, and how long a new job waits. Clients are usually still pulling.
const SETTLE: Duration = Duration::from_secs(1);
/// The interval at which the fetcher resumes the moved tags of its repositories.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// How long a finished job prevents another one for the same image or tag.
const REST: Duration = Duration::from_secs(30);
/// The maximum number of jobs, and of those that download from one registry at a time.
const JOBS_MAX: usize = 4096;
const PER_HOST: usize = 2;
/// The delays between the attempts of a job, which last about a day.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_secs(2))
    .with_max_delay(Duration::from_secs(600))
    .with_max_times(150);

#[derive(Clone, PartialEq, Eq, Hash)]
enum Job {
    Image(UpstreamName, Digest),
    /// Includes the tag's revision, so that a new move does not wait for the job of an earlier one.
    Tag(UpstreamName, Tag, u64),
}

/// The result of a task.
enum Finished {
    Job(Job),
    Move(UpstreamName, Tag),
    Batch(UpstreamName, Vec<PlatformImage>),
    Release(UpstreamName),
}

struct Scheduler {
    completer: Completer,
    tasks: JoinSet<Finished>,
    active: HashSet<Job>,
    /// The blobs that clients have received, by repository, and when to look at them.
    batches: HashMap<UpstreamName, (Instant, HashSet<Digest>)>,
    /// The repositories whose fallbacks are being ended.
    releasing: HashSet<UpstreamName>,
    permits: HashMap<Host, Weak<Semaphore>>,
}

impl Completer {
    /// Completes pulled images and moved tags. Never returns.
    pub async fn run(self) {
        let (mut served, mut moves) = (self.manifests.pulls().subscribe(), self.manifests.moves());
        let (mut ticks, mut scans) = (interval(SETTLE / 2), interval(SCAN_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        scans.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (active, batches, releasing, permits) = Default::default();
        let mut scheduler =
            Scheduler { completer: self, tasks: JoinSet::new(), active, batches, releasing, permits };
        loop {
            tokio::select! {
                Ok((name, blobs)) = served.recv() => scheduler.served(name, blobs),
                Ok(moved) = moves.recv() => scheduler.moved(moved),
                Some(Ok(finished)) = scheduler.tasks.join_next() => scheduler.finished(finished),
                _ = ticks.tick() => scheduler.start_batches(),
                _ = scans.tick() => scheduler.resume_tags(),
            }
        }
    }
}

impl Scheduler {
    fn served(&mut self, name: UpstreamName, blobs: Vec<Digest>) {
        self.release(&name);
        if !blobs.is_empty() && self.completer.may_prefetch(&name) {
            self.batches
                .entry(name)
                .or_insert_with(|| (Instant::now() + SETTLE, HashSet::new()))
                .1
                .extend(blobs);
        }
    }

    /// Ends the fallbacks of the repository's tags whose new image a client has pulled.
    fn release(&mut self, name: &UpstreamName) {
        let tags = self.completer.moved_tags(&format!("{} ", name.as_stored())).unwrap_or_default();
        if tags.is_empty() || !self.releasing.insert(name.clone()) {
            return;
        }
        let (completer, name) = (self.completer.clone(), name.clone());
        self.tasks.spawn(async move {
            for (name, tag) in tags {
                if let Err(error) = completer.release_if_pulled(&name, &tag).await {
                    debug!(repo = %name, %tag, %error, "postponed ending the fallback of a tag");
                }
            }
            Finished::Release(name)
        });
    }

    fn moved(&mut self, moved: TagMove) {
        let completer = self.completer.clone();
        self.tasks.spawn(async move {
            let recorded =
                (|| completer.record_move(&moved)).retry(ConstantBuilder::new().with_max_times(30)).await;
            if let Err(error) = recorded {
                debug!(repo = %moved.name, tag = %moved.tag, %error, "failed to record moved tag");
            }
            Finished::Move(moved.name, moved.tag)
        });
    }

    fn start_batches(&mut self) {
        for (name, (_, blobs)) in self.batches.extract_if(|_, (due, _)| *due <= Instant::now()) {
            let completer = self.completer.clone();
            self.tasks.spawn(blocking(move || {
                let images = completer.pulled_images(name.as_stored(), &blobs).unwrap_or_default();
                Finished::Batch(name, images)
            }));
        }
    }

    fn resume_tags(&mut self) {
        self.permits.retain(|_, permits| permits.strong_count() > 0);
        for (name, tag) in self.completer.moved_tags("").unwrap_or_default() {
            if self.completer.ring.other_fetcher(name.as_stored().as_str(), &[]).is_none() {
                self.start_tag(name, tag);
            }
        }
    }

    fn finished(&mut self, finished: Finished) {
        match finished {
            Finished::Job(job) => drop(self.active.remove(&job)),
            Finished::Release(name) => drop(self.releasing.remove(&name)),
            Finished::Move(name, tag) => self.start_tag(name, tag),
            Finished::Batch(name, images) => {
                self.release(&name);
                for image in images {
                    self.start(Job::Image(name.clone(), image.digest), Some(image));
                }
            }
        }
    }

    fn start_tag(&mut self, name: UpstreamName, tag: Tag) {
        self.release(&name);
        let recorded = self.completer.local.tag(name.as_stored(), &tag).ok().flatten();
        self.start(Job::Tag(name, tag, recorded.map_or(0, |it| it.revision)), None);
    }

    fn start(&mut self, job: Job, image: Option<PlatformImage>) {
        if self.active.len() >= JOBS_MAX || !self.active.insert(job.clone()) {
            return;
        }
        let (Job::Image(name, _) | Job::Tag(name, ..)) = &job;
        let shared = self.permits.entry(name.host().clone()).or_default();
        let permits = shared.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(PER_HOST)));
        *shared = Arc::downgrade(&permits);
        let completer = self.completer.clone();
        self.tasks.spawn(async move {
            sleep(SETTLE).await;
            run_with_retries(&completer, &job, image.as_ref(), &permits).await;
            sleep(REST).await;
            Finished::Job(job)
        });
    }
}

async fn run_with_retries(
    completer: &Completer,
    job: &Job,
    image: Option<&PlatformImage>,
    permits: &Semaphore,
) {
    let (Job::Image(name, _) | Job::Tag(name, ..)) = job;
    let attempt = || async {
        let _permit = permits.acquire().await;
        match (job, image) {
            (Job::Tag(_, tag, revision), _) => {
                let recorded = completer.local.tag(name.as_stored(), tag)?;
                match recorded.map_or(0, |it| it.revision) == *revision {
                    true => completer.complete_tag(name, tag).await,
                    false => Ok(()),
                }
            }
            (_, Some(image))
                if completer.may_prefetch(name) && completer.local.has(name.as_stored(), &image.digest) =>
            {
                completer.fetch_blobs(name, image).await
            }
            _ => Ok(()),
        }
    };
    let mut is_first = true;
    let log = |error: &PrefetchError, _| match std::mem::take(&mut is_first) {
        true => info!(repo = %name, %error, "failed to complete cached image, will retry"),
        false => debug!(repo = %name, %error, "failed to complete cached image, will retry"),
    };
    let is_allowed = |error: &PrefetchError| !matches!(error, PrefetchError::Pull(PullError::Offline));
    // After the last attempt, the next pull or scan starts another job.
    let _ = attempt.retry(BACKOFF).when(is_allowed).notify(log).await;
}
