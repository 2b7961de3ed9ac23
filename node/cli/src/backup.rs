//! `trow backup`: adds a consistent copy of a running cluster to a backup directory or bucket.

mod copy;
pub mod hold;

use std::cell::RefCell;
use std::collections::HashSet;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use trow_api_admin::endpoints::backup::{RecordBackup, ReleaseBackupHold};
use trow_api_admin::text::{human_bytes, pluralize};
use trow_api_admin::types::backup::BeginBackupResponse;
use trow_raft_types::{ClusterId, Digest, clock};

use super::client::registry::with_retries;
use super::client::{Client, block_on};
use super::common::Common;
use super::failure::Failure;
use super::output::note;
use super::transfer::report::Amount;
use super::transfer::{LISTED_MAX, with_outcome};
use crate::backup_dir::{BackupDescription, BackupDir, Lineage, PruneOptions, PruneResult};
use crate::backup_storage::{BucketOptions, Location, Writer};
use copy::{Copied, Copier, Verification};
use hold::{renew, try_renew};

const EXAMPLES: &str = "\
Examples:

  trow backup /mnt/backups/trow
  trow backup /mnt/backups/trow --keep 30 --verify
  trow backup s3://backups/trow

A backup contains every write that was acknowledged before it started. Backups are incremental, and an interrupted \
one resumes when you run the command again. Each run also reads a thirtieth of the older files, and replaces corrupt \
ones from the cluster. The directory is an OCI image layout, which `trow restore` and other \
tools can read. For S3, set the credentials, region and endpoint in AWS_* variables. See docs/operations/backup.md.

Exit code 4 means that the backup is incomplete: the cluster has lost a platform of an image, or blobs that no earlier \
backup in the directory contains. Everything else is backed up, and no older backup is deleted.";

/// The maximum number of attempts, if a purge ends the hold each time.
const ATTEMPTS: usize = 3;

/// `trow backup`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Backup {
    /// Backup directory or s3://BUCKET/PREFIX: new, empty, or containing earlier backups of this cluster
    #[arg(value_parser = Location::parser())]
    dir: Location,
    /// Number of backups to keep, including this one
    #[arg(long, value_name = "N", default_value = "7")]
    keep: NonZeroUsize,
    /// Verify all files of earlier backups in this run
    #[arg(long)]
    verify: bool,
    /// Also apply --keep to the backups of other clusters, which are otherwise never deleted
    #[arg(long)]
    prune_other_clusters: bool,
    #[command(flatten)]
    bucket: BucketOptions,
    #[command(flatten)]
    common: Common,
}

/// What was done.
#[derive(Serialize)]
struct Report {
    name: String,
    #[serde(flatten)]
    description: BackupDescription,
    copied: Amount,
    /// Whether the backup has every blob and manifest that an image references.
    complete: bool,
    /// The referenced blobs that are missing from the backup.
    missing_blobs: Vec<Digest>,
    #[serde(flatten)]
    verification: Verification,
    #[serde(flatten)]
    pruned: PruneResult,
    /// The number of the cluster's lost blobs that the directory contains.
    #[serde(skip)]
    repairable: usize,
}

/// The files listed by this run's attempts. Reset if the cluster ID changes.
#[derive(Default)]
struct Attempts {
    cluster: Option<ClusterId>,
    listed: RefCell<HashSet<Digest>>,
}

/// One attempt at a backup, which lasts as long as its hold.
struct Attempt<'a> {
    client: &'a Client,
    backups: &'a BackupDir,
    begun: BeginBackupResponse,
    /// The start time in Unix milliseconds.
    began_ms: u64,
    /// The ID of the backup.
    hold: String,
    listed: &'a RefCell<HashSet<Digest>>,
}

impl Backup {
    pub(crate) fn run(self) -> Result<(), Failure> {
        trow_raft_disk::umask::exclude_other_users();
        let client = self.common.server.client()?;
        let backups = BackupDir { storage: self.dir.open(&self.bucket)? };
        let report = block_on(async {
            let mut attempts = Attempts::default();
            for _ in 0..ATTEMPTS {
                match self.attempt(&client, &backups, &mut attempts).await? {
                    Some(report) => return Ok(report),
                    None => note(
                        &"the backup's hold expired, was released or was ended by a purge; starting again",
                    ),
                }
            }
            Err(Failure::Failed(format!(
                "the backup lost its hold {ATTEMPTS} times: run it again when no purge is running"
            )))
        })?;
        let dir = &self.dir;
        if report.repairable > 0 {
            note(&format_args!(
                "the cluster has lost {} that this directory still has: repair it with `trow lost repair {dir}`",
                pluralize(report.repairable as u64, "blob")
            ));
        }
        let rolled_back = &report.description.rolled_back;
        if let Some(name) = rolled_back.iter().rfind(|name| !report.pruned.removed.contains(name)) {
            note(&format_args!(
                "warning: the cluster has no record of the backup {name}, so it may have been rolled back to an older \
                 volume snapshot, unless that run was killed at its very end. That backup may have the last copy of later images, and is deleted one gc.grace after \
                 it exceeds --keep. To get them back, run `trow restore {dir} --backup {name}` on a new cluster"
            ));
        }
        for file in report.verification.corrupt_files.iter().take(LISTED_MAX) {
            note(&format_args!(
                "warning: the file of {file} is corrupt, and the cluster no longer has it. This backup does not need it. \
                 Check an older one with `trow restore {dir} --check --backup NAME`"
            ));
        }
        let printed = self.common.print(&report, Report::text);
        if report.complete {
            return printed;
        }
        let incomplete = &report.description.incomplete_images;
        let images: String = incomplete
            .iter()
            .take(LISTED_MAX)
            .map(|image| format!("{image} has lost a platform\n"))
            .collect();
        let lacking = match report.missing_blobs.len() as u64 {
            0 => "platforms".to_owned(),
            count => pluralize(count, "blob"),
        };
        let why = format!(
            "{images}the backup lacks {lacking} that the cluster has lost, so no older backup was deleted; run `trow \
             lost list` for the affected images and how to repair them"
        );
        Err(Failure::Incomplete(why).after(printed))
    }

    /// Runs one backup attempt. Returns `None` if the hold ended early.
    async fn attempt(
        &self,
        client: &Client,
        backups: &BackupDir,
        attempts: &mut Attempts,
    ) -> Result<Option<Report>, Failure> {
        let begun = hold::begin(client, self.dir.is_bucket().then(|| self.dir.to_string())).await?;
        // The metadata is read after this, so it has every write that was acknowledged by now.
        let began_ms = clock::now();
        if attempts.cluster != begun.clusters.first().copied() {
            *attempts = Attempts { cluster: begun.clusters.first().copied(), ..Attempts::default() };
        }
        let attempt = Attempt {
            client,
            backups,
            hold: begun.id.to_string(),
            begun,
            began_ms,
            listed: &attempts.listed,
        };
        let report = self.run_attempt(&attempt).await;
        // If this fails, the hold expires.
        let _ = client.call(ReleaseBackupHold { id: attempt.hold }).await;
        report
    }

    async fn run_attempt(&self, attempt: &Attempt<'_>) -> Result<Option<Report>, Failure> {
        let Attempt { client, backups, begun, hold, listed, .. } = attempt;
        let copy = async {
            let writer = backups.begin(begun.id, &begun.clusters).await?;
            let cluster = begun.clusters.first().copied().unwrap_or_default();
            let share = backups.next_share(cluster).await?;
            let copier = Copier {
                cluster,
                client,
                hold,
                storage: &*backups.storage,
                writer: &*writer,
                share: (!self.verify).then_some(share),
                listed,
                needed: RefCell::default(),
            };
            let make_space = async |must_free| attempt.prune(&*writer, self, false, must_free).await.removed;
            // While anything is lost, any older backup may be the last one with a complete image.
            let is_intact = begun.lost_blobs == 0 && begun.incomplete_images.is_empty();
            let (copied, removed) = self.copy(backups, &copier, is_intact.then_some(make_space)).await?;
            let began_at =
                humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(attempt.began_ms));
            let description = BackupDescription {
                lineage: begun.history.as_ref().map(Lineage::new),
                verified_share: Some(share.0),
                incomplete_images: begun.incomplete_images.clone(),
                ..copied.contents.describe(begun.id, began_at.to_string(), copied.metadata, &copied.lost)
            };
            let backup = backups.prepare(description, &copied.contents).await?;
            Ok((Rc::clone(&writer), backup, copied, removed))
        };
        let copied = tokio::select! {
            copied = copy => copied,
            () = renew(client, hold) => return Ok(None),
            () = interrupted() => Err(Failure::Failed("interrupted: run the backup again to resume it".to_owned())),
        };
        // An intact hold proves that the copy contains nothing purged, and that no other backup has pruned a bucket.
        let renewed = async || Ok(try_renew(client, hold).await?);
        let has_lasted =
            if copied.is_ok() { with_retries(renewed).await? } else { renewed().await.unwrap_or(true) };
        if !has_lasted {
            return Ok(None);
        }

        let (writer, backup, copied, removed_for_space) = copied?;
        backup.complete(&*writer).await?;
        backups.check_new(&backup, &copied.contents, &*writer).await?;
        let crate::backup_dir::Backup { name, mut description } = backup;
        description.documents.clear();
        let (missing_blobs, mut pruned) = (copied.lost.missing, PruneResult::default());
        let complete = missing_blobs.is_empty() && description.incomplete_images.is_empty();
        // A node of an earlier version reports no history, and cannot record this either. This comes before anything
        // else can fail, because the next backup takes a missing record for a rollback.
        if complete && begun.history.is_some() {
            record_success(client, hold).await;
        }
        let outcome =
            format!("The backup {name} is written, but no older one was pruned. Run the backup again.");
        writer.finish(copied.contents.entries()).await.map_err(|why| with_outcome(&outcome)(why.into()))?;
        if complete {
            let keep_hold = async {
                renew(client, hold).await;
                std::future::pending().await
            };
            pruned = tokio::select! {
                pruned = attempt.prune(&*writer, self, true, 0) => pruned,
                never = keep_hold => never,
            };
        }
        pruned.removed.splice(..0, removed_for_space);
        Ok(Some(Report {
            name,
            description,
            copied: copied.amount,
            complete,
            missing_blobs,
            verification: copied.verification,
            pruned,
            repairable: copied.lost.found.len(),
        }))
    }

    /// Copies everything. If the disk fills up, `make_space` may delete backups to free a number of bytes. Also
    /// returns the names of those backups.
    async fn copy(
        &self,
        backups: &BackupDir,
        copier: &Copier<'_>,
        make_space: Option<impl AsyncFn(u64) -> Vec<String>>,
    ) -> Result<(Copied, Vec<String>), Failure> {
        let (mut copied, mut removed) = (copier.copy_all().await, Vec::new());
        // Pushes continue meanwhile, so the first retry may need more space again.
        for _ in 0..2 {
            let (Err(Failure::DiskFull(_)), Some(disk)) = (&copied, copier.writer.disk()) else { break };
            disk.discard_partial_blobs()?;
            if let Some(make_space) = &make_space {
                let deleted = make_space(copier.missing_space().await).await;
                if !deleted.is_empty() {
                    note(&format_args!(
                        "the disk is full, so {} had to be deleted first",
                        deleted.join(", ")
                    ));
                }
                removed.extend(deleted);
            }
            if copier.missing_space().await > 0 {
                break;
            }
            copied = copier.copy_all().await;
        }
        let outcome = match (&copied, copier.writer.disk()) {
            (Err(Failure::DiskFull(_)), Some(disk)) => {
                disk.discard_partial_blobs()?;
                let add = match copier.missing_space().await {
                    0 => "Add space".to_owned(),
                    bytes => format!("Add at least {} of space", human_bytes(bytes)),
                };
                let or_else = match (make_space, self.keep.get()) {
                    (None, _) => ": no older backup is deleted while the cluster has lost blobs or platforms",
                    (_, 1) => ", and run it again",
                    _ => {
                        ", or run it again with a lower --keep, which deletes older backups if that frees enough"
                    }
                };
                let others = match !self.prune_other_clusters
                    && backups.has_other_cluster(copier.cluster).await?
                {
                    true => " The backups of other clusters are deleted only with --prune-other-clusters.",
                    false => "",
                };
                format!("The backup is unfinished. {add}{or_else}.{others}")
            }
            _ => "The backup is unfinished, and earlier ones are intact. Run it again to resume.".to_owned(),
        };
        Ok((copied.map_err(with_outcome(&outcome))?, removed))
    }
}

impl Attempt<'_> {
    /// Prunes older backups. A failure does not fail the backup.
    async fn prune(
        &self,
        writer: &dyn Writer,
        flags: &Backup,
        is_finished: bool,
        must_free: u64,
    ) -> PruneResult {
        let (history, attempted) = (self.begun.history.clone(), self.listed.borrow().clone());
        let options = PruneOptions {
            keep: flags.keep.get(),
            cluster: self.begun.clusters.first().copied().unwrap_or_default(),
            includes_others: flags.prune_other_clusters,
            history,
            attempted,
            is_finished,
            must_free,
        };
        let renewed = async || Ok(try_renew(self.client, &self.hold).await?);
        let check_lock = async || match self.begun.destination.is_none() || with_retries(renewed).await? {
            true => Ok(()),
            false => Err(Failure::Failed("the hold has ended, so another backup may be running".to_owned())),
        };
        self.backups.prune(writer, options, &check_lock).await.unwrap_or_else(|why| {
            note(&format_args!("failed to delete older backups: {why}"));
            PruneResult::default()
        })
    }
}

async fn record_success(client: &Client, hold: &str) {
    let record = async || Ok(client.call(RecordBackup { id: hold.to_owned() }).await?);
    if let Err(why) = with_retries(record).await {
        note(&format_args!("the backup is complete, but the cluster has not recorded its time: {why}"));
    }
}

impl Report {
    fn text(&self) -> String {
        let PruneResult { removed, retained, unknown_files, other_clusters } = &self.pruned;
        let state = if self.complete { "complete" } else { "INCOMPLETE" };
        let (name, contents, copied) = (&self.name, summary(&self.description), &self.copied);
        let mut text = format!("The backup {name} is {state}: {contents}.\nCopied {copied}.");
        let repaired = self.verification.repaired_files.len() as u64;
        if repaired > 0 {
            text += &format!(" Replaced {}: check the backup's disk.", pluralize(repaired, "corrupt file"));
        }
        if !removed.is_empty() {
            text += &format!(" Removed {}.", removed.join(", "));
        }
        if !retained.is_empty() {
            let names = retained.join(", ");
            text += &format!(
                "\nKept for gc.grace, because they cannot be read or may have images that this cluster never had: {names}."
            );
        }
        if *unknown_files > 0 {
            text +=
                &format!("\nKept for gc.grace: {} that no backup lists.", pluralize(*unknown_files, "file"));
        }
        if !other_clusters.is_empty() {
            text += "\nKept the backups of other clusters. If those are gone, --prune-other-clusters lets newer backups replace them:";
            text.extend(other_clusters.iter().map(|other| format!("\n  {other}")));
        }
        text
    }
}

/// Describes the contents of a backup.
pub(crate) fn summary(backup: &BackupDescription) -> String {
    let repositories = if backup.repositories == 1 {
        "1 repository".to_owned()
    } else {
        format!("{} repositories", backup.repositories)
    };
    format!(
        "{repositories}, {}, {}, {} ({})",
        pluralize(backup.tags, "tag"),
        pluralize(backup.manifests, "manifest"),
        pluralize(backup.blobs, "blob"),
        human_bytes(backup.bytes)
    )
}

/// Waits for SIGINT or SIGTERM, so that the hold can be released.
async fn interrupted() {
    let (Ok(mut interrupt), Ok(mut terminate)) =
        (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}
