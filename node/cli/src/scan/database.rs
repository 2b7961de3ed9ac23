//! Keeps one of the worker's databases up to date.

use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tokio::time::Instant;
use trow_api_admin::types::scan::worker::DatabaseSource;
use trow_layout::{Blob, LayoutWriter, file_name};
use trow_raft_types::{Digest, Reference, clock};
use trow_scan::scanner::{DatabaseKind, ScannerError, Trivy};

use crate::client::registry::{Fetched, Registry};
use crate::export::download::Download;
use crate::failure::Failure;

/// How often the registry is asked for a new database. That costs its upstream one HEAD request.
const HOUR: Duration = Duration::from_secs(3600);
/// The delay after a first failure. It doubles up to an hour.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The maximum size of a compressed database in bytes.
const ARCHIVE_MAX: u64 = 4 << 30;

/// The schedule and the last error of one database.
pub(super) struct Updater {
    kind: DatabaseKind,
    next: Instant,
    retry_delay: Duration,
    /// What the registry had at the last attempt.
    source: Option<DatabaseSource>,
    /// The last manifest whose database failed the checks, which is not downloaded again.
    rejected: Option<(Digest, String)>,
    pub(super) error: Option<String>,
}

/// The blobs of a manifest.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Blobs {
    pub(super) config: Option<Layer>,
    pub(super) layers: Vec<Layer>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Layer {
    #[serde(default)]
    media_type: String,
    #[serde(flatten)]
    pub(super) blob: Blob,
}

impl Blobs {
    pub(super) fn of(manifest: &[u8]) -> Blobs {
        serde_json::from_slice(manifest).unwrap_or_default()
    }
}

impl Updater {
    pub(super) fn new(kind: DatabaseKind) -> Updater {
        Updater {
            kind,
            next: Instant::now(),
            retry_delay: RETRY_DELAY,
            source: None,
            rejected: None,
            error: None,
        }
    }

    /// Checks for a new database if that is due, if the registry has another one, or if the worker's is gone. Returns
    /// whether it checked.
    pub(super) async fn update(
        &mut self,
        trivy: &Trivy,
        registry: &Registry,
        source: DatabaseSource,
    ) -> bool {
        let is_lost = self.error.is_none() && trivy.database(self.kind).is_none();
        if Instant::now() < self.next && self.source.as_ref() == Some(&source) && !is_lost {
            return false;
        }
        let name = format!("{}:{}", source.repo, source.reference);
        let outcome = self.fetch(trivy, registry, &source).await;
        let _ = trivy.dir().new_job();
        self.error = outcome.err().map(|cause| {
            tracing::warn!(database = name, cause = cause.to_string(), "failed to update database");
            format!("failed to update {name}: {cause}")
        });
        (self.next, self.retry_delay) = match self.error {
            None => (Instant::now() + HOUR, RETRY_DELAY),
            Some(_) => (Instant::now() + self.retry_delay, HOUR.min(self.retry_delay * 2)),
        };
        self.source = Some(source);
        true
    }

    async fn fetch(
        &mut self,
        trivy: &Trivy,
        registry: &Registry,
        source: &DatabaseSource,
    ) -> Result<(), Failure> {
        let reference: Reference = source.reference.parse().map_err(|_| failed("the tag is invalid"))?;
        let fetched = registry.manifest(&source.repo, &reference).await?;
        let fetched = fetched.ok_or_else(|| failed("it was not found: check the name, or import it"))?;
        self.install(trivy, registry, source, &fetched).await?;
        fetched.stale.map_or(Ok(()), |why| Err(failed(&format!("a newer one may exist: {why}"))))
    }

    /// Switches to the database of a manifest, unless that is in use.
    async fn install(
        &mut self,
        trivy: &Trivy,
        registry: &Registry,
        source: &DatabaseSource,
        fetched: &Fetched,
    ) -> Result<(), Failure> {
        let origin = fetched.manifest.file.digest;
        if trivy.database(self.kind).is_some_and(|(_, current)| current == origin) {
            return Ok(());
        }
        if let Some((_, why)) = self.rejected.as_ref().filter(|(rejected, _)| *rejected == origin) {
            return Err(failed(why));
        }
        let layers = Blobs::of(&fetched.bytes).layers.into_iter();
        let blob =
            layers.filter(|layer| layer.media_type == self.kind.media_type()).map(|layer| layer.blob).next();
        let blob = blob.filter(|blob| blob.size <= ARCHIVE_MAX).ok_or_else(|| {
            failed(&format!(
                "it has no layer of type {} and up to {} GiB",
                self.kind.media_type(),
                ARCHIVE_MAX >> 30
            ))
        })?;

        let local = |error: ScannerError| Failure::Failed(error.to_string());
        let job = trivy.dir().new_job().map_err(local)?;
        let layout = job.join("download");
        Download { registry, writer: Arc::new(LayoutWriter::open(&layout)?) }
            .blob(&source.repo, blob, |_| ())
            .await?;
        match trivy.install(self.kind, &job, &layout.join(file_name(&blob.digest)), origin).await {
            Err(ScannerError::Input(why)) => {
                Err(failed(&self.rejected.insert((origin, format!("the database was rejected: {why}"))).1))
            }
            Err(error) => Err(local(error)),
            Ok(()) => {
                let date = trivy.database(self.kind).map(|(date, _)| clock::timestamp(date));
                tracing::info!(database = %source.repo, date, "database updated");
                Ok(())
            }
        }
    }
}

fn failed(why: &str) -> Failure {
    Failure::Failed(why.to_owned())
}
