//! The hold with which a backup pauses garbage collection and locks a bucket, and the release of stale holds.

use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, sleep};
use trow_api_admin::endpoints::backup::{BeginBackup, ListBackupHolds, ReleaseBackupHold, RenewBackupHold};
use trow_api_admin::text::human_duration;
use trow_api_admin::types::backup::{BackupHold, BackupHoldList, BeginBackupResponse};
use trow_raft_types::BackupId;
use trow_raft_types::limits::BACKUP_HOLD;

use crate::client::registry::with_retries;
use crate::client::{Client, ClientError};
use crate::common::Common;
use crate::failure::Failure;
use crate::output::note;

/// The interval at which the hold is renewed. It expires after ten minutes.
const RENEW_INTERVAL: Duration = Duration::from_secs(30);
/// How long a backup waits for a locked destination. The hold of a killed backup expires within this time.
const LOCK_TIMEOUT: Duration = Duration::from_millis(BACKUP_HOLD + 60_000);
const LOCK_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// `trow gc release-hold`.
#[derive(Debug, Args)]
#[command(after_help = "This is safe for a backup that is still running: it starts again with a new hold.")]
pub struct ReleaseHold {
    /// Backup ID, as shown by --dry-run [default: all]
    backup: Option<BackupId>,
    /// Only list the holds
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct Released {
    holds: Vec<BackupHold>,
    dry_run: bool,
}

impl ReleaseHold {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let BackupHoldList { mut holds } = self.common.call(ListBackupHolds {})?;
        if let Some(wanted) = self.backup {
            holds.retain(|hold| hold.id == wanted);
            if holds.is_empty() {
                let why = format!(
                    "the backup {wanted} has no hold; `trow gc release-hold --dry-run` lists the holds"
                );
                return Err(Failure::Failed(why));
            }
        }
        for hold in holds.iter().filter(|_| !self.dry_run) {
            self.common.call(ReleaseBackupHold { id: hold.id.to_string() })?;
        }
        self.common.print(&Released { holds, dry_run: self.dry_run }, |Released { holds, dry_run }| {
            let line = |BackupHold { id, expires_in_ms, destination }: &BackupHold| {
                let to =
                    destination.as_ref().map(|destination| format!(" to {destination}")).unwrap_or_default();
                match dry_run {
                    true => format!(
                        "The hold of backup {id}{to} expires in {}, unless it is renewed.",
                        human_duration(*expires_in_ms)
                    ),
                    false => format!("Released the hold of backup {id}{to}."),
                }
            };
            match holds.as_slice() {
                [] => "No backup has a hold.".to_owned(),
                holds => holds.iter().map(line).collect::<Vec<_>>().join("\n"),
            }
        })
    }
}

/// Starts a backup. With a `destination`, waits until no other backup has locked it.
pub(super) async fn begin(
    client: &Client,
    destination: Option<String>,
) -> Result<BeginBackupResponse, Failure> {
    let Some(name) = &destination else { return Ok(client.call(BeginBackup::default()).await?) };
    let (until, mut is_announced) = (Instant::now() + LOCK_TIMEOUT, false);
    loop {
        let holds = with_retries(async || Ok(client.call(ListBackupHolds {}).await?)).await?.holds;
        let Some(other) = holds.into_iter().find(|hold| hold.destination == destination) else { break };
        if Instant::now() >= until {
            return Err(Failure::Failed(format!(
                "the backup {} is still writing to {name}: try again later",
                other.id
            )));
        }
        if !std::mem::replace(&mut is_announced, true) {
            note(&format_args!(
                "waiting up to ten minutes for the backup {0}, which has locked {name}; if it was killed, run `trow gc \
                 release-hold {0}`",
                other.id
            ));
        }
        sleep(LOCK_POLL_INTERVAL).await;
    }
    let begun = client.call(BeginBackup { destination: destination.clone() }).await?;
    if begun.destination != destination {
        let _ = client.call(ReleaseBackupHold { id: begun.id.to_string() }).await;
        return Err(Failure::Failed(
            "this server is too old for backups to S3: upgrade it, or use a directory".into(),
        ));
    }
    Ok(begun)
}

/// Renews the hold periodically, and returns once it has ended.
pub(super) async fn renew(client: &Client, hold: &str) {
    loop {
        sleep(RENEW_INTERVAL).await;
        if let Ok(false) = try_renew(client, hold).await {
            return;
        }
    }
}

/// Renews the hold of the backup `id`. Returns `false` if the hold has ended.
pub(super) async fn try_renew(client: &Client, id: &str) -> Result<bool, ClientError> {
    match client.call(RenewBackupHold { id: id.to_owned() }).await {
        Err(ClientError::Rejected(_)) => Ok(false),
        response => response.map(|()| true),
    }
}
