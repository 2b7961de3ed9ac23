//! Corruption of blob files and of the metadata store.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use trow_raft_types::Digest;

use super::{EFFECT, Hold, PlannedFault, Struck, member};
use crate::content::Content;
use crate::fault::{Corruption, damage};
use crate::process::Node;
use crate::release::WAIT_LIMIT;
use crate::release::testbed::{KEPT, Testbed};
use crate::wait::until_ok;

impl PlannedFault<'_> {
    /// Corrupts two blobs that also have a replica on a surviving node. One is read immediately; the other is left for
    /// a later read or scrub to find.
    pub(super) async fn damage_blobs(&mut self) -> Result<Struck> {
        let (testbed, node) = (&*self.testbed, &self.testbed.cluster.nodes[self.node]);
        let are_fit = async || {
            let mut blobs = testbed.layers.blobs[1..].to_vec();
            blobs.retain(|(digest, _)| is_fit(testbed, self.node, self.doomed, digest));
            ensure!(blobs.len() >= 2, "it has {}", blobs.len());
            Ok(blobs)
        };
        let mut blobs = until_ok("the node has two such blobs", WAIT_LIMIT, are_fit).await?;
        blobs.shuffle(self.rng);
        let [(read, _), (unread, content)] = [blobs[0], blobs[1]];
        let at = self.rng.random_range(0..content.len() - 4096);
        let how = *[Corruption::Flip(at), Corruption::Truncate(at), Corruption::Zero(at, 4096)]
            .choose(self.rng)
            .context("how")?;
        let put_aside = || {
            let files =
                std::fs::read_dir(node.data_dir.join("quarantine/sha256")).into_iter().flatten().flatten();
            files
                .map(|file| file.file_name())
                .filter(|name| name.to_string_lossy().starts_with(&read.hex()))
                .max()
        };
        let before = put_aside();
        [read, unread].iter().try_for_each(|digest| damage(&node.file_of(digest), how))?;
        let mut wrong = None;
        let found = until_ok("the file is in quarantine", EFFECT, async || {
            let pulled = testbed.machines[self.node].client.pull_blob(KEPT, &read).await;
            if let Some(pulled) =
                pulled.as_ref().ok().filter(|pulled| pulled.status == 200 && pulled.digest != read)
            {
                wrong = Some(format!("{} gave {pulled:?} for {read} after {how:?}", node.name));
            }
            ensure!(put_aside() > before, "a pull gives {pulled:?}");
            Ok(())
        })
        .await;
        let hold = Hold::Rotten(node.file_of(&unread), content);
        self.testbed.surprises.extend(wrong);
        found.map(|()| (hold, Some(format!("the file is in quarantine after {how:?}"))))
    }

    /// Stops the node so that its metadata store is flushed, flips a bit of a manifest in it, and restarts the node.
    pub(super) async fn damage_state(&mut self) -> Result<Struck> {
        let (testbed, node) = (&mut *self.testbed, self.node);
        member::stop(testbed, node)?;
        let (manifest, digest) = (testbed.canary.manifest.clone(), testbed.canary.digest.to_string());
        let dir = testbed.node(node).data_dir.join("raft/state");
        let file = dir.join(std::fs::read_to_string(dir.join("CURRENT"))?.trim());
        flip_each(&file, &manifest, self.rng.random_range(0..manifest.len()))?;
        // The manual's procedure for letting a node fetch its metadata again.
        let fetched = fetched(testbed.node(node));
        if fetched.exists() {
            std::fs::remove_file(&fetched)?;
        }
        testbed.start(node)?;
        let evidence = until_ok("the damage shows", WAIT_LIMIT, async || {
            if fetched.exists() {
                return Ok("the node fetched its state anew");
            }
            let response = testbed.machines[node].client.manifest(KEPT, &digest).await?;
            match response.status {
                200 if response.body != manifest => Ok("the node has other bytes for the manifest"),
                503 if response.to_string().contains("metadata differs") => {
                    Ok("the node says that its metadata differs")
                }
                _ => bail!("the manifest is answered {response}"),
            }
        });
        Ok((Hold::WrongState, Some(evidence.await?.to_owned())))
    }
}

/// Whether `node` and a surviving node store the blob. With four replicas, any of them may be deleted at any time.
fn is_fit(testbed: &Testbed, node: usize, doomed: &[usize], digest: &Digest) -> bool {
    let has = |other: &usize| {
        !testbed.machines[*other].is_leaving && testbed.cluster.nodes[*other].file_of(digest).exists()
    };
    let holders: Vec<usize> = testbed.members.keys().copied().filter(has).collect();
    holders.len() <= 3
        && holders.contains(&node)
        && holders.iter().any(|other| *other != node && !doomed.contains(other))
}

/// Flips a bit at `offset` in every occurrence of `bytes` in the file, because old pages contain copies.
fn flip_each(file: &Path, bytes: &[u8], offset: usize) -> Result<()> {
    let all = std::fs::read(file)?;
    let places: Vec<usize> =
        (0..all.len()).filter(|at| all[*at] == bytes[0] && all[*at..].starts_with(bytes)).collect();
    ensure!(!places.is_empty(), "{} does not have the manifest", file.display());
    places.into_iter().try_for_each(|at| damage(file, Corruption::Flip((at + offset) as u64)))
}

/// Returns the marker file that records that the metadata store was fetched again.
pub(super) fn fetched(node: &Node) -> PathBuf {
    node.data_dir.join("raft/state-fetched")
}

/// Whether the file exists and differs from `right`.
pub(in crate::release) fn differs(file: &Path, right: Content) -> bool {
    std::fs::read(file).is_ok_and(|bytes| Digest::sha256(&bytes) != right.digest())
}
