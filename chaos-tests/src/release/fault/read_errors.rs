//! Transient read errors: the blob files of a node are intact, but reading them fails with EIO.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use rand::seq::SliceRandom;
use trow_raft_types::Digest;

use super::{EFFECT, Hold, PlannedFault, Struck};
use crate::release::WAIT_LIMIT;
use crate::release::testbed::KEPT;
use crate::strace::Strace;
use crate::wait::until_ok;

impl PlannedFault<'_> {
    /// Only layers that no client reads are affected, so a failed read of one that was not pulled here is the scrub's.
    pub(super) async fn fail_reads(&mut self) -> Result<Struck> {
        let trace = self.trace("unreadable");
        self.testbed.machines[self.node].had_read_errors = true;
        let (testbed, node) = (&*self.testbed, &self.testbed.cluster.nodes[self.node]);
        let machine = &testbed.machines[self.node];
        let mut layers = until_ok("the node has three layers", WAIT_LIMIT, async || {
            let mut layers: Vec<Digest> =
                testbed.layers.blobs[1..].iter().map(|(digest, _)| *digest).collect();
            layers.retain(|digest| node.file_of(digest).exists());
            ensure!(layers.len() >= 3, "it has {}", layers.len());
            Ok(layers)
        })
        .await?;
        layers.shuffle(self.rng);
        // A node serves popular layers from memory until their file's ctime changes, and then reads nothing.
        for file in layers.iter().map(|digest| node.file_of(digest)) {
            // Rebalancing may just have deleted the file. Any other failure shows as a fault without effect.
            let _ =
                fs::metadata(&file).and_then(|metadata| fs::set_permissions(&file, metadata.permissions()));
        }
        // strace compares paths as the node sees them, in its own mount namespace.
        let inside =
            |digest| Ok(machine.disk.mounted.join(node.file_of(digest).strip_prefix(&node.data_dir)?));
        let paths: Vec<PathBuf> = layers.iter().map(inside).collect::<Result<_>>()?;
        let pid = node.pid().context("the node does not run")?;
        let strace = Strace::fail_blob_reads(pid, &trace, &paths)?;

        let (pulled, others) = layers.split_at(layers.len() / 2);
        let has_failed = |layers: &[Digest]| layers.iter().any(|digest| strace.mentions(&digest.hex()));
        let (mut wrong, mut next) = (Vec::new(), pulled.iter().cycle());
        let pulls = until_ok("a read fails during a pull", EFFECT, async || {
            let digest = next.next().context("a layer")?;
            let pull = machine.client.pull_blob(KEPT, digest).await;
            if pull.as_ref().is_ok_and(|pull| pull.status < 500 && pull.digest != *digest) {
                wrong.push(format!("{} returned {pull:?} for {digest} during read errors", node.name));
            }
            ensure!(has_failed(pulled), "the pull returned {pull:?}");
            Ok(())
        })
        .await;
        // The pass continues on the node when the command is dropped.
        let scrubs = async {
            loop {
                let _ = testbed.try_command(self.node, &["scrub"]).await;
            }
        };
        // The command joins a pass that is running. On a full disk, that pass first waits a minute for repairs.
        let scrubbed = tokio::select! {
            never = scrubs => never,
            scrubbed = until_ok("a read fails during a scrub", WAIT_LIMIT, async || {
                ensure!(has_failed(others), "it has read none of {} files", others.len());
                Ok(())
            }) => scrubbed,
        };
        self.testbed.surprises.extend(wrong);
        pulls.and(scrubbed)?;
        let evidence = format!("{} reads failed with EIO, during a pull and a scrub", strace.injected());
        Ok((Hold::Traced(pid, strace), Some(evidence)))
    }
}
