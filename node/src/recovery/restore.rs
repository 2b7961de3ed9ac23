//! A restore: a cluster without images is given the blobs of a backup, and then replaced by one with its metadata.
//!
//! The blobs are pushed like any others, so they are durable and spread over however many nodes there are. Always holds: no tag
//! is there before all of its content, and no change is acknowledged that the backup would undo.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::{Buf as _, Bytes};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use trow_api_admin::types::backup::RestoreDocument;
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::command::{BACKUP_LEVEL, RestoreStep, SYSTEM};
use trow_raft_types::{BackupId, Command, Outcome, Rejection};

use super::Founder;
use super::RecoveryError::{self, Refused, Unavailable};

/// How long a read waits for a quorum.
const CONFIRM: Duration = Duration::from_secs(5);

/// Lets nodes without data found a cluster where the record of an earlier one keeps them from it.
pub type AllowFounding = Arc<dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Restores through this node. Cheap to clone.
#[derive(Clone)]
pub struct Restore {
    /// Begins the new cluster.
    pub founder: Founder,
    /// For nodes in Kubernetes whose volumes are all new.
    pub allow_founding: AllowFounding,
}

impl Restore {
    /// How far the restore of `backup` is.
    ///
    /// # Errors
    /// It cannot be restored here.
    pub async fn look(&self, backup: BackupId) -> Result<RestoreDocument, RecoveryError> {
        let metadata = &self.founder.metadata;
        if metadata.local().member(metadata.id())?.is_none() {
            return Ok(RestoreDocument::NoCluster);
        }
        let view = metadata.read(CONFIRM).await?;
        match (view.any_repo_in_use()?, view.cluster()?) {
            _ if view.is_restoring()? => Ok(RestoreDocument::Begun),
            (_, Some(cluster_id)) if view.restored()?.is_some_and(|(_, restored)| restored == backup) => {
                Ok(RestoreDocument::Done { cluster_id })
            }
            (Some(repo), _) => Err(Refused(format!(
                "this cluster already has images (for example in {repo}), which a restore would replace: restore \
                 into a new cluster, or add the backup's images with `trow import`"
            ))),
            (None, _) => Ok(metadata.check_level(BACKUP_LEVEL).map(|()| RestoreDocument::Possible)?),
        }
    }

    /// Lets nodes that have no cluster found one.
    ///
    /// # Errors
    /// The Kubernetes API refuses, or does not answer.
    pub async fn allow_founding(&self) -> Result<(), RecoveryError> {
        (self.allow_founding)().await.map_err(Unavailable)
    }

    /// Begins the restore, or goes on with it.
    ///
    /// # Errors
    /// As [`Restore::look`].
    pub async fn begin(&self, backup: BackupId) -> Result<RestoreDocument, RecoveryError> {
        match self.look(backup).await? {
            other @ (RestoreDocument::NoCluster | RestoreDocument::Done { .. }) => Ok(other),
            _ => take_step(&self.founder.metadata, RestoreStep::Fill).await.map(|()| RestoreDocument::Begun),
        }
    }

    /// Lets the cluster accept pushes again. The blobs that it was given are reclaimed like any that are unused.
    ///
    /// # Errors
    /// Another node is finishing the restore.
    pub async fn cancel(&self) -> Result<(), RecoveryError> {
        take_step(&self.founder.metadata, RestoreStep::Cancel).await
    }

    /// Replaces the cluster by one with the metadata in `rows`. It must have all blobs of the backup but `may_lack`.
    ///
    /// # Errors
    /// The restore is not over, and can go on.
    pub async fn finish(
        &self,
        backup: BackupId,
        may_lack: usize,
        rows: Body,
    ) -> Result<RestoreDocument, RecoveryError> {
        let metadata = self.founder.metadata.clone();
        if !metadata.read(CONFIRM).await?.is_restoring()? {
            return Err(refusal(&metadata.local(), &Rejection::NotFound));
        }
        let write = |dir: std::path::PathBuf| async move {
            let cluster = metadata.write_restored(&dir, backup, may_lack, Received::of(rows)).await?;
            take_step(&metadata, RestoreStep::Finish).await.map(|()| cluster)
        };
        let cluster_id = self.founder.found(write).await?;
        tracing::info!(cluster = %cluster_id, %backup, "backup restored, starting a new cluster");
        Ok(RestoreDocument::Done { cluster_id })
    }
}

async fn take_step(metadata: &Metadata, step: RestoreStep) -> Result<(), RecoveryError> {
    match metadata.propose(SYSTEM, Command::SetRestoring { node: metadata.id(), step }).await?.outcome {
        Outcome::Done => Ok(()),
        Outcome::Rejected(why) => Err(refusal(&metadata.local(), &why)),
    }
}

fn refusal(view: &View, why: &Rejection) -> RecoveryError {
    Refused(match (why, view.restore_finisher().ok().flatten()) {
        (Rejection::Restoring, Some(member)) => format!(
            "{0} is finishing a restore. If that takes more than a minute, point --server at {0}, or remove it if \
             it is permanently lost",
            member.name
        ),
        (Rejection::InUse, _) => "images have been pushed to this cluster: restore into a new one".to_owned(),
        (Rejection::NotFound, _) => "no restore is running here; it may have been cancelled".to_owned(),
        _ => why.to_string(),
    })
}

/// The body of a request, for a thread that may block.
struct Received {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    piece: Bytes,
}

impl Received {
    fn of(body: Body) -> Received {
        let (sender, pieces) = mpsc::channel(4);
        tokio::spawn(async move {
            let mut body = body.into_data_stream();
            while let Some(piece) = body.next().await
                && sender.send(piece.map_err(io::Error::other)).await.is_ok()
            {}
        });
        Received { pieces, piece: Bytes::new() }
    }
}

impl Read for Received {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(piece) = self.pieces.blocking_recv() else { return Ok(0) };
            self.piece = piece?;
        }
        let len = buffer.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut buffer[..len]);
        Ok(len)
    }
}
