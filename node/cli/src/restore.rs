//! `trow restore`: restores a backup into a new cluster.
//!
//! The files in a directory are verified before the cluster is changed. Those in a bucket are read only once, so they
//! are verified while they are pushed. The backup is not modified.

mod existing;
mod report;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use futures::{StreamExt as _, stream};
use indicatif::ProgressBar;
use reqwest::Body;
use tokio::time::{Instant, sleep};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::backup::{
    AllowBootstrap, BeginRestore, CancelRestore, FinishRestore, GetRestore,
};
use trow_api_admin::endpoints::cluster::GetStatus;
use trow_api_admin::endpoints::policy::{GetImagePolicy, SetImagePolicy};
use trow_api_admin::text::pluralize;
use trow_api_admin::types::backup::{ConfigurationItem, RestoreStatus};
use trow_api_admin::types::recovery::steps_to_repeat;
use trow_api_admin::types::status::{ClusterStatus, MemberCondition};
use trow_layout::{Blob, LayoutError};
use trow_raft_types::command::DISMISS_LEVEL;
use trow_raft_types::name::STAGING_REPO;
use trow_raft_types::{ClusterId, RepoName};

use super::client::registry::{Login, with_retries};
use super::client::{Client, ClientError, block_on};
use super::common::Common;
use super::failure::Failure;
use super::new_cluster;
use super::spinner::spinner;
use super::transfer::{concurrently, progress, with_outcome};
use crate::backup_dir::{Backup, BackupDescription, BackupDir, Contents, LostBlobs, Wanted};
use crate::backup_storage::{BucketOptions, Location, Storage, file_state};
use report::Report;

const EXAMPLES: &str = "\
Examples:

  trow restore /mnt/backups/trow
  trow restore /mnt/backups/trow --backup 12
  trow restore /mnt/backups/trow --check
  trow restore s3://backups/trow

Start a new cluster of any size first, and point --server at one of its nodes. The cluster rejects pushes until the \
restore finishes. If the restore is interrupted, run it again to resume. See docs/operations/backup.md.

If the new cluster has policies or accounts of its own, the command lists them and needs --keep-existing or --yes. \
Declared ones are always kept. An older backup is restored with the revocations in its cluster's newest one, and single \
sign-on users must log in again.

Exit code 4 means that blobs or platforms were missing from the backup or skipped with --skip-corrupt. Everything else is \
restored, and `trow lost list` shows the images that cannot be pulled.";

const UNCHANGED: &str = "Nothing was changed.";
const UNFINISHED: &str =
    "The restore is unfinished. Run it again to resume, or abort it with `trow restore --cancel`.";
const NO_POLICY: &str = "The restore did not start, because the backup's image policy could not be set.";
/// The timeout for the cluster to bootstrap.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of corrupt files listed.
const LISTED_MAX: usize = 10;

/// The files that are missing or corrupt, each with its problem.
type CorruptFiles = BTreeMap<Blob, LayoutError>;

/// `trow restore`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Restore {
    /// Backup directory or s3://BUCKET/PREFIX written by `trow backup`
    #[arg(required_unless_present = "cancel", value_parser = Location::parser())]
    dir: Option<Location>,
    /// Name or number of the backup to restore [default: the newest]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Restore the newest backup of this cluster, if several have written to the directory
    #[arg(long, value_name = "ID", conflicts_with = "backup")]
    cluster: Option<ClusterId>,
    /// Only verify the backup's files; no server is needed
    #[arg(long)]
    check: bool,
    /// Skip corrupt or missing blobs; the affected images must be pushed again
    #[arg(long = "skip-corrupt", alias = "without-damaged", conflicts_with = "check")]
    without_damaged: bool,
    /// Keep the new cluster's policies and accounts, in place of the backup's with the same names
    #[arg(long, conflicts_with = "check")]
    keep_existing: bool,
    /// Replace the new cluster's policies and accounts with the backup's
    #[arg(long, short, conflicts_with = "check")]
    yes: bool,
    /// Restore the backup's policies and accounts, although a newer backup has other policies or is corrupt
    #[arg(long, conflicts_with = "check")]
    older_policies: bool,
    /// Abort an interrupted restore, so that the cluster accepts pushes again
    #[arg(long, conflicts_with_all = ["dir", "backup", "cluster", "check", "without_damaged", "keep_existing", "yes", "older_policies"])]
    cancel: bool,
    #[command(flatten)]
    bucket: BucketOptions,
    #[command(flatten)]
    common: Common,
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
        let blobs = lacking.map(|digest| format!("{digest} is not in the backup\n"));
        let images =
            report.backup.incomplete_images.iter().map(|image| format!("{image} has lost a platform\n"));
        let named: String = blobs.chain(images).take(LISTED_MAX).collect();
        let next = match report.cluster_id {
            Some(_) => "Run `trow lost list` for the affected images and how to repair them.",
            None => "The cluster had lost them before the backup. Everything else can be restored.",
        };
        Err(Failure::Incomplete(format!("{named}{next}")).after(printed))
    }

    async fn restore(&self, dir: &Location) -> Result<Report, Failure> {
        let (backups, unchanged) = (BackupDir { storage: dir.open(&self.bucket)? }, with_outcome(UNCHANGED));
        let wanted = self.backup.as_deref().map_or(Wanted::Newest(self.cluster), Wanted::Named);
        let chosen = backups.select(wanted).await.map_err(|why| unchanged(why.into()))?;
        let newest = backups.newest_after(&chosen).await.map_err(|why| unchanged(why.into()))?;
        let mut report = Report::new(chosen);
        let (storage, id) = (&*backups.storage, report.backup.id.to_string());
        if self.check {
            return self.intact_blobs(storage, true, &mut report).await.map(|_| report);
        }
        let client = self.common.server.client()?;
        // Check this before reading the files, which may take hours.
        let looked = client.call(GetRestore { id }).await.map_err(|why| unchanged(why.into()))?;
        if let RestoreStatus::Done { cluster_id } = looked {
            let pending = pending_steps(&client, &report, None).await;
            return Ok(Report { cluster_id: Some(cluster_id), was_restored_before: true, pending, ..report });
        }
        let own = match looked {
            RestoreStatus::NoCluster => Vec::new(),
            _ => self.own_objects(&client, &report.backup).await.map_err(&unchanged)?,
        };
        if !self.keep_existing && own.iter().any(|item| item.digest.is_some() && item.name == "image") {
            existing::warn_if_unenforceable(&client, &report.backup).await;
        }
        if !self.older_policies {
            let kept = if self.keep_existing { &own[..] } else { &[] };
            existing::require_known_revocations(&report.backup, &newest, kept).map_err(&unchanged)?;
        }
        let newest = newest.intact;
        let blobs = self.intact_blobs(storage, !dir.is_bucket(), &mut report).await.map_err(&unchanged)?;
        begin(&client, &report.backup).await?;
        // The cluster accepts no further changes, so this list is final.
        let own = self.own_objects(&client, &report.backup).await.map_err(with_outcome(UNFINISHED))?;
        let is_kept =
            |item: &ConfigurationItem| self.keep_existing || existing::is_only_policy(&report.backup, item);
        (report.kept, report.replaced) = own.into_iter().partition(is_kept);
        let corrupt = self.push(storage, blobs).await.map_err(with_outcome(UNFINISHED))?;
        self.reject_corrupt(&corrupt, &report).map_err(with_outcome(UNFINISHED))?;
        report.damaged.extend(corrupt.keys().map(|blob| blob.digest));
        report.complete = report.complete.map(|complete| complete && corrupt.is_empty());
        let status: ClusterStatus = with_retries(async || Ok(client.call(GetStatus::default()).await?))
            .await
            .map_err(with_outcome(UNFINISHED))?;
        let cluster = finish(&client, storage, &report, newest.as_ref(), self.keep_existing)
            .await
            .map_err(with_outcome(UNFINISHED))?;
        let up: Vec<String> = status
            .members
            .into_iter()
            .filter(|member| member.state != MemberCondition::Down)
            .map(|member| member.name)
            .collect();
        new_cluster::wait(&client, cluster, &up).await?;
        let pending = pending_steps(&client, &report, newest.as_ref()).await;
        let revocations_from = newest.map(|newest| newest.name);
        Ok(Report { cluster_id: Some(cluster), revocations_from, pending, ..report })
    }

    /// Returns the cluster's own policies and accounts. Fails if it has any, and no flag decides about them.
    async fn own_objects(
        &self,
        client: &Client,
        backup: &BackupDescription,
    ) -> Result<Vec<ConfigurationItem>, Failure> {
        let items = existing::find(client, backup).await?;
        if !self.keep_existing && !self.yes {
            existing::require_none(&items)?;
        }
        Ok(items)
    }

    /// Checks all files, and returns the intact blobs. Without `read_all`, only their sizes are checked.
    async fn intact_blobs(
        &self,
        storage: &dyn Storage,
        read_all: bool,
        report: &mut Report,
    ) -> Result<Vec<Blob>, Failure> {
        let contents = Contents::read(storage, report.backup.metadata).await?;
        report.has_cached_images = contents.has_cached_images;
        let LostBlobs { found, missing } = contents.find_lost(storage).await?;
        let files: Vec<Blob> = contents.files().collect();
        let damaged =
            if read_all { verify_all(storage, files).await? } else { check_sizes(storage, files).await? };
        self.reject_corrupt(&damaged, report)?;
        let (bad, mut whole): (Vec<Blob>, _) =
            contents.blobs.iter().partition(|blob| damaged.contains_key(blob));
        report.damaged = bad.iter().map(|blob| blob.digest).collect();
        report.complete = Some(
            report.damaged.is_empty() && missing.is_empty() && report.backup.incomplete_images.is_empty(),
        );
        report.missing_blobs = missing;
        whole.extend(found);
        Ok(whole)
    }

    fn reject_corrupt(&self, corrupt: &CorruptFiles, report: &Report) -> Result<(), Failure> {
        if corrupt.is_empty() || self.without_damaged {
            return Ok(());
        }
        let named: Vec<String> = corrupt.values().take(LISTED_MAX).map(ToString::to_string).collect();
        Err(Failure::Failed(format!(
            "{}\nThe backup {} has {}. If the old cluster is still running, repair the backup with `trow backup \
             --verify`. Otherwise, choose an older one with --backup, or restore the rest with --skip-corrupt.",
            named.join("\n"),
            report.name,
            pluralize(corrupt.len() as u64, "bad file")
        )))
    }

    /// Pushes the blobs, which the cluster verifies. Returns the ones that turn out to be corrupt.
    async fn push(&self, storage: &dyn Storage, blobs: Vec<Blob>) -> Result<CorruptFiles, Failure> {
        let registry = Login::as_admin(self.common.server.clone()).connect().await?;
        let staging: RepoName = STAGING_REPO.parse().expect("a valid name");
        let bar = progress::of_bytes("blobs", &blobs);
        let pushed = concurrently(blobs, async |blob| {
            let mut on_progress = progress::of_one_file(&bar);
            // A blob that an earlier run pushed is mounted.
            let pushed = registry.push_blob(&staging, blob, storage, &mut on_progress).await;
            on_progress(blob.size);
            let Err(failure) = pushed else { return Ok(None) };
            match file_state(storage.verify(blob, &ProgressBar::hidden()).await)? {
                Ok(()) => Err(failure),
                Err(why) => Ok(Some((blob, why))),
            }
        });
        Ok(pushed.await?.into_iter().flatten().collect())
    }
}

async fn verify_all(storage: &dyn Storage, files: Vec<Blob>) -> Result<CorruptFiles, Failure> {
    let bar = progress::of_bytes("checking", &files);
    let checked = concurrently(files, async |file| {
        Ok(file_state(storage.verify(file, &bar).await)?.err().map(|why| (file, why)))
    });
    Ok(checked.await?.into_iter().flatten().collect())
}

async fn check_sizes(storage: &dyn Storage, files: Vec<Blob>) -> Result<CorruptFiles, Failure> {
    let stored = storage.blobs().await?;
    let suspects = files.into_iter().filter(|file| stored.get(&file.digest) != Some(&file.size));
    // Only a request for the object itself proves that it is missing.
    verify_all(storage, suspects.collect()).await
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
    // Set the policy first, or every image would be allowed during the upload.
    if let Some(policy) = backup.documents.get("policy") {
        with_retries(async || ensure_policy(client, policy).await).await.map_err(with_outcome(NO_POLICY))?;
    }
    with_retries(async || Ok(client.call(BeginRestore { id: id() }).await?)).await.map(drop)
}

/// Sets the image policy, unless the cluster already has one.
async fn ensure_policy(client: &Client, policy: &str) -> Result<(), Failure> {
    match client
        .call(Call::yaml(SetImagePolicy { revision: Some(0), is_override: false }, policy.to_owned()))
        .await
    {
        // The rejection may come from a proxy, or from an `ImagePolicy` that is not in effect yet.
        Err(ClientError::Rejected(why)) => match client.call(GetImagePolicy::default()).await {
            Ok(current) if current.document.is_some() => Ok(()),
            _ => Err(Failure::Unavailable(why)),
        },
        set => Ok(set.map(drop)?),
    }
}

async fn finish(
    client: &Client,
    storage: &dyn Storage,
    report: &Report,
    newest: Option<&Backup>,
    keep_existing: bool,
) -> Result<ClusterId, Failure> {
    let _at_work = spinner("metadata".to_owned());
    let newest = newest.map(|newest| newest.description.metadata);
    let mut files = Vec::new();
    for file in newest.into_iter().chain([report.backup.metadata]) {
        files.push(storage.open_blob(file).await?);
    }
    let rows = Body::wrap_stream(stream::iter(files).flatten());
    let request = FinishRestore {
        id: report.backup.id.to_string(),
        may_lack: report.damaged.len(),
        keep_existing,
        newest_size: newest.map(|file| file.size),
    };
    match client.call_and_wait(Call::streamed(request), Some(rows)).await? {
        RestoreStatus::Done { cluster_id } => Ok(cluster_id),
        other => Err(Failure::Failed(format!("invalid response from the server: {other:?}"))),
    }
}

async fn pending_steps(client: &Client, report: &Report, newest: Option<&Backup>) -> Vec<String> {
    let revoked_until = newest.map_or(&report.backup.began_at, |newest| &newest.description.began_at);
    let mut steps = steps_to_repeat(&report.backup.began_at, revoked_until);
    if report.backup.level < DISMISS_LEVEL && report.has_cached_images {
        steps.push(
            "This backup does not record which cached images are private. Configure the upstreams' credentials as before, \
             or remove those images with `trow cache purge`."
                .to_owned(),
        );
    }
    steps.extend(new_cluster::steps_for_warnings(client).await);
    steps
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use clap::{Command, FromArgMatches as _};

    use super::*;
    use crate::client::Server;

    /// Runs `ensure_policy` against a server that sends these statuses and bodies in turn.
    fn ensure(responses: [(u16, &'static str); 2]) -> Result<(), Failure> {
        trow_tls::crypto::install();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("--server=http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for ((status, body), client) in responses.into_iter().zip(listener.incoming()) {
                let (mut client, length) = (client.unwrap(), body.len());
                assert!(client.read(&mut [0; 4096]).unwrap() > 0);
                write!(
                    client,
                    "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
                )
                .unwrap();
                let _ = client.read_to_end(&mut Vec::new());
            }
        });
        let flags = Server::augment_args(Command::new("trow")).get_matches_from(["trow", &url]);
        block_on(ensure_policy(&Server::from_arg_matches(&flags).unwrap().client()?, "version: 1"))
    }

    #[test]
    fn a_rejected_image_policy_is_tolerated_only_if_the_cluster_has_one() {
        let (none, some) = (r#"{"warnings": []}"#, r#"{"document": "version: 1", "warnings": []}"#);
        assert!(ensure([(409, ""), (200, some)]).is_ok());
        assert!(matches!(ensure([(502, ""), (200, none)]), Err(Failure::Unavailable(_))));
        assert!(matches!(ensure([(404, ""), (404, "")]), Err(Failure::Unavailable(_))));
    }
}
