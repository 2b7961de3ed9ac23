//! `trow backup` and `trow restore`.

mod interrupted;
mod meanwhile;
mod released;
mod round_trip;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::link::Link;
use tokio::process::{Child, Command};
use trow_raft::Digest;

use crate::reclaim::site::Site;

fn file(dir: &Path, digest: &Digest) -> PathBuf {
    dir.join("blobs/sha256").join(digest.hex())
}

/// Starts a command, and returns when it has sent `bytes` and the link holds it up.
async fn held_up(site: &Site, line: &str, bytes: u64) -> Result<(Child, Link)> {
    let link = Link::to(&site.cluster.nodes[0].client).await?;
    link.hold_at(bytes);
    let mut command = Command::new(&site.cluster.admin.program);
    command.args(line.split(' ')).args(["--server", &format!("http://{}", link.address)]);
    let mut process =
        command.env("TROW_TOKEN_FILE", &site.cluster.admin.token_file).kill_on_drop(true).spawn()?;
    while link.passed() < bytes {
        ensure!(process.try_wait()?.is_none(), "trow {line} ended by itself");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok((process, link))
}
