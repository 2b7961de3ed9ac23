//! Faults of a disk: no room, no inodes, no writes, slow syncs, failing syncs.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::Rng;
use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::{EFFECT, Hold, Strike, Struck};
use crate::client::{Answer, Client, Unknown};
use crate::content::Content;
use crate::process::Node;
use crate::release::site::Site;
use crate::release::{Class, until};
use crate::strace::Strace;

impl Strike<'_> {
    /// Half of the time nothing at all is left, otherwise less than the node keeps free.
    pub(super) async fn fill(&mut self, class: Class) -> Result<Struck> {
        let (dir, leaves_some) =
            (self.site.node(self.node).data_dir.join("filler"), self.rng.random::<bool>());
        fs::create_dir(&dir)?;
        let machine = &mut self.site.machines[self.node];
        machine.filler = Some(dir.clone());
        // The node may free some meanwhile.
        let refused = until("a push is answered 507", EFFECT, async || {
            match class {
                Class::DiskFull => use_bytes(&dir, if leaves_some { 4 << 20 } else { 0 })?,
                _ => use_inodes(&dir, if leaves_some { 50 } else { 0 })?,
            }
            let answer = poke(&machine.client).await?;
            ensure!(answer.status == 507, "{answer}");
            Ok(statvfs(&dir)?)
        });
        let left = refused.await?;
        let evidence = format!(
            "507 with {} KiB and {} inodes free",
            (left.f_bavail * left.f_frsize) >> 10,
            left.f_favail
        );
        Ok((Hold::Filled, Some(evidence)))
    }

    pub(super) async fn turn_read_only(&mut self) -> Result<Struck> {
        ensure!(self.site.runs(self.node), "the node does not run");
        let machine = &mut self.site.machines[self.node];
        (machine.may_end, machine.is_off) = (true, true);
        machine.disk.turn_read_only(&self.site.room)?;
        self.ends_with_1().await?;
        Ok((Hold::Dead(vec![self.node]), Some("the node ended with 1".to_owned())))
    }

    pub(super) async fn fail_syncs(&mut self) -> Result<Struck> {
        let pid = self.site.node(self.node).pid().context("the node does not run")?;
        self.site.machines[self.node].may_end = true;
        let strace = Strace::fail(pid, &self.trace("failing"), &[])?;
        self.ends_with_1().await?;
        ensure!(strace.injected() > 0, "the node ended although no sync failed");
        let evidence = format!("the node ended with 1 after {} failed syncs", strace.injected());
        Ok((Hold::Dead(vec![self.node]), Some(evidence)))
    }

    pub(super) async fn slow_syncs(&mut self) -> Result<Struck> {
        let pid = self.site.node(self.node).pid().context("the node does not run")?;
        let delay = Duration::from_millis(self.rng.random_range(50..400));
        let strace = Strace::delay(pid, &self.trace("slow"), delay)?;
        until("a sync is late", EFFECT, async || {
            ensure!(strace.delayed() > 0, "there is none");
            Ok(())
        })
        .await?;
        Ok((Hold::SlowSyncs(pid, strace), Some(format!("a sync took {delay:?} longer"))))
    }

    fn trace(&self, name: &str) -> PathBuf {
        self.site.cluster.root().join(format!("{name}.strace"))
    }

    /// Gives the node something to write until it ends.
    async fn ends_with_1(&mut self) -> Result<()> {
        let (site, node) = (&mut *self.site, self.node);
        until("the node ends", EFFECT, async || {
            let answer = poke(&site.machines[node].client).await.map(|answer| answer.status);
            ensure!(!site.runs(node), "it goes on, and a push gets {answer:?}");
            Ok(())
        })
        .await?;
        let ended = site.machines[node].ended;
        ensure!(ended.and_then(|status| status.code()) == Some(1), "it ended with {ended:?}");
        Ok(())
    }
}

/// Pushes a blob that nothing will refer to.
async fn poke(node: &Client) -> Result<Answer, Unknown> {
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

/// Whether the disk has less room than the node keeps free.
pub(super) fn is_exhausted(node: &Node) -> bool {
    statvfs(&node.data_dir).is_ok_and(|stat| stat.f_favail < 128 || stat.f_bavail * stat.f_frsize < 8 << 20)
}

pub(super) fn make_room(site: &mut Site, node: usize) -> Result<()> {
    site.mount(node)?;
    // A loss of power may have taken it.
    let filler = site.machines[node].filler.take().filter(|dir| dir.exists());
    Ok(filler.into_iter().try_for_each(fs::remove_dir_all)?)
}
