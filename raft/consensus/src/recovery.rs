//! Writes the log and metadata store of a successor cluster to an unused directory.
//!
//! The node that writes them is the only voter. Its log is empty and starts after the checkpoint, so the
//! other members, which start as empty learners, receive a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::storage::RaftLogStorage as _;
use tokio::task::spawn_blocking;
use trow_raft_disk::reserve::Reserve;
use trow_raft_state::backup::BackupReadError;
use trow_raft_state::lineage::Ancestor;
use trow_raft_state::successor::{self, Losses, SuccessorBootstrap};
use trow_raft_state::{Import, ImportError, State, StateError, View};
use trow_raft_types::{BackupId, ClusterId, Command, Digest, NodeId, PartitionId, Planted, TokenSeed, clock};

use crate::log_store::LogStore;
use crate::proto::raft as pb;
use crate::snapshot::position;
use crate::state_files::StateFiles;
use crate::state_machine::replay;
use crate::types::{LogId, Membership, StoredMembership, Vote};
use crate::{log_tail, wire};

/// An error creating a successor cluster. The running cluster is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum SuccessorError {
    /// The backup's metadata is unusable.
    #[error("invalid backup metadata: {0}")]
    Backup(#[from] BackupReadError),
    /// A blob in the backup is missing from the cluster.
    #[error("blob {0} of the backup is missing from the cluster")]
    BlobMissing(Digest),
    /// The backup requires a higher feature level than the cluster's.
    #[error(
        "the backup requires feature level {backup}, but the cluster is at {cluster}: upgrade the nodes first"
    )]
    Level {
        /// The backup's feature level.
        backup: u32,
        /// The cluster's feature level.
        cluster: u32,
    },
    /// The cluster's own configuration does not fit beside the backup's.
    #[error("failed to keep this cluster's policies and accounts: {0}. Restore without --keep-existing")]
    Keep(String),
    /// This node is not a member, so it cannot start a successor cluster.
    #[error("this node is not a cluster member")]
    NotMember,
    /// The disk failed or is full, or the metadata store is corrupt.
    #[error("failed to write the new metadata: {0}")]
    Disk(#[from] io::Error),
}

impl From<StateError> for SuccessorError {
    fn from(error: StateError) -> Self {
        SuccessorError::Disk(match error {
            StateError::Io(error) => error,
            other => io::Error::other(other),
        })
    }
}

/// A directory with a metadata store that has not been converted for the new cluster yet.
pub(crate) struct Draft {
    dir: PathBuf,
    state: State,
    /// For a survivor's metadata, the last entry that the survivor knew to be committed.
    committed: u64,
}

const DRAFT: &str = "draft.redb";

impl Draft {
    /// Creates a draft from the rows of `view` and all later entries in `log`.
    ///
    /// Those entries may have been acknowledged even if this node does not know that they are committed: the
    /// leader counts this node's replica before it announces the commit. If they were not acknowledged, their
    /// clients received no response, and either outcome is valid.
    pub(crate) async fn from_survivor(
        dir: &Path,
        view: View,
        log: &LogStore,
    ) -> Result<Draft, SuccessorError> {
        let last = log.clone().get_log_state().await?.last_log_id.map_or(0, |id| id.index);
        let (file, committed) = (empty_dir(dir)?.join(DRAFT), view.applied()?);
        let copy = move || {
            Import::copy(&view, &file).map_err(io::Error::other)?;
            Ok::<_, SuccessorError>(State::open(&file, Planted::NONE)?)
        };
        let state = spawn_blocking(copy).await.map_err(io::Error::other)??;
        Ok(Draft { dir: dir.to_owned(), state: replay(state, log, last).await?, committed })
    }

    /// Creates a draft from the rows of a backup. Blocks.
    pub(crate) fn from_backup(dir: &Path, mut rows: impl Read) -> Result<Draft, SuccessorError> {
        let failed = |error| match error {
            ImportError::State(error) if !error.requires_upgrade() => error.into(),
            error => SuccessorError::Backup(error.into()),
        };
        let file = empty_dir(dir)?.join(DRAFT);
        let (mut import, mut piece) = (Import::create(&file)?, vec![0; 256 << 10]);
        loop {
            match rows.read(&mut piece).map_err(|error| BackupReadError::Corrupt(error.to_string()))? {
                0 => break,
                len => import.push(&piece[..len]).map_err(failed)?,
            }
        }
        import.finish().map_err(failed)?;
        let state = State::open(&file, Planted::NONE)?;
        if state.view()?.cluster()?.is_none() {
            return Err(BackupReadError::Corrupt("it has no cluster ID".to_owned()).into());
        }
        Ok(Draft { dir: dir.to_owned(), state, committed: 0 })
    }

    pub(crate) fn view(&self) -> Result<View, StateError> {
        self.state.view()
    }

    /// Converts the draft into a new cluster without the `losses`. Blocks.
    pub(crate) fn recover(self, me: NodeId, losses: &Losses) -> Result<PreparedState, SuccessorError> {
        let view = self.state.view()?;
        let (beginning, first) = begin(me, &view, &view, self.committed, |id| !losses.nodes.contains(&id))?;
        drop(view);
        successor::recover(&self.state, &beginning, losses)?;
        self.close(beginning.cluster, first)
    }

    /// Converts the draft into a new cluster with the members of `nodes`. At most `may_lack` of the draft's
    /// blobs may be missing from `nodes`. Blocks.
    pub(crate) fn restore(
        self,
        me: NodeId,
        backup: BackupId,
        nodes: &View,
        may_lack: usize,
        changes: impl FnOnce(&View, &View) -> Result<Vec<Command>, SuccessorError>,
    ) -> Result<PreparedState, SuccessorError> {
        let view = self.state.view()?;
        if view.level()? > nodes.level()? {
            return Err(SuccessorError::Level { backup: view.level()?, cluster: nodes.level()? });
        }
        let mut lost = Vec::new();
        for partition in PartitionId::all() {
            for (digest, row) in view.blobs_in(partition, None, usize::MAX)? {
                if !row.lost && nodes.blob(&digest)?.is_none_or(|here| here.lost || here.size != row.size) {
                    lost.push(digest);
                }
            }
        }
        if let Some(digest) = lost.get(may_lack) {
            return Err(SuccessorError::BlobMissing(*digest));
        }
        let (beginning, first) = begin(me, &view, nodes, nodes.applied()?, |_| true)?;
        let changes = changes(&view, nodes)?;
        drop(view);
        if let Some(rejection) = successor::restore(&self.state, &beginning, backup, nodes, &lost, &changes)?
        {
            return Err(SuccessorError::Keep(rejection.to_string()));
        }
        self.close(beginning.cluster, first)
    }

    fn close(self, cluster: ClusterId, first: LogId) -> Result<PreparedState, SuccessorError> {
        drop(self.state);
        StateFiles::create_with(&self.dir.join("state"), &self.dir.join(DRAFT))?;
        Ok(PreparedState { dir: self.dir, cluster, first })
    }
}

/// A directory with the new cluster's metadata store, but no log yet.
pub(crate) struct PreparedState {
    dir: PathBuf,
    cluster: ClusterId,
    first: LogId,
}

impl PreparedState {
    /// Creates the log, which makes the directory complete and durable.
    pub(crate) async fn finish(self) -> Result<ClusterId, SuccessorError> {
        let reserve = Arc::new(Reserve::open(&self.dir.join("reserve"))?);
        let log = LogStore::open(&self.dir.join("log.redb"), reserve, Planted::NONE);
        let mut log = log.map_err(io::Error::other)?;
        log.save_vote(&Vote { leader_id: self.first.leader_id, committed: false }).await?;
        log.purge(self.first).await?;
        log.flush().await?;
        spawn_blocking(move || log.close()).await.map_err(io::Error::other)?;
        File::open(&self.dir)?.sync_all()?;
        Ok(self.cluster)
    }
}

/// Returns the initial parameters and first log ID of a cluster with the rows of `content` and the members
/// of `nodes` that satisfy `stays`.
fn begin(
    me: NodeId,
    content: &View,
    nodes: &View,
    committed: u64,
    stays: impl Fn(NodeId) -> bool,
) -> Result<(SuccessorBootstrap, LogId), SuccessorError> {
    let replaced = nodes.cluster()?.zip(nodes.member(me)?).ok_or(SuccessorError::NotMember)?.0;
    let ends = [position(content)?.last_log_id, position(nodes)?.last_log_id];
    let term = ends.iter().flatten().map(|id| id.leader_id.term).max().unwrap_or(0).saturating_add(1);
    let index = successor::first_index_after(content.applied()?.max(nodes.applied()?));
    let first = wire::log_id_from(pb::LogId { term, node: me.0, index });
    let members: BTreeMap<u64, ()> =
        nodes.members()?.iter().filter(|member| stays(member.id)).map(|member| (member.id.0, ())).collect();
    let membership = Membership::new(vec![BTreeSet::from([me.0])], members).map_err(io::Error::other)?;
    let beginning = SuccessorBootstrap {
        cluster: ClusterId(rand::random()),
        founder: me,
        replaces: Ancestor { cluster: replaced, end: log_tail::position(ends[1]), committed },
        at: clock::now(),
        token_seed: TokenSeed(rand::random()),
        index,
        log_id: wire::encode_log_id(&first),
        membership: wire::encode_stored_membership(&StoredMembership::new(Some(first), membership)),
    };
    Ok((beginning, first))
}

/// Creates `dir`, deleting anything left by an earlier attempt.
fn empty_dir(dir: &Path) -> io::Result<&Path> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir(dir).map(|()| dir)
}
