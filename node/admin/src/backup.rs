//! `backups…` and `blobs/<digest>/bytes`: the endpoints that `trow backup` uses.
//!
//! A backup takes a hold before it reads the metadata, so no blob in that metadata is garbage-collected.
//! Below the feature level that supports holds, it runs without one and fails if a blob is collected meanwhile.

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use trow_api_admin::endpoints::backup::{
    BeginBackup, DownloadBlob, DownloadMetadata, ListBackupHolds, RecordBackup, ReleaseBackupHold,
    RenewBackupHold,
};
use trow_api_admin::types::backup::{BackupHold, BackupHoldList, BeginBackupResponse, ClusterHistory};
use trow_api_oci::Blobs as _;
use trow_blobs::ClusterBlobs;
use trow_cache::upstream::Registries;
use trow_raft_consensus::Metadata;
use trow_raft_state::backup;
use trow_raft_types::command::{BACKUP_LEVEL, DATA_SAFETY_LEVEL, REPLICATION_LEVEL};
use trow_raft_types::{BackupId, Command, Digest, Outcome, Rejection};

use super::error::AdminError;
use super::lost::LostManifests;
use super::metadata::{READ_BEFORE_WRITE_TIMEOUT, commit};
use super::request::{Request, parsed};
use super::router::Scope;

/// The interval at which a metadata stream checks its hold while the client is not reading.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_millis(200);
const CHUNK_SIZE: usize = 256 << 10;
/// The maximum length of a destination, in bytes.
const DESTINATION_MAX: usize = 2048;

/// The state of the backup routes.
pub struct Backups {
    /// The cluster's blobs.
    pub blobs: ClusterBlobs,
    /// `gc.grace`.
    pub grace: Duration,
    /// The upstream registries, whose credential history goes into the backup.
    pub registries: Registries,
    /// Finds the indexes that no backup can have completely.
    pub lost: LostManifests,
}

pub(crate) fn routes(routes: &mut Scope<'_, Backups>) {
    routes.add(start);
    routes.add(list_holds);
    routes.add(renew);
    routes.add(release_hold);
    routes.add(stream_metadata);
    routes.add(stream_blob);
    routes.add(complete);
}

async fn start(r: Request<BeginBackup, Backups>) -> Result<BeginBackupResponse, AdminError> {
    let destination = r.parameters()?.destination;
    r.audited(("backup", "started"), begin(&r.metadata, r.actor(), &r.state, destination)).await
}

async fn release_hold(r: Request<ReleaseBackupHold, Backups>) -> Result<(), AdminError> {
    let id = parsed(&r.parameters()?.id)?;
    r.audited(("backup", "hold-released"), end(&r.metadata, r.actor(), id)).await
}

async fn complete(r: Request<RecordBackup, Backups>) -> Result<(), AdminError> {
    let id = parsed(&r.parameters()?.id)?;
    r.audited(("backup", "completed"), record_success(&r.metadata, r.actor(), id)).await
}

async fn begin(
    metadata: &Metadata,
    actor: &str,
    state: &Backups,
    destination: Option<String>,
) -> Result<BeginBackupResponse, AdminError> {
    if let Some(destination) = &destination {
        if !(1..=DESTINATION_MAX).contains(&destination.len()) || destination.contains(char::is_control) {
            let why =
                format!("a destination must have 1 to {DESTINATION_MAX} bytes and no control characters");
            return Err(AdminError::BadRequest(why));
        }
        let unsupported = |why| AdminError::Conflict(format!("failed to lock {destination}: {why}"));
        metadata.check_level(REPLICATION_LEVEL).map_err(unsupported)?;
    }
    let (id, view) = (BackupId(rand::random()), metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?);
    let (replaced, restored, time_ms) = (view.replaced()?, view.restored()?, view.time()?);
    let earlier = replaced.iter().map(|(cluster, _)| *cluster).chain(restored.map(|(cluster, _)| cluster));
    let clusters = view.cluster()?.into_iter().chain(earlier).collect();
    let began_at_ms = view.began_at()?;
    let history = view.cluster()?.map(|cluster_id| ClusterHistory {
        cluster_id,
        replaced,
        restored_from: restored.map(|(_, backup)| backup),
        source_cluster: restored.map(|(cluster, _)| cluster),
        began_at_ms,
        time_ms,
        grace_ms: state.grace.as_millis() as u64,
    });
    let lost_blobs = view.lost_count()?;
    let incomplete_images = state.lost.images(view).await?;
    let hold = Command::HoldForBackup { backup: id, renew: false, destination: destination.clone() };
    change_hold(metadata, actor, hold).await?;
    tracing::info!(backup = %id, "backup started");
    Ok(BeginBackupResponse { id, clusters, history, lost_blobs, incomplete_images, destination })
}

async fn list_holds(r: Request<ListBackupHolds, Backups>) -> Result<BackupHoldList, AdminError> {
    let metadata = &r.metadata;
    let (view, mut holds) = (metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?, Vec::new());
    for (id, left) in view.backup_holds()? {
        let destination = view.backup_destination(id)?;
        holds.push(BackupHold { id, expires_in_ms: left.as_millis() as u64, destination });
    }
    Ok(BackupHoldList { holds })
}

/// Records that a backup is complete and durable. Does nothing below the required feature level.
async fn record_success(metadata: &Metadata, actor: &str, backup: BackupId) -> Result<(), AdminError> {
    if metadata.check_level(DATA_SAFETY_LEVEL).is_ok() {
        commit(metadata, actor, Command::RecordBackup).await?;
    }
    tracing::info!(%backup, "backup succeeded");
    Ok(())
}

async fn renew(r: Request<RenewBackupHold, Backups>) -> Result<(), AdminError> {
    let metadata = &r.metadata;
    let actor = r.actor();
    let backup = parsed(&r.parameters()?.id)?;
    change_hold(metadata, actor, Command::HoldForBackup { backup, renew: true, destination: None }).await
}

async fn end(metadata: &Metadata, actor: &str, backup: BackupId) -> Result<(), AdminError> {
    change_hold(metadata, actor, Command::EndBackup { backup }).await?;
    tracing::info!(%backup, "backup ended");
    Ok(())
}

async fn change_hold(metadata: &Metadata, actor: &str, command: Command) -> Result<(), AdminError> {
    if metadata.check_level(BACKUP_LEVEL).is_err() {
        return Ok(());
    }
    match metadata.propose(actor, command).await?.outcome {
        Outcome::Done => Ok(()),
        Outcome::Rejected(Rejection::NotFound) => Err(hold_not_found()),
        Outcome::Rejected(Rejection::InUse) => {
            Err(AdminError::Conflict("another backup is writing to this destination".to_owned()))
        }
        Outcome::Rejected(rejection) => {
            Err(AdminError::Conflict(format!("failed to update the backup hold: {rejection}")))
        }
    }
}

fn hold_not_found() -> AdminError {
    AdminError::NotFound(
        "the backup has no hold: it expired after ten minutes, was released, or was ended by a purge"
            .to_owned(),
    )
}

fn has_hold(metadata: &Metadata, backup: BackupId) -> bool {
    metadata.check_level(BACKUP_LEVEL).is_err()
        || metadata.local().backups().is_ok_and(|all| all.contains(&backup))
}

/// Streams the metadata, including all acknowledged writes. The body is aborted if the hold ends.
async fn stream_metadata(r: Request<DownloadMetadata, Backups>) -> Result<Body, AdminError> {
    let metadata = &r.metadata;
    let id: BackupId = parsed(&r.parameters()?.id)?;
    r.state.registries.credential_history().record(metadata).await?;
    let view = metadata.read_for_backup(READ_BEFORE_WRITE_TIMEOUT).await?;
    if !has_hold(metadata, id) {
        return Err(hold_not_found());
    }
    let (pieces, body) = mpsc::channel(2);
    let sender =
        BodyWriter { pieces: pieces.clone(), metadata: metadata.clone(), id, runtime: Handle::current() };
    tokio::spawn(async move {
        let write = move || {
            let mut to = BufWriter::with_capacity(CHUNK_SIZE, sender);
            backup::write(&view, &mut to).map_err(io::Error::other).and_then(|()| to.flush())
        };
        if let Err(error) = trow_raft_consensus::blocking(write).await {
            tracing::info!(backup = %id, cause = %error, "metadata transfer interrupted");
            let _ = pieces.send(Err(error)).await;
        }
    });
    Ok(Body::from_stream(ReceiverStream::new(body)))
}

/// Forwards bytes from a blocking thread to a response body.
struct BodyWriter {
    pieces: mpsc::Sender<io::Result<Bytes>>,
    metadata: Metadata,
    id: BackupId,
    runtime: Handle,
}

impl Write for BodyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        while has_hold(&self.metadata, self.id) {
            if let Ok(room) =
                self.runtime.block_on(async { timeout(HOLD_CHECK_INTERVAL, self.pieces.reserve()).await })
            {
                room.map_err(|_| io::Error::other("the client disconnected"))?
                    .send(Ok(Bytes::copy_from_slice(bytes)));
                return Ok(bytes.len());
            }
        }
        Err(io::Error::other(hold_not_found().to_string()))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Streams a blob, whether or not a repository still links it.
async fn stream_blob(r: Request<DownloadBlob, Backups>) -> Result<Body, AdminError> {
    let metadata = &r.metadata;
    let blobs = &r.state.blobs;
    let DownloadBlob { digest, from } = r.parameters()?;
    let digest: Digest = parsed(&digest)?;
    let row = match metadata.local().blob(&digest)? {
        Some(row) => Some(row),
        None => metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?.blob(&digest)?,
    };
    let size = row
        .filter(|row| !row.lost)
        .ok_or_else(|| AdminError::NotFound(format!("the cluster does not have the blob {digest}")))?
        .size;
    if from >= size.max(1) {
        return Err(AdminError::BadRequest(format!("the blob has only {size} bytes")));
    }
    let bytes = blobs.open(&digest, size, from..size).await;
    let bytes = bytes.map_err(|error| {
        AdminError::Unavailable(format!("{digest}: {error}; see `trow blob locate {digest}`"))
    })?;
    Ok(Body::from_stream(bytes))
}
