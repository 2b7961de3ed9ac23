//! `trow scan worker`: polls a node for images, and scans one at a time.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::scan::{GetScanAnalysis, GetScanSbom, PollScanQueue, SubmitScan};
use trow_api_admin::text::human_bytes;
use trow_api_admin::types::scan::worker::{
    Poll, QueuedImage, ScanInProgress, ScanQueue, Submission, WorkerState,
};
use trow_api_policy::vulnerability::Report;
use trow_layout::{BlobList, Entry, LayoutWriter, file_name};
use trow_raft_types::{Digest, Reference};
use trow_scan::scanner::{DatabaseKind, NewScan, PulledImage, ScannerError, Trivy, WorkDir};

use super::database::{Blobs, Layer, Updater};
use super::{download, download_sbom};
use crate::client::registry::{Fetched, Registry, with_retries};
use crate::client::{Server, block_on};
use crate::export::download::Download;
use crate::failure::Failure;
use crate::transfer::concurrently;

/// How often the worker asks for images. A busy worker asks as often, so that requests do not wait behind a batch.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How often it reports its state while it works on one image or database.
const CONTACT_INTERVAL: Duration = Duration::from_secs(300);
/// How long a node may take to store a result.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(180);
/// The maximum size of an image's layers in bytes.
const IMAGE_MAX: u64 = 10 << 30;

/// `trow scan worker`.
#[derive(Debug, Args)]
pub struct ScanWorker {
    /// Directory for Trivy's databases and the image being scanned, up to 30 GiB [default: the system's]
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
    /// Path of Trivy, or its name in PATH
    #[arg(long, value_name = "PROGRAM", default_value = "trivy")]
    trivy: PathBuf,
    #[command(flatten)]
    server: Server,
}

struct Worker {
    server: Server,
    trivy: Trivy,
    scanning: RefCell<Option<ScanInProgress>>,
    /// Whether no poll has succeeded yet.
    is_first: Cell<bool>,
}

/// The reason that an image has no result.
struct ScanFailure {
    why: String,
    is_temporary: bool,
}

impl ScanWorker {
    pub(super) fn run(self) -> Result<(), Failure> {
        let ScanWorker { temp_dir, trivy: program, server } = self;
        server.clone().client()?;
        let parent = temp_dir.unwrap_or_else(std::env::temp_dir);
        let dir = WorkDir::open(&parent)
            .map_err(|why| Failure::Usage(format!("--temp-dir {}: {why}", parent.display())))?;
        block_on(async {
            let catch = |kind| signal(kind).map_err(|why| Failure::Failed(format!("catch signals: {why}")));
            let (mut terminate, mut interrupt) =
                (catch(SignalKind::terminate())?, catch(SignalKind::interrupt())?);
            let trivy = Trivy::open(&program, dir).await.map_err(|why| {
                Failure::Usage(format!(
                    "--trivy {}: {why}; install Trivy, or specify its path",
                    program.display()
                ))
            })?;
            tracing::info!(scanner = trivy.version(), "scan worker started");
            let worker = Worker { server, trivy, scanning: RefCell::new(None), is_first: Cell::new(true) };
            tokio::select! {
                biased;
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                () = worker.run() => {}
            }
            let _ = worker.trivy.dir().new_job();
            Ok(())
        })
    }
}

impl Worker {
    /// Never returns. Errors are retried, because the nodes or the worker's permission may not be there yet.
    async fn run(&self) {
        let (mut updaters, mut last_error) =
            ([DatabaseKind::Vulnerabilities, DatabaseKind::Java].map(Updater::new), None);
        loop {
            let database_error = updaters.iter().find_map(|updater| updater.error.clone());
            let outcome = tokio::select! {
                outcome = self.round(self.state(database_error.clone()), &mut updaters) => outcome,
                never = self.keep_in_contact(database_error) => never,
            };
            self.scanning.take();
            let error = outcome.as_ref().err().map(Failure::to_string);
            match (&error, &last_error) {
                (Some(cause), last) if last.as_ref() != Some(cause) => {
                    tracing::warn!(cause, "scan worker is waiting")
                }
                (None, Some(_)) => tracing::info!("scan worker resumed"),
                _ => {}
            }
            last_error = error;
            if !outcome.unwrap_or(false) {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Reads the token file again, because Kubernetes rotates it.
    fn connect(&self) -> Result<Registry, Failure> {
        Ok(Registry::without_counting(self.server.clone().client()?))
    }

    fn state(&self, error: Option<String>) -> WorkerState {
        let date = |kind| self.trivy.database(kind).map(|(date, _)| date);
        let java_database = date(DatabaseKind::Java);
        let database = java_database.and(date(DatabaseKind::Vulnerabilities));
        WorkerState { scanner: self.trivy.version().to_owned(), database, java_database, error }
    }

    async fn poll(&self, registry: &Registry, state: WorkerState) -> Result<ScanQueue, Failure> {
        let poll = Poll { state, scanning: self.scanning.borrow().clone(), is_first: self.is_first.get() };
        let queue = registry.admin().call(Call::json(PollScanQueue {}, &poll)).await?;
        self.is_first.set(false);
        Ok(queue)
    }

    /// Keeps the worker from counting as down during a long scan or download. Never returns.
    async fn keep_in_contact(&self, error: Option<String>) -> Result<bool, Failure> {
        loop {
            sleep(CONTACT_INTERVAL).await;
            if let Ok(registry) = self.connect() {
                let _ = self.poll(&registry, self.state(error.clone())).await;
            }
        }
    }

    /// Polls once, and works on the response. Returns whether there was anything to do.
    async fn round(&self, state: WorkerState, updaters: &mut [Updater; 2]) -> Result<bool, Failure> {
        let (registry, polled) = (self.connect()?, Instant::now());
        let ScanQueue { images, database, java_database } = self.poll(&registry, state.clone()).await?;
        let mut has_checked = false;
        for (updater, source) in updaters.iter_mut().zip([database, java_database]) {
            has_checked |= updater.update(&self.trivy, &registry, source).await;
        }
        // A slow failure of an update is soon due again, and must not keep the images waiting.
        let Some(date) = state.database.filter(|_| self.state(state.error.clone()) == state) else {
            return Ok(has_checked && updaters.iter().all(|updater| updater.error.is_none()));
        };
        for image in &images {
            // If the worker stops now, the node knows which image to put last.
            self.scanning.replace(Some(ScanInProgress { repo: image.repo.clone(), digest: image.digest }));
            self.poll(&registry, state.clone()).await?;
            self.process(image, date).await?;
            if polled.elapsed() >= POLL_INTERVAL {
                break;
            }
        }
        Ok(!images.is_empty())
    }

    /// Scans an image and submits the outcome. Fails if the node has stored nothing.
    async fn process(&self, image: &QueuedImage, database: u64) -> Result<(), Failure> {
        let (QueuedImage { repo, digest, .. }, began) = (image, Instant::now());
        let empty = Submission {
            repo: repo.clone(),
            scanner: self.trivy.version().to_owned(),
            database,
            report: None,
            sbom: None,
            analysis: None,
            used_analysis: false,
            incomplete_java_database: None,
            error: None,
            is_temporary: false,
        };
        let scanned = self.scan(image, empty.clone()).await;
        let _ = self.trivy.dir().new_job();
        let ScanFailure { why, is_temporary } = match scanned {
            Ok(submission) => {
                let findings = submission.report.as_ref().map(|report| report.findings.len());
                match self.submit(*digest, &submission).await {
                    Ok(()) => {
                        let ms = began.elapsed().as_millis() as u64;
                        tracing::info!(repo = %image.repo, %digest, findings, rescan = submission.sbom.is_none(), ms, "image scanned");
                        return Ok(());
                    }
                    Err(rejected) => ScanFailure::from(rejected),
                }
            }
            Err(failure) => failure,
        };
        tracing::warn!(repo = %image.repo, %digest, cause = why, "scan failed");
        self.submit(*digest, &Submission { error: Some(why), is_temporary, ..empty }).await
    }

    async fn submit(&self, digest: Digest, submission: &Submission) -> Result<(), Failure> {
        let (registry, call) = (self.connect()?, Call::json(SubmitScan { digest }, submission));
        let late = |_| Failure::Unavailable("the server did not store the result in time".to_owned());
        let attempt = async || {
            Ok(timeout(SUBMIT_TIMEOUT, registry.admin().call_and_wait(call.clone(), None))
                .await
                .map_err(late)??)
        };
        with_retries(attempt).await.map(drop)
    }

    /// Completes the submission `empty` with the image's result.
    async fn scan(&self, image: &QueuedImage, empty: Submission) -> Result<Submission, ScanFailure> {
        let registry = self.connect()?;
        if image.has_sbom {
            match self.rescan(&registry, image).await {
                Ok(report) => {
                    return Ok(Submission {
                        report: Some(report),
                        used_analysis: image.has_analysis,
                        ..empty
                    });
                }
                // Another build of Trivy may be unable to use the analysis.
                Err(ScanFailure { why, is_temporary: false }) if image.has_analysis => {
                    tracing::info!(repo = %image.repo, digest = %image.digest, cause = why, "rescan failed, reading layers");
                }
                Err(failure) => return Err(failure),
            }
        }
        let job = self.trivy.dir().new_job()?;
        let pulled = pull(&registry, image, &job).await?;
        let NewScan { sbom, analysis, report, has_unidentified_jars } = self.trivy.scan(&job, pulled).await?;
        Ok(Submission {
            report: Some(report),
            sbom: Some(STANDARD.encode(trow_scan::compress(&sbom))),
            analysis: Some(STANDARD.encode(analysis)),
            incomplete_java_database: self.state(None).java_database.filter(|_| has_unidentified_jars),
            ..empty
        })
    }

    async fn rescan(&self, registry: &Registry, image: &QueuedImage) -> Result<Report, ScanFailure> {
        let (job, client) = (self.trivy.dir().new_job()?, registry.admin());
        if image.has_analysis {
            let analysis =
                with_retries(async || download(client, GetScanAnalysis { digest: image.digest }).await)
                    .await?;
            return Ok(self.trivy.rescan(&job, analysis).await?);
        }
        let request =
            GetScanSbom { name: format!("{}@{}", image.repo, image.digest), host: None, platform: None };
        let sbom = with_retries(async || download_sbom(client, request.clone()).await).await?;
        Ok(self.trivy.find_vulnerabilities(&job, &sbom).await?)
    }
}

/// Writes an image as an OCI layout in the directory `job`.
async fn pull(
    registry: &Registry,
    QueuedImage { repo, digest, .. }: &QueuedImage,
    job: &Path,
) -> Result<PulledImage, ScanFailure> {
    let layout = digest.to_string().replace(':', "-");
    let into = &job.join(&layout);
    let fetched = registry.manifest(repo, &Reference::Digest(*digest)).await?;
    let Fetched { manifest, bytes, .. } =
        fetched.ok_or(Failure::Failed("the manifest was not found".to_owned()))?;
    let blobs = || manifest.blobs.iter().chain(&manifest.foreign_layers).copied();
    let size = blobs().map(|blob| blob.size).fold(0, u64::saturating_add);
    if size > IMAGE_MAX {
        return Err(ScanFailure::permanent(format!(
            "the image has {}, and the limit is 10 GiB",
            human_bytes(size)
        )));
    }
    if !manifest.children.is_empty() {
        return Err(ScanFailure::permanent("this is a nested index: request the scan again"));
    }
    let write = async {
        let download = Download { registry, writer: Arc::new(LayoutWriter::open(into)?) };
        concurrently(blobs(), async |blob| download.blob(repo, blob, |_| ()).await).await?;
        download.writer.add(manifest.file, &bytes)?;
        Ok::<_, Failure>(download.writer.finish(&[Entry::new(repo, None, &manifest)], BlobList::default())?)
    };
    write.await?;
    let (Blobs { config, layers }, file) =
        (Blobs::of(&bytes), |it: &Layer| into.join(file_name(&it.blob.digest)));
    Ok(PulledImage {
        config: config.as_ref().map(file).unwrap_or_default(),
        layers: layers.iter().map(file).collect(),
        layout,
    })
}

impl ScanFailure {
    fn permanent(why: impl Into<String>) -> ScanFailure {
        ScanFailure { why: why.into(), is_temporary: false }
    }
}

/// Any response of a registry can be wrong for a moment. The node retries these less and less often.
impl From<Failure> for ScanFailure {
    fn from(failure: Failure) -> Self {
        ScanFailure { why: failure.to_string(), is_temporary: true }
    }
}

impl From<ScannerError> for ScanFailure {
    fn from(error: ScannerError) -> Self {
        match error {
            ScannerError::Input(why) => ScanFailure::permanent(why),
            ScannerError::Trivy(why) => {
                ScanFailure { is_temporary: why.contains("no space left on device"), why }
            }
            ScannerError::Local(..) => ScanFailure { why: error.to_string(), is_temporary: true },
        }
    }
}
