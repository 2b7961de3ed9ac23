//! Failpoints, which pause a debug build so that a fault hits at an exact step.
//!
//! The node's side is `node/blobs/src/failpoint.rs`. A failpoint is released when its handle is dropped.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::cluster::{Cluster, Plan};

/// The failpoints of one cluster, armed one at a time.
#[derive(Debug)]
pub struct Failpoints {
    dir: tempfile::TempDir,
}

/// An armed failpoint.
#[derive(Debug)]
pub struct Armed<'a> {
    stand: &'a Failpoints,
    point: &'static str,
}

impl Failpoints {
    /// Creates a set with no failpoint armed.
    pub fn new() -> Result<Self> {
        Ok(Failpoints { dir: tempfile::tempdir()? })
    }

    /// Enables these failpoints on the nodes of `plan`.
    pub fn plan(&self, plan: Plan) -> Plan {
        plan.env("TROW_FAILPOINTS", &self.dir.path().display().to_string())
    }

    /// Arms `point`, so that every request that reaches it pauses.
    pub fn arm(&self, point: &'static str) -> Result<Armed<'_>> {
        self.clear();
        std::fs::write(self.dir.path().join(point), "")?;
        Ok(Armed { stand: self, point })
    }
}

impl Armed<'_> {
    /// Waits up to `limit` until `count` requests are paused here, and returns the process ID of each.
    pub async fn reached(&self, count: usize, limit: Duration) -> Result<Vec<u32>> {
        let until = Instant::now() + limit;
        loop {
            let here = self.here()?;
            if here.len() >= count {
                return Ok(here);
            }
            let point = self.point;
            ensure!(Instant::now() < until, "{} of {count} came to {point} within {limit:?}", here.len());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Returns the IDs of the processes that reached this failpoint.
    fn here(&self) -> Result<Vec<u32>> {
        let mut found = Vec::new();
        for entry in std::fs::read_dir(self.stand.dir.path())? {
            let name = entry?.file_name();
            let mut parts = name.to_str().unwrap_or_default().split('.');
            if let (Some(point), Some(Ok(pid))) = (parts.next(), parts.next().map(str::parse::<u32>)) {
                found.extend((point == self.point).then_some(pid));
            }
        }
        Ok(found)
    }
}

impl Failpoints {
    fn clear(&self) {
        for entry in std::fs::read_dir(self.dir.path()).into_iter().flatten().flatten() {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

impl Drop for Armed<'_> {
    fn drop(&mut self) {
        self.stand.clear();
    }
}

/// Returns the index of the node with the process ID `pid`.
pub fn node_of(cluster: &Cluster, pid: u32) -> Option<usize> {
    let is_it = |found: rustix::process::Pid| found.as_raw_nonzero().get() as u32 == pid;
    cluster.nodes.iter().position(|node| node.pid().is_some_and(is_it))
}
