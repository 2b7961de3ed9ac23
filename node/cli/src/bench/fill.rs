//! `trow bench fill`: pushes many small manifests.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::{Method, StatusCode};
use indicatif::ProgressBar;

use super::address::Address;
use super::connection::Call;
use super::dataset::Dataset;
use super::error::BenchError;
use super::load::{Load, Round};
use super::metrics::Counters;
use super::report::FillReport;
use super::stats::Stats;
use super::target::Target;
use super::work::Work;

/// Enough retries to outlast a leader election, which takes a few seconds.
const RETRIES: u32 = 25;
/// The time limit of a fill.
const TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The number of manifests that a resumed fill pushes again. It must exceed the number of clients of the
/// interrupted fill, since each may have skipped one.
const MARGIN: u64 = 2048;
/// The progress bar's update interval.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// A fill, in which concurrent clients push the manifests in numerical order.
#[derive(Debug)]
pub struct Fill {
    /// The registry.
    pub target: Target,
    /// The ops listeners whose counters are read before and after.
    pub ops: Vec<Address>,
    /// The manifests.
    pub dataset: Dataset,
    /// The number of concurrent clients.
    pub clients: usize,
    /// Whether to skip the manifests that an interrupted fill pushed.
    pub resume: bool,
}

impl Fill {
    /// Fills the registry.
    ///
    /// # Errors
    /// Fails if setup fails. Later failures are counted in the report.
    pub async fn run(&self, bar: &ProgressBar) -> Result<FillReport, BenchError> {
        self.target.check().await?;
        let before = Counters::read(&self.ops).await?;
        bar.set_message("preparing repositories");
        self.prepare().await?;
        let from = if self.resume { self.first_missing().await? } else { 0 };
        bar.set_position(from);
        bar.reset_eta();
        bar.set_message("manifests");

        let numbers = Arc::new(AtomicU64::new(from));
        let mut load = self.load(Work::Fill(self.dataset.clone()), self.dataset.manifests());
        load.numbers = numbers.clone();
        let shown = async {
            loop {
                tokio::time::sleep(PROGRESS_INTERVAL).await;
                bar.set_position(numbers.load(Ordering::Relaxed).min(self.dataset.manifests()));
            }
        };
        let round = tokio::select! {
            round = load.run() => round,
            () = shown => Round::default(),
        };
        let after = Counters::read(&self.ops).await?;
        Ok(self.report(from, round, &before, &after))
    }

    fn report(&self, from: u64, round: Round, before: &[Counters], after: &[Counters]) -> FillReport {
        let nodes = self.ops.iter().zip(before.iter().zip(after)).map(|(ops, (before, after))| {
            let mut sum = Counters::default();
            sum.add(before, after);
            sum.cost(ops, round.operations())
        });
        FillReport {
            servers: self.target.urls(),
            prefix: self.dataset.prefix().to_owned(),
            manifests: from + round.operations(),
            repositories: self.dataset.repositories(),
            from,
            seconds: round.elapsed.as_secs_f64(),
            nodes: nodes.collect(),
            first_error: round.first_error.clone(),
            figures: Stats::of(&[&round]),
        }
    }

    fn load(&self, work: Work, limit: u64) -> Load {
        Load {
            target: self.target.clone(),
            work: Arc::new(work),
            clients: self.clients,
            numbers: Arc::default(),
            limit,
            time: TIMEOUT,
            retries: RETRIES,
        }
    }

    /// Pushes the config and the layer to the first repository and mounts them in all others.
    async fn prepare(&self) -> Result<(), BenchError> {
        let failed = |what: &'static str| {
            let url = self.target.url();
            move |why: String| BenchError::Prepare { url, what, why }
        };
        let mut connection = self.target.connect_first().await?;
        for blob in self.dataset.blobs() {
            blob.push(&mut connection, &self.dataset.repository(0)).await.map_err(failed("push a blob"))?;
        }
        let load = self.load(Work::Mount(self.dataset.clone()), self.dataset.repositories());
        let mounted = load.run().await;
        mounted.first_error.map_or(Ok(()), |why| Err(failed("mount a blob")(why)))
    }

    /// Finds the first missing manifest by binary search, and returns its number minus [`MARGIN`].
    async fn first_missing(&self) -> Result<u64, BenchError> {
        let mut connection = self.target.connect_first().await?;
        let (mut there, mut missing) = (0, self.dataset.manifests());
        while there < missing {
            let middle = there + (missing - there) / 2;
            let path = self.dataset.path_by_tag(middle);
            let wrong =
                |why| BenchError::Prepare { url: self.target.url(), what: "look for a manifest", why };
            let reply = connection.send(Call::new(Method::HEAD, &path)).await;
            match reply.map_err(|error| wrong(error.to_string()))?.status {
                StatusCode::OK => there = middle + 1,
                StatusCode::NOT_FOUND => missing = middle,
                status => return Err(wrong(status.to_string())),
            }
        }
        if there == self.dataset.manifests() { Ok(there) } else { Ok(there.saturating_sub(MARGIN)) }
    }
}
