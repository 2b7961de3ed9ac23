//! `trow bench run` and `trow bench read`.

use http::{Method, StatusCode};
use indicatif::ProgressBar;
use trow_raft_types::RepoName;

use super::case::Case;
use super::clean::clean;
use super::connection::Call;
use super::content;
use super::dataset::Dataset;
use super::error::BenchError;
use super::machine::Machine;
use super::metrics::Counters;
use super::objects::{self, Objects};
use super::plan::{Plan, Results, Task};
use super::report::Report;
use super::target::Target;
use super::work::Work;

/// `trow bench run`: pushes a few objects, then benchmarks reading them and pushing more.
#[derive(Debug)]
pub struct Run {
    /// The registries and the rounds.
    pub plan: Plan,
    /// The cases to run.
    pub cases: Vec<Case>,
    /// The length of the big blob in bytes.
    pub big: usize,
    /// Whether to keep the pushed data.
    pub keep: bool,
}

/// `trow bench read`: benchmarks random reads of the manifests from `trow bench fill`.
#[derive(Debug)]
pub struct Reads {
    /// The registries and the rounds.
    pub plan: Plan,
    /// The manifests to read.
    pub dataset: Dataset,
}

impl Run {
    /// Returns an upper bound on the bytes pushed to each registry.
    pub fn max_bytes(&self) -> u64 {
        objects::max_bytes(&self.cases, self.plan.rounds.into(), self.big as u64)
    }

    /// Runs the benchmark, then deletes the pushed data, even after a failure.
    ///
    /// # Errors
    /// Fails if the benchmark cannot run. Failed operations are counted in the report.
    pub async fn run(&self, repository: RepoName, bar: &ProgressBar) -> Result<Report, BenchError> {
        let plan = &self.plan;
        let mut results = plan.begin(self.cases.len(), bar).await?;
        bar.set_message("preparing");
        let machine = Machine::measure(plan.disk.as_deref())?;
        let mut objects = Objects::new(&repository, &self.cases, self.big);
        let measured = self.measure(&mut objects, &mut results, bar).await;
        bar.set_message("deleting the pushed data");
        let mut left = Vec::new();
        if self.keep {
            left.push("everything, because of --keep".to_owned());
        } else {
            for (contender, paths) in plan.contenders().zip(std::mem::take(&mut results.pushed)) {
                left.extend(clean(&contender.target, plan.clients, paths).await);
            }
        }
        measured?;
        let left = (!left.is_empty()).then(|| left.join("; "));
        Ok(Report { machine: Some(machine), left, ..plan.report(repository.as_str().to_owned(), results) })
    }

    async fn measure(
        &self,
        objects: &mut Objects,
        results: &mut Results,
        bar: &ProgressBar,
    ) -> Result<(), BenchError> {
        let plan = &self.plan;
        for (contender, pushed) in plan.contenders().zip(&mut results.pushed) {
            objects.push(&contender.target, pushed).await?;
            if let Some(blob) = objects.to_pull() {
                let before = Counters::read(&contender.ops).await?;
                objects.push_blob(&blob, &contender.target, pushed).await?;
                if contender.wait_for_replicas(&before, blob.length(), 1).await?.is_none() {
                    results.unknown.insert(contender.replication_timeout_message());
                }
                objects.check_blob(&blob, &contender.target).await?;
            }
        }
        plan.flush()?;
        for case in &self.cases {
            let task = Task {
                case: case.name(),
                clients: case.clients().unwrap_or(plan.clients),
                bytes: case.is_big().then_some(self.big as u64),
                work: &mut || objects.work(*case),
            };
            plan.run_case(task, results, bar).await?;
        }
        Ok(())
    }
}

impl Reads {
    /// Runs the benchmark.
    ///
    /// # Errors
    /// Fails if the benchmark cannot run, or the first or last manifest is missing.
    pub async fn run(&self, bar: &ProgressBar) -> Result<Report, BenchError> {
        let (plan, filled) = (&self.plan, &self.dataset);
        let works = [
            ("any-manifest-by-tag", Work::AnyByTag as fn(Dataset, u64) -> Work),
            ("any-manifest-by-digest", Work::AnyByDigest),
            ("any-page-of-tags", Work::AnyPage),
        ];
        let mut results = plan.begin(works.len(), bar).await?;
        for contender in plan.contenders() {
            check_filled(&contender.target, filled).await?;
        }
        for (case, work) in works {
            // Each round reads different manifests, so that later rounds do not hit a cache.
            let work = &mut || work(filled.clone(), rand::random());
            let task = Task { case: case.to_owned(), clients: plan.clients, bytes: None, work };
            plan.run_case(task, &mut results, bar).await?;
        }
        Ok(plan.report(filled.prefix().to_owned(), results))
    }
}

/// Fails unless the first and last manifests exist.
async fn check_filled(target: &Target, filled: &Dataset) -> Result<(), BenchError> {
    let mut connection = target.connect_first().await?;
    for i in [0, filled.manifests().saturating_sub(1)] {
        let path = filled.path_by_tag(i);
        let missing =
            |why: String| BenchError::NotFilled { url: target.url(), why: format!("{path}: {why}") };
        let reply = connection.send(Call::new(Method::GET, &path)).await;
        let reply = reply.map_err(|error| missing(error.to_string()))?;
        content::expect_status(&reply, StatusCode::OK).map_err(missing)?;
    }
    Ok(())
}
