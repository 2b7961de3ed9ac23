//! Restores a backup: an empty cluster receives its blobs, and is then replaced by a cluster with its metadata.
//!
//! The blobs are pushed normally, so they are durable and distributed over any number of nodes. Invariants: no
//! tag exists before all of its content, and no change is acknowledged that the backup would undo.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::{Buf as _, Bytes};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use trow_api_admin::endpoints::backup::FinishRestore;
use trow_api_admin::types::backup::{ExistingConfiguration, RestoreStatus};
use trow_kubernetes::{DeclarationObjects, Origin};
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::View;
use trow_raft_types::command::{BACKUP_LEVEL, RestoreStep, SYSTEM};
use trow_raft_types::{BackupId, Command, Outcome, Rejection};

use super::ClusterReplacer;
use super::RecoveryError::{self, Refused, Unavailable};
use super::accounts::Accounts;
use super::existing::{self, Keep};
use crate::apply::wait_for_first_attempt;
use crate::policy::GetPolicySource;

/// How long a read waits for a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Allows nodes without data to bootstrap a cluster when the record of an earlier cluster prevents it.
pub type AllowBootstrap = Arc<dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Restores a backup through this node. Cheap to clone.
#[derive(Clone)]
pub struct Restore {
    /// Creates the new cluster.
    pub replacer: ClusterReplacer,
    /// Allows a bootstrap on Kubernetes, where all volumes are new.
    pub allow_bootstrap: AllowBootstrap,
    /// Reports whether a Kubernetes object manages the image policy.
    pub policy_source: GetPolicySource,
    /// The chart's declaration, on Kubernetes.
    pub declaration: Option<DeclarationObjects>,
}

impl Restore {
    /// Returns the progress of the restore of `backup`.
    ///
    /// # Errors
    /// The backup cannot be restored to this cluster.
    pub async fn status(&self, backup: BackupId) -> Result<RestoreStatus, RecoveryError> {
        let metadata = &self.replacer.metadata;
        if metadata.local().member(metadata.id())?.is_none() {
            return Ok(RestoreStatus::NoCluster);
        }
        let view = metadata.read(READ_TIMEOUT).await?;
        match (view.any_repo_in_use()?, view.cluster()?) {
            _ if view.is_restoring()? => Ok(RestoreStatus::Begun),
            (_, Some(cluster_id)) if view.restored()?.is_some_and(|(_, restored)| restored == backup) => {
                Ok(RestoreStatus::Done { cluster_id })
            }
            (Some(repo), _) => Err(Refused(format!(
                "this cluster already has images (for example in {repo}), which a restore would replace: restore \
                 into a new cluster, or add the backup's images with `trow import`"
            ))),
            (None, _) => Ok(metadata.check_level(BACKUP_LEVEL).map(|()| RestoreStatus::Possible)?),
        }
    }

    /// Lists the policies and accounts that a restore would replace.
    ///
    /// # Errors
    /// There is no quorum.
    pub async fn existing(&self) -> Result<ExistingConfiguration, RecoveryError> {
        let is_managed = self.is_image_policy_managed().await;
        let view = self.replacer.metadata.read(READ_TIMEOUT).await?;
        Ok(ExistingConfiguration { items: blocking(move || existing::list(&view, is_managed)).await? })
    }

    async fn is_image_policy_managed(&self) -> bool {
        matches!((self.policy_source)().await, Origin::Object { .. })
    }

    /// Allows nodes without a cluster to bootstrap one.
    ///
    /// # Errors
    /// The Kubernetes API rejects the request or is unreachable.
    pub async fn allow_bootstrap(&self) -> Result<(), RecoveryError> {
        (self.allow_bootstrap)().await.map_err(Unavailable)
    }

    /// Starts or resumes the restore.
    ///
    /// # Errors
    /// See [`Restore::status`].
    pub async fn begin(&self, backup: BackupId) -> Result<RestoreStatus, RecoveryError> {
        match self.status(backup).await? {
            other @ (RestoreStatus::NoCluster | RestoreStatus::Done { .. }) => Ok(other),
            status => {
                if let (RestoreStatus::Possible, Some(objects)) = (status, &self.declaration) {
                    wait_for_first_attempt(&self.replacer.metadata, objects).await;
                }
                propose_step(&self.replacer.metadata, RestoreStep::Fill).await.map(|()| RestoreStatus::Begun)
            }
        }
    }

    /// Cancels the restore, so that the cluster accepts pushes again. Its blobs are garbage-collected as unused.
    ///
    /// # Errors
    /// Another node is finishing the restore.
    pub async fn cancel(&self) -> Result<(), RecoveryError> {
        propose_step(&self.replacer.metadata, RestoreStep::Cancel).await
    }

    /// Replaces the cluster with one that has the metadata in `rows`.
    ///
    /// # Errors
    /// The restore is incomplete and can be resumed.
    pub async fn finish(
        &self,
        backup: BackupId,
        FinishRestore { may_lack, keep_existing, newest_size, .. }: FinishRestore,
        rows: Body,
    ) -> Result<RestoreStatus, RecoveryError> {
        let metadata = self.replacer.metadata.clone();
        if !metadata.read(READ_TIMEOUT).await?.is_restoring()? {
            return Err(rejection_error(&metadata.local(), &Rejection::NotFound));
        }
        let keep = Keep { everything: keep_existing, image_policy: self.is_image_policy_managed().await };
        let write = |dir: std::path::PathBuf| async move {
            let mut rows = BodyReader::new(rows);
            let read_newest = move || {
                let newest = newest_size.map(|size| Accounts::read(rows.by_ref().take(size)));
                newest.transpose().map(|newest| (newest, rows))
            };
            let (newest, rows) = blocking(read_newest).await?;
            let changes =
                move |backup: &View, cluster: &View| existing::changes(backup, newest, cluster, keep);
            let cluster = metadata.write_restored(&dir, backup, may_lack, rows, changes).await?;
            propose_step(&metadata, RestoreStep::Finish).await.map(|()| cluster)
        };
        let cluster_id = self.replacer.replace(write).await?;
        tracing::info!(cluster = %cluster_id, %backup, "backup restored, starting a new cluster");
        Ok(RestoreStatus::Done { cluster_id })
    }
}

async fn propose_step(metadata: &Metadata, step: RestoreStep) -> Result<(), RecoveryError> {
    match metadata.propose(SYSTEM, Command::SetRestoring { node: metadata.id(), step }).await?.outcome {
        Outcome::Done => Ok(()),
        Outcome::Rejected(why) => Err(rejection_error(&metadata.local(), &why)),
    }
}

fn rejection_error(view: &View, why: &Rejection) -> RecoveryError {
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

/// A blocking reader for a request body.
struct BodyReader {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    piece: Bytes,
}

impl BodyReader {
    fn new(body: Body) -> BodyReader {
        let (sender, pieces) = mpsc::channel(4);
        tokio::spawn(async move {
            let mut body = body.into_data_stream();
            while let Some(piece) = body.next().await
                && sender.send(piece.map_err(io::Error::other)).await.is_ok()
            {}
        });
        BodyReader { pieces, piece: Bytes::new() }
    }
}

impl Read for BodyReader {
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
