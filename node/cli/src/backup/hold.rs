//! Renews the hold with which a backup pauses garbage collection, and releases the holds of killed backups.

use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tokio::time::sleep;
use trow_api_admin::endpoints::backup::{ListBackupHolds, ReleaseBackupHold, RenewBackupHold};
use trow_api_admin::text::human_duration;
use trow_api_admin::types::backup::{BackupHold, BackupHoldList};
use trow_raft_types::BackupId;

use crate::client::{Client, ClientError};
use crate::common::Common;
use crate::failure::Failure;

/// The interval at which the hold is renewed. It expires after ten minutes.
const RENEW_INTERVAL: Duration = Duration::from_secs(30);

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
            let line = |BackupHold { id, expires_in_ms }: &BackupHold| match dry_run {
                true => format!(
                    "The hold of backup {id} expires in {}, unless it is renewed.",
                    human_duration(*expires_in_ms)
                ),
                false => format!("Released the hold of backup {id}."),
            };
            match holds.as_slice() {
                [] => "No backup has a hold.".to_owned(),
                holds => holds.iter().map(line).collect::<Vec<_>>().join("\n"),
            }
        })
    }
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
