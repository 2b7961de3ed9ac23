//! Disk faults: no free space, no inodes, a read-only file system, and slow or failing fsyncs.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use serde_json::Value;

use super::{EFFECT, Hold, PlannedFault, Struck, member};
use crate::client::{Client, Response, Unknown};
use crate::content::Content;
use crate::image::Image;
use crate::process::Node;
use crate::release::Class;
use crate::release::testbed::{FILLER, KEPT, Testbed};
use crate::strace::Strace;
use crate::wait::until_ok;

impl PlannedFault<'_> {
    /// Uses up space or inodes: half of the time completely, otherwise to below the node's reserve.
    pub(super) async fn fill(&mut self, class: Class) -> Result<Struck> {
        let (dir, leaves_some) =
            (self.testbed.node(self.node).data_dir.join(FILLER), self.rng.random::<bool>());
        fs::create_dir(&dir)?;
        self.testbed.machines[self.node].filler = Some(class);
        let (testbed, name) = (&*self.testbed, self.testbed.name(self.node));
        let client = &testbed.machines[self.node].client;
        let kind = if class == Class::DiskFull { "low_disk_space" } else { "low_inodes" };
        let is_finding = |it: &&Value| {
            it["kind"] == kind
                && it["text"].as_str().is_some_and(|text| text.starts_with(&format!("{name} ")))
        };
        // Fill on every attempt, because the node may free some space in the meantime.
        let reported = until_ok("the node reports its full disk", EFFECT, async || {
            match class {
                Class::DiskFull => use_bytes(&dir, if leaves_some { 4 << 20 } else { 0 })?,
                _ => use_inodes(&dir, if leaves_some { 50 } else { 0 })?,
            }
            // The push succeeds if enough other nodes have space.
            let response = poke(client).await?;
            ensure!(matches!(response.status, 201 | 507), "{response}");
            let verdict = &testbed.cluster.admin.status(client).await?["verdict"];
            let finding = verdict["details"].as_array().into_iter().flatten().find(is_finding);
            let text = finding.and_then(|it| it["text"].as_str()).with_context(|| format!("{verdict}"))?;
            Ok(format!("{text}, and a push through it returns {}", response.status))
        });
        Ok((Hold::Filled, Some(reported.await?)))
    }

    /// Fills the disk to the last byte, frees space as the manual says, fills it again, and restarts the node.
    pub(super) async fn fill_completely(&mut self) -> Result<Struck> {
        let (testbed, node) = (&mut *self.testbed, self.node);
        let garbage = Image::random(&[100_000; 16]);
        testbed.push(node, KEPT, "garbage", &garbage).await?;
        let files: Vec<PathBuf> =
            garbage.blobs.iter().map(|(digest, _)| testbed.node(node).file_of(digest)).collect();
        let stored = || files.iter().filter(|file| file.exists()).count();
        // Replicas that are still being written would not fit on the full disk.
        let owned = until_ok("the node stores its replicas of the image", EFFECT, async || {
            let health = testbed.health(node, "settled").await?;
            let is_placed = health["met"] == true || crate::release::heal::reports_surplus(&health);
            ensure!(is_placed && stored() > 0, "it has {} files: {health}", stored());
            Ok(stored())
        })
        .await?;

        let dir = testbed.node(node).data_dir.join(FILLER);
        fs::create_dir(&dir)?;
        testbed.machines[node].filler = Some(Class::ZeroFreeSpace);
        use_all_bytes(&dir).await?;
        let (code, output) =
            testbed.try_command(node, &["delete", &format!("{KEPT}@{}", garbage.digest)]).await?;
        ensure!(code == 0, "trow delete exited with {code} on a full disk: {output}");
        testbed.command(node, &["gc", "run", "--now"], &[0]).await?;
        until_ok("garbage collection frees space on the full disk", EFFECT, async || {
            ensure!(stored() == 0, "{} of {owned} files are left", stored());
            Ok(())
        })
        .await?;

        member::stop(testbed, node)?;
        use_all_bytes(&dir).await?;
        testbed.start(node)?;
        until_ok("the node is ready or has exited", EFFECT, async || {
            ensure!(!testbed.runs(node) || testbed.is_ready(node).await, "it is neither");
            Ok(())
        })
        .await?;
        ensure!(testbed.runs(node), "it does not start on a full disk: {}", testbed.node(node).log_tail(1));
        Ok((
            Hold::Filled,
            Some(format!("with 0 bytes free, {owned} files were collected and the node restarted")),
        ))
    }

    pub(super) async fn turn_read_only(&mut self) -> Result<Struck> {
        ensure!(self.testbed.runs(self.node), "the node does not run");
        let machine = &mut self.testbed.machines[self.node];
        (machine.may_end, machine.is_off) = (true, true);
        machine.disk.turn_read_only(&self.testbed.namespace)?;
        self.ends_with_1().await?;
        Ok((Hold::Dead(vec![self.node]), Some("the node ended with 1".to_owned())))
    }

    pub(super) async fn fail_syncs(&mut self) -> Result<Struck> {
        let pid = self.testbed.node(self.node).pid().context("the node does not run")?;
        self.testbed.machines[self.node].may_end = true;
        let strace = Strace::fail(pid, &self.trace("failing"), &[])?;
        self.ends_with_1().await?;
        ensure!(strace.injected() > 0, "the node ended although no sync failed");
        let evidence = format!("the node ended with 1 after {} failed syncs", strace.injected());
        Ok((Hold::Dead(vec![self.node]), Some(evidence)))
    }

    pub(super) async fn slow_syncs(&mut self) -> Result<Struck> {
        let pid = self.testbed.node(self.node).pid().context("the node does not run")?;
        let delay = Duration::from_millis(self.rng.random_range(50..400));
        let strace = Strace::delay(pid, &self.trace("slow"), delay)?;
        until_ok("a sync is late", EFFECT, async || {
            ensure!(strace.delayed() > 0, "there is none");
            Ok(())
        })
        .await?;
        Ok((Hold::Traced(pid, strace), Some(format!("a sync took {delay:?} longer"))))
    }

    pub(super) fn trace(&self, name: &str) -> PathBuf {
        self.testbed.cluster.root().join(format!("{name}.strace"))
    }

    /// Makes the node write until it exits, and checks that the exit code is 1.
    async fn ends_with_1(&mut self) -> Result<()> {
        let (testbed, node) = (&mut *self.testbed, self.node);
        until_ok("the node ends", EFFECT, async || {
            let response = poke(&testbed.machines[node].client).await.map(|response| response.status);
            ensure!(!testbed.runs(node), "it goes on, and a push gets {response:?}");
            Ok(())
        })
        .await?;
        let ended = testbed.machines[node].ended;
        ensure!(ended.and_then(|status| status.code()) == Some(1), "it ended with {ended:?}");
        Ok(())
    }
}

/// Pushes an unreferenced blob.
async fn poke(node: &Client) -> Result<Response, Unknown> {
    let content = Content::random(20_000);
    node.push_blob("poked", content, &content.digest()).await
}

fn use_bytes(dir: &Path, leave: u64) -> Result<()> {
    let file = File::options().create(true).append(true).open(dir.join("bytes"))?;
    let stat = statvfs(dir)?;
    let more = (stat.f_bavail * stat.f_frsize).saturating_sub(leave);
    match fallocate(&file, FallocateFlags::empty(), file.metadata()?.len(), more.max(1)) {
        Ok(()) | Err(rustix::io::Errno::NOSPC) => Ok(()),
        Err(other) => Err(other.into()),
    }
}

/// Leaves no block free. The last few may need a file of their own, because a large file also needs extent blocks.
async fn use_all_bytes(dir: &Path) -> Result<()> {
    until_ok("no byte is free", EFFECT, async || {
        // ext4 releases the blocks of deleted files when it commits its journal.
        rustix::fs::syncfs(File::open(dir)?)?;
        let file = File::create(dir.join(fs::read_dir(dir)?.count().to_string()))?;
        let stat = statvfs(dir)?;
        match fallocate(&file, FallocateFlags::empty(), 0, (stat.f_bavail * stat.f_frsize).max(1)) {
            Ok(()) | Err(rustix::io::Errno::NOSPC) => (),
            Err(other) => return Err(other.into()),
        }
        let free = statvfs(dir)?.f_bavail;
        ensure!(free == 0, "{free} blocks are free");
        Ok(())
    })
    .await
}

fn use_inodes(dir: &Path, leave: u64) -> Result<()> {
    let first = fs::read_dir(dir)?.count() as u64;
    for name in first..first + statvfs(dir)?.f_favail.saturating_sub(leave) {
        match File::create(dir.join(name.to_string())) {
            Err(full) if full.kind() == ErrorKind::StorageFull => break,
            made => drop(made?),
        }
    }
    Ok(())
}

/// Whether the free space or the free inodes are below the node's reserve.
pub(super) fn is_exhausted(node: &Node) -> bool {
    statvfs(&node.data_dir).is_ok_and(|stat| stat.f_favail < 128 || stat.f_bavail * stat.f_frsize < 8 << 20)
}

pub(super) fn free_space(testbed: &mut Testbed, node: usize) -> Result<()> {
    testbed.mount(node)?;
    // A power loss may have removed it.
    let filler = Some(testbed.node(node).data_dir.join(FILLER)).filter(|dir| dir.exists());
    testbed.machines[node].filler = None;
    Ok(filler.into_iter().try_for_each(fs::remove_dir_all)?)
}
