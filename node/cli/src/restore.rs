//! `trow restore`: restores a backup into a new cluster.
//!
//! All files are verified before the cluster is changed. The backup is not modified.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use reqwest::Body;
use serde::Serialize;
use tokio::time::{Instant, sleep};
use tokio_util::io::ReaderStream;
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::backup::{
    AllowBootstrap, BeginRestore, CancelRestore, FinishRestore, GetRestore,
};
use trow_api_admin::endpoints::cluster::GetStatus;
use trow_api_admin::endpoints::policy::SetImagePolicy;
use trow_api_admin::text::pluralize;
use trow_api_admin::types::backup::RestoreStatus;
use trow_api_admin::types::status::ClusterStatus;
use trow_raft_types::name::STAGING_REPO;
use trow_raft_types::{ClusterId, Digest, RepoName};

use super::backup::summary;
use super::client::registry::{Login, with_retries};
use super::client::{Client, ClientError, block_on};
use super::common::Common;
use super::failure::Failure;
use super::new_cluster;
use super::spinner::spinner;
use super::transfer::{concurrently, progress, run_blocking, with_outcome};
use crate::backup_dir::{Backup, BackupDescription, BackupDir, Contents, LostBlobs};
use crate::image_layout::{Blob, Layout, LayoutError};

const EXAMPLES: &str = "\
Examples:

  trow restore /mnt/backups/trow
  trow restore /mnt/backups/trow --backup 12
  trow restore /mnt/backups/trow --check

Start a new cluster of any size first, and point --server at one of its nodes. The cluster rejects pushes until the \
restore finishes. If the restore is interrupted, run it again to resume. See docs/operations/backup.md.

Exit code 4 means that blobs were missing from the backup or skipped with --skip-corrupt. Everything else is \
restored, and `trow lost list` shows the images that cannot be pulled.";

const UNCHANGED: &str = "Nothing was changed.";
const UNFINISHED: &str =
    "The restore is unfinished. Run it again to resume, or abort it with `trow restore --cancel`.";
/// The timeout for the cluster to bootstrap.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of corrupt files listed.
const LISTED_MAX: usize = 10;

/// `trow restore`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Restore {
    /// Backup directory written by `trow backup`
    #[arg(required_unless_present = "cancel")]
    dir: Option<PathBuf>,
    /// Name or number of the backup to restore [default: the newest]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Only verify the backup's files; no server is needed
    #[arg(long)]
    check: bool,
    /// Skip corrupt or missing blobs; the affected images must be pushed again
    #[arg(long = "skip-corrupt", alias = "without-damaged", conflicts_with = "check")]
    without_damaged: bool,
    /// Abort an interrupted restore, so that the cluster accepts pushes again
    #[arg(long, conflicts_with_all = ["dir", "backup", "check", "without_damaged"])]
    cancel: bool,
    #[command(flatten)]
    common: Common,
}

/// The result of a restore or a check.
#[derive(Serialize)]
struct Report {
    name: String,
    backup: BackupDescription,
    /// The ID of the restored cluster. Null after a check.
    cluster_id: Option<ClusterId>,
    /// The corrupt blobs that were skipped.
    damaged: Vec<Digest>,
    /// The referenced blobs that the cluster had lost before the backup.
    missing_blobs: Vec<Digest>,
    /// Whether no blob was skipped or missing. Null if an earlier run had finished the restore.
    complete: Option<bool>,
    /// Whether an earlier run had finished the restore, so that this one changed nothing.
    was_restored_before: bool,
}

impl Report {
    fn text(&self) -> String {
        let (name, contents) = (&self.name, summary(&self.backup));
        let lacking = [(&self.damaged, "corrupt blob"), (&self.missing_blobs, "lost blob")];
        let lacking = lacking.iter().filter(|(blobs, _)| !blobs.is_empty());
        let lacking: Vec<String> = lacking.map(|(blobs, what)| pluralize(blobs.len() as u64, what)).collect();
        match (self.cluster_id, lacking.join(" and ").as_str()) {
            _ if self.was_restored_before => format!(
                "This cluster was already restored from the backup {name}; nothing was changed. Use `trow import` \
                 to recover images that were deleted since."
            ),
            (None, "") => format!("The backup {name} is intact: {contents}."),
            (None, lacking) => {
                format!("The backup {name} is INCOMPLETE: it lacks {lacking}, and has {contents}.")
            }
            (Some(cluster), "") => {
                format!("The backup {name} is restored, as cluster {cluster}: {contents}.")
            }
            (Some(cluster), lacking) => {
                format!(
                    "The restore is INCOMPLETE: the backup {name} is restored without {lacking}, as cluster {cluster}."
                )
            }
        }
    }
}

impl Restore {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Some(dir) = &self.dir else {
            self.common.call(CancelRestore {})?;
            return self.common.print(&serde_json::json!({ "cancelled": true }), |_| {
                "No restore is running, and the cluster accepts pushes.".to_owned()
            });
        };
        let mut report = block_on(self.restore(dir))?;
        report.backup.documents.clear();
        let printed = self.common.print(&report, Report::text);
        if report.complete != Some(false) {
            return printed;
        }
        let lacking = report.damaged.iter().chain(&report.missing_blobs);
        let named: String =
            lacking.take(LISTED_MAX).map(|digest| format!("{digest} is not in the backup\n")).collect();
        let next = match report.cluster_id {
            Some(_) => "Run `trow lost list` for the affected images and how to repair them.",
            None => "The cluster had lost them before the backup. Everything else can be restored.",
        };
        Err(Failure::Incomplete(format!("{named}{next}")).after(printed))
    }

    async fn restore(&self, dir: &Path) -> Result<Report, Failure> {
        let (backups, unchanged) = (BackupDir::at(dir), with_outcome(UNCHANGED));
        let Backup { name, description } =
            backups.select(self.backup.as_deref()).map_err(|why| unchanged(why.into()))?;
        let (layout, id) = (backups.layout(), description.id.to_string());
        let mut report = Report {
            name,
            backup: description,
            cluster_id: None,
            damaged: Vec::new(),
            missing_blobs: Vec::new(),
            complete: None,
            was_restored_before: false,
        };
        if self.check {
            return self.intact_blobs(&layout, &mut report).await.map(|_| report);
        }
        let client = self.common.server.client()?;
        // Check this before reading the files, which may take hours.
        let looked = client.call(GetRestore { id }).await.map_err(|why| unchanged(why.into()))?;
        if let RestoreStatus::Done { cluster_id } = looked {
            return Ok(Report { cluster_id: Some(cluster_id), was_restored_before: true, ..report });
        }
        let blobs = self.intact_blobs(&layout, &mut report).await.map_err(&unchanged)?;
        begin(&client, &report.backup).await?;
        self.push(&layout, blobs).await.map_err(with_outcome(UNFINISHED))?;
        let status: ClusterStatus = with_retries(async || Ok(client.call(GetStatus::default()).await?))
            .await
            .map_err(with_outcome(UNFINISHED))?;
        let cluster = finish(&client, &layout, &report).await.map_err(with_outcome(UNFINISHED))?;
        let up: Vec<String> = status
            .members
            .into_iter()
            .filter(|member| member.state != "down")
            .map(|member| member.name)
            .collect();
        new_cluster::wait(&client, cluster, &up).await?;
        Ok(Report { cluster_id: Some(cluster), ..report })
    }

    /// Verifies all files, and returns the intact blobs.
    async fn intact_blobs(&self, layout: &Layout, report: &mut Report) -> Result<Vec<Blob>, Failure> {
        let (files, metadata) = (layout.clone(), report.backup.metadata);
        let read = move || {
            let contents = Contents::read(&files, metadata, |_, _| Ok(()))?;
            Ok::<_, LayoutError>((contents.find_lost(&files), contents))
        };
        let (LostBlobs { found, missing }, contents) = run_blocking(read).await?;
        let files: Vec<Blob> = contents.files().collect();
        let bar = progress::of_bytes("checking", &files);
        let checked = concurrently(files, async |file| {
            let (layout, bar) = (layout.clone(), bar.clone());
            let checked =
                run_blocking(move || layout.verify(file, |piece| bar.inc(piece.len() as u64))).await;
            Ok(checked.err().map(|why| (file, why)))
        });
        let damaged: std::collections::BTreeMap<Blob, LayoutError> =
            checked.await?.into_iter().flatten().collect();
        drop(bar);
        if !damaged.is_empty() && !self.without_damaged {
            let named: Vec<String> = damaged.values().take(LISTED_MAX).map(ToString::to_string).collect();
            return Err(Failure::Failed(format!(
                "{}\nThe backup {} has {}. If the old cluster is still running, repair the backup with `trow backup \
                 --verify`. Otherwise, choose an older one with --backup, or restore the rest with --skip-corrupt.",
                named.join("\n"),
                report.name,
                pluralize(damaged.len() as u64, "bad file")
            )));
        }
        let (bad, mut whole): (Vec<Blob>, _) =
            contents.blobs.iter().partition(|blob| damaged.contains_key(blob));
        report.damaged = bad.iter().map(|blob| blob.digest).collect();
        report.complete = Some(report.damaged.is_empty() && missing.is_empty());
        report.missing_blobs = missing;
        whole.extend(found);
        Ok(whole)
    }

    async fn push(&self, layout: &Layout, blobs: Vec<Blob>) -> Result<(), Failure> {
        let registry = Login::as_admin(self.common.server.clone()).connect().await?;
        let staging: RepoName = STAGING_REPO.parse().expect("a valid name");
        let bar = progress::of_bytes("blobs", &blobs);
        let pushed = concurrently(blobs, async |blob| {
            let mut on_progress = progress::of_one_file(&bar);
            // A blob that an earlier run pushed is mounted.
            registry.push_blob(&staging, blob, layout, &mut on_progress).await?;
            on_progress(blob.size);
            Ok(())
        });
        pushed.await.map(drop)
    }
}

async fn begin(client: &Client, backup: &BackupDescription) -> Result<(), Failure> {
    let (_at_work, until) =
        (spinner("waiting for the cluster to bootstrap".to_owned()), Instant::now() + BOOTSTRAP_TIMEOUT);
    let id = || backup.id.to_string();
    let status = async || Ok(client.call(GetRestore { id: id() }).await?);
    while with_retries(status).await? == RestoreStatus::NoCluster {
        if Instant::now() >= until {
            return Err(Failure::Unavailable(
                "the cluster did not bootstrap: see the nodes' logs".to_owned(),
            ));
        }
        with_retries(async || Ok(client.call(AllowBootstrap {}).await?)).await?;
        sleep(Duration::from_millis(500)).await;
    }
    // Set the policy first, or every image would be allowed during the upload. This is rejected if the cluster
    // already has one.
    if let Some(policy) = backup.documents.get("policy") {
        let set = async || match client
            .call(Call::yaml(SetImagePolicy { revision: Some(0) }, policy.clone()))
            .await
        {
            Ok(_) | Err(ClientError::Rejected(_)) => Ok(()),
            Err(error) => Err(error.into()),
        };
        with_retries(set).await?;
    }
    with_retries(async || Ok(client.call(BeginRestore { id: id() }).await?)).await.map(drop)
}

async fn finish(client: &Client, layout: &Layout, report: &Report) -> Result<ClusterId, Failure> {
    let (_at_work, file) = (spinner("metadata".to_owned()), layout.path(&report.backup.metadata.digest));
    let rows = tokio::fs::File::open(&file).await.map_err(LayoutError::io(&file))?;
    let rows = Body::wrap_stream(ReaderStream::with_capacity(rows, 256 << 10));
    let request = FinishRestore { id: report.backup.id.to_string(), may_lack: report.damaged.len() };
    match client.call_and_wait(Call::streamed(request), Some(rows)).await? {
        RestoreStatus::Done { cluster_id } => Ok(cluster_id),
        other => Err(Failure::Failed(format!("invalid response from the server: {other:?}"))),
    }
}
