//! A cluster whose nodes have their own disks, with simulated power loss.
//!
//! The Raft log and the blobs are on separate disks. With one journal, syncing the log would also make a blob's rename
//! durable, and hide a missing fsync.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::cluster::{Cluster, Plan};
use crate::disk::{Disk, MountNamespace};

/// The directory of the Raft log and the metadata store, below a node's data directory.
pub const RAFT_DIR: &str = "raft";

/// A cluster on disks that can lose power.
#[derive(Debug)]
pub struct Powered {
    /// The cluster. Declared first, so that its nodes are killed before their disks are removed.
    pub cluster: Cluster,
    /// The mount namespace of the disks and the nodes.
    pub namespace: MountNamespace,
    /// The disks, in the order in which they must be mounted.
    pub disks: Vec<Disk>,
}

impl Powered {
    /// Creates the disks, of `size` bytes each, and the nodes, without starting them.
    pub async fn prepare(plan: Plan, size: u64) -> Result<Self> {
        let (mut cluster, namespace) = (Cluster::prepare(plan).await?, MountNamespace::new()?);
        let root = cluster.root().to_owned();
        let mut disks = Vec::new();
        for node in &mut cluster.nodes {
            let data_dir = node.data_dir.clone();
            for (name, at) in [("data", data_dir.clone()), ("raft", data_dir.join(RAFT_DIR))] {
                let image = root.join(format!("{}-{name}.img", node.name));
                disks.push(Disk::new(&namespace, &image, size, &at)?);
            }
            node.command = [namespace.enter(), std::mem::take(&mut node.command)].concat();
            node.data_dir = namespace.host_path(&data_dir);
        }
        // Sync the empty directories, so that each disk starts out like a freshly formatted one.
        for disk in &disks {
            sync(&namespace.host_path(&disk.mounted))?;
        }
        Ok(Powered { cluster, namespace, disks })
    }

    /// Like [`Self::prepare`], but also starts the cluster and waits until it is healthy.
    pub async fn start(plan: Plan, size: u64) -> Result<Self> {
        let mut powered = Powered::prepare(plan, size).await?;
        powered.cluster.start_all().await?;
        Ok(powered)
    }

    /// Cuts the power to every disk, kills every node, and remounts the disks.
    pub fn cut_and_power_on(&mut self) -> Result<()> {
        for disk in &self.disks {
            disk.cut(&self.namespace)?;
        }
        for node in &mut self.cluster.nodes {
            node.kill();
        }
        for disk in self.disks.iter().rev() {
            disk.unmount(&self.namespace)?;
        }
        self.disks.iter().try_for_each(|disk| disk.mount(&self.namespace))
    }

    /// Restarts every node after a power loss, and waits until the cluster is healthy.
    pub async fn restart(&mut self, limit: Duration) -> Result<()> {
        for node in &mut self.cluster.nodes {
            node.start()?;
        }
        self.cluster.healthy(limit).await.context("after the power came back")
    }
}

fn sync(directory: &Path) -> Result<()> {
    Ok(std::fs::File::open(directory)?.sync_all()?)
}
