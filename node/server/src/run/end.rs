//! The reasons why a run ends, and the steps that follow.
//!
//! A run ends on a signal, when this node is removed or its cluster is replaced, or when an essential component
//! stops. A removed node runs again only with a new ID, and only if it is told to.

use std::path::PathBuf;

use anyhow::Context as _;
use futures::future::BoxFuture;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use trow_cluster::bootstrap::{self, BootstrapError};
use trow_cluster::identity::Identity;
use trow_cluster::origin::{Replacement, Role};
use trow_cluster::peers::Peers;
use trow_cluster::{directory, previous, replacement};
use trow_raft_types::ClusterId;

use crate::config::Config;
use crate::run::data_dir::DataDir;

/// The reason why a run ended without an error.
pub(super) enum ExitReason {
    /// The node received a signal.
    Stopped,
    /// A drain has moved all partitions off the node, which is still a member.
    Emptied,
    /// The node was drained or removed during this run.
    Left,
    /// The node was removed from its cluster before this run, which was never part of the cluster.
    Removed,
    /// The node had no cluster yet, and the cluster's keys have changed.
    KeysChanged,
    /// A recovery or a restore has replaced the node's cluster.
    Replaced(Replacement),
}

/// The termination signals, which are caught from the time this value is created.
pub(super) struct Signals(mpsc::Receiver<()>);

impl Signals {
    pub(super) fn catch() -> anyhow::Result<Signals> {
        let mut terminate = signal(SignalKind::terminate()).context("catch SIGTERM")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("catch SIGINT")?;
        let mut hangup = signal(SignalKind::hangup()).context("catch SIGHUP")?;
        let (caught, signals) = mpsc::channel(1);
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                    // Certificate renewal hooks and logrotate send this to ask for a reload.
                    _ = hangup.recv() => {
                        tracing::info!("ignoring SIGHUP, changed files are reloaded automatically");
                        continue;
                    }
                }
                if caught.send(()).await.is_err() {
                    return;
                }
            }
        });
        Ok(Signals(signals))
    }

    /// Signals that a test sends.
    #[cfg(test)]
    pub(super) fn for_test(signals: mpsc::Receiver<()>) -> Signals {
        Signals(signals)
    }

    /// Waits for the next termination signal.
    pub(super) async fn next(&mut self) {
        if self.0.recv().await.is_none() {
            std::future::pending().await
        }
    }
}

/// Waits until the run must end. `membership` completes when this node is a member, and `listeners` must never
/// complete. `confirmed` returns whether this run was part of its cluster. `other_keys` completes when the keys
/// of a node without a cluster have changed.
pub(super) async fn wait(
    signals: &mut Signals,
    mut membership: JoinHandle<Result<ClusterId, BootstrapError>>,
    listeners: &mut JoinHandle<anyhow::Result<()>>,
    peers: &Peers,
    confirmed: impl Fn() -> bool,
    mut other_keys: BoxFuture<'static, ()>,
) -> anyhow::Result<ExitReason> {
    let (mut removed, mut replaced) = (peers.removed(), peers.replaced());
    replaced.mark_changed();
    let mut is_member = false;
    loop {
        tokio::select! {
            () = signals.next() => return Ok(ExitReason::Stopped),
            joined = &mut membership, if !is_member => match joined {
                Ok(Ok(cluster)) => {
                    is_member = true;
                    tracing::info!(%cluster, "cluster membership confirmed");
                }
                Ok(Err(BootstrapError::Removed { .. })) => return Ok(ExitReason::Removed),
                Ok(Err(error)) => return Err(error.into()),
                Err(error) => return Err(error.into()),
            },
            () = &mut other_keys, if !is_member => return Ok(ExitReason::KeysChanged),
            _ = removed.wait_for(|removed| *removed) => return Ok(if confirmed() { ExitReason::Left } else { ExitReason::Removed }),
            Ok(()) = replaced.changed() => if let Some(replacement) = *replaced.borrow() {
                return Ok(ExitReason::Replaced(replacement));
            },
            served = &mut *listeners => return match served {
                Ok(Ok(())) => Err(anyhow::anyhow!("the client listener stopped")),
                Ok(Err(error)) => Err(error),
                Err(error) => Err(error.into()),
            },
        }
    }
}

/// A node that was removed from its cluster was started, and not told to rejoin.
#[derive(Debug, thiserror::Error)]
#[error(
    "this node was removed from its cluster: start it with --rejoin and --join to rejoin with a new ID and keep its \
     blobs. Keep {} until that cluster is healthy without it; for a new cluster, use another --data-dir",
    .0.display()
)]
pub struct StaysOut(PathBuf);

/// Deletes the identity of a removed node, so that the next run joins the cluster as a new one.
pub(super) fn prepare_rejoin(config: &Config) -> anyhow::Result<()> {
    let data = DataDir::open(&config.data_dir)?;
    let raft = data.path().join("raft");
    // A diverged log has a summary. Removing such a node is how it is repaired, so that tells it to rejoin.
    let has_diverged = !matches!(previous::Summary::read(&raft), Ok(None));
    if config.cluster.join.is_empty() || !(config.cluster.rejoin || has_diverged) {
        return Err(StaysOut(config.data_dir.clone()).into());
    }
    tracing::info!("this node was removed from its cluster, rejoining with a new ID");
    if has_diverged {
        previous::set_aside(data.path(), &raft).context("keep the diverged metadata in raft.before")?;
    }
    bootstrap::reset_node(data.path(), &raft).context("delete the old identity")
}

/// Switches the data directory to the new cluster before a run, if the node's cluster was replaced.
pub(super) fn enter_new_cluster(config: &Config, data: &DataDir) -> anyhow::Result<()> {
    let dir = data.path();
    if let Some(noted) = Replacement::pending(dir).context("read replaced.json in the data directory")? {
        let cluster = noted.cluster;
        match noted.role {
            Role::Lost if config.cluster.join.is_empty() => anyhow::bail!(
                "this node's cluster was replaced by the cluster {cluster}: start it with --join to join that \
                 cluster with a new ID and keep its blobs"
            ),
            Role::Lost => {
                tracing::warn!(%cluster, "cluster was replaced, joining the new one with a new ID; the previous metadata is kept in raft.before")
            }
            Role::Founder | Role::Member => {
                tracing::info!(%cluster, "cluster was replaced, continuing in the new one; the previous metadata is kept in raft.before")
            }
        }
        noted.apply(dir, Identity::open(dir)?.id()).context("switch to the new cluster")?;
    }
    replacement::discard_next(dir).context("clean up after an unfinished recovery or restore")
}

/// Deletes the keys of a node that was never a member, and its bootstrap promises to nodes with those keys.
/// The next run loads the current keys.
pub(super) fn discard_keys(config: &Config) -> anyhow::Result<()> {
    tracing::info!("cluster credentials changed before bootstrap, loading the new ones");
    let data = DataDir::open(&config.data_dir)?;
    bootstrap::reset_node(data.path(), &data.path().join("raft")).context("delete the old identity")?;
    data.unbind_cluster()?;
    directory::remove(&config.cluster.dir).context("delete the old cluster directory")
}
