//! `trow backup`: a consistent copy of a running cluster, added to a directory of backups.

mod copy;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use clap::Args;
use reqwest::Method;
use serde::Serialize;
use serde::de::IgnoredAny;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::client::registry::with_retries;
use super::client::{Client, ClientError, block_on};
use super::common::Common;
use super::failure::Failure;
use super::output::note;
use super::transfer::report::Amount;
use super::transfer::{in_background, with_outcome};
use crate::backup::{Backups, Description};
use crate::server::admin::backup::BackupDocument;
use crate::text::{counted, human_bytes};
use copy::Copier;

const EXAMPLES: &str = "\
Examples:

  trow backup /mnt/backups/trow
  trow backup /mnt/backups/trow --keep 30 --verify

The backup has everything that was acknowledged before it began, and copies only what the directory
lacks. If it is interrupted, run it again and it goes on. `trow restore` reads it, and so does every
program that reads OCI image layouts; see docs/operations/backup.md.";

/// How often the hold on the blobs is renewed; it lasts ten minutes.
const RENEW: Duration = Duration::from_secs(30);
/// How often a backup begins, if a purge ends it each time.
const ATTEMPTS: usize = 3;

/// `trow backup`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Backup {
    /// The directory: new, empty, or one with earlier backups of this cluster
    dir: PathBuf,
    /// How many backups the directory keeps, this one included
    #[arg(long, value_name = "N", default_value = "7")]
    keep: NonZeroUsize,
    /// Read the files that earlier backups left, and copy those again that are damaged
    #[arg(long)]
    verify: bool,
    #[command(flatten)]
    common: Common,
}

/// What was done.
#[derive(Serialize)]
struct Report {
    name: String,
    #[serde(flatten)]
    description: Description,
    copied: Amount,
    /// The older backups that went.
    removed: Vec<String>,
}

impl Backup {
    pub(super) fn run(self) -> Result<(), Failure> {
        let client = self.common.server.client()?;
        let report = block_on(async {
            for _ in 0..ATTEMPTS {
                match self.attempt(&client).await? {
                    Some(report) => return Ok(report),
                    None => note(
                        &"something was purged meanwhile, or the backup stood still for too long: it begins again",
                    ),
                }
            }
            Err(Failure::Failed(format!(
                "the backup was ended {ATTEMPTS} times by a purge: run it again when that is over"
            )))
        })?;
        if let lost @ 1.. = report.description.lost_blobs.len() as u64 {
            note(&format_args!(
                "the cluster has lost {}, so the backup lacks them too; its description names them",
                counted(lost, "blob")
            ));
        }
        self.common.print(&report, |report| {
            let removed = match report.removed.as_slice() {
                [] => String::new(),
                names => format!(" Removed {}.", names.join(", ")),
            };
            format!(
                "The backup {} is complete: {}.\nCopied {}.{removed}",
                report.name,
                summary(&report.description),
                report.copied
            )
        })
    }

    /// None if the hold ended too early.
    async fn attempt(&self, client: &Client) -> Result<Option<Report>, Failure> {
        let began_at = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let begun: BackupDocument = client.ask(Method::POST, "backups").await?;
        let (hold, backups) = (format!("backups/{}", begun.id), Backups::at(&self.dir));
        let copy = async {
            let (dir, clusters, keep) = (backups.clone(), begun.clusters.clone(), self.keep.get());
            let writer = Arc::new(in_background(move || dir.begin(&clusters, keep)).await?);
            let copier = Copier {
                client,
                hold: &hold,
                layout: backups.layout(),
                writer: writer.clone(),
                verify: self.verify,
            };
            let outcome = "The backup is unfinished, and earlier ones are whole. Run it again, and it goes on; on a full disk, with a lower --keep.";
            Ok((writer, copier.everything().await.map_err(with_outcome(outcome))?))
        };
        let copied = tokio::select! {
            copied = copy => copied,
            () = renew(client, &hold) => return Ok(None),
            () = interrupted() => Err(Failure::Failed("interrupted: run the backup again, and it goes on".to_owned())),
        };
        // A hold that has lasted shows that the copy has nothing that was purged. If the answer is lost, it ends by itself.
        let renewed = async || Ok(lasts(client.ask(Method::PUT, &hold).await)?);
        let has_lasted =
            if copied.is_ok() { with_retries(renewed).await? } else { renewed().await.unwrap_or(true) };
        let _ = client.ask::<IgnoredAny>(Method::DELETE, &hold).await;
        if !has_lasted {
            return Ok(None);
        }
        let ((writer, copied), keep) = (copied?, self.keep.get());
        let finish = move || {
            let description = copied.contents.describe(begun.id, began_at, copied.metadata);
            let crate::backup::Backup { name, mut description } =
                backups.finish(&writer, description, &copied.contents)?;
            let removed = backups.prune(&writer, keep).unwrap_or_else(|why| {
                note(&format_args!("no older backup is removed, because {why}"));
                Vec::new()
            });
            description.documents.clear();
            Ok(Some(Report { name, description, copied: copied.amount, removed }))
        };
        in_background(finish).await
    }
}

/// What a backup has, for people.
pub(super) fn summary(backup: &Description) -> String {
    let repositories = if backup.repositories == 1 {
        "1 repository".to_owned()
    } else {
        format!("{} repositories", backup.repositories)
    };
    format!(
        "{repositories}, {}, {}, {} ({})",
        counted(backup.tags, "tag"),
        counted(backup.manifests, "manifest"),
        counted(backup.blobs, "blob"),
        human_bytes(backup.bytes)
    )
}

/// Whether the answer to a renewal says that the hold lasts.
fn lasts(answer: Result<IgnoredAny, ClientError>) -> Result<bool, ClientError> {
    match answer {
        Err(ClientError::Refused(_)) => Ok(false),
        answer => answer.map(|_| true),
    }
}

/// Renews the hold, and returns when it has ended.
async fn renew(client: &Client, hold: &str) {
    loop {
        sleep(RENEW).await;
        if let Ok(false) = lasts(client.ask(Method::PUT, hold).await) {
            return;
        }
    }
}

/// Returns at Ctrl-C or SIGTERM, so that the hold can be ended.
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
