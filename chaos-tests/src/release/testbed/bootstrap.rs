//! Creates the machines, bootstraps a cluster on five of them, and pushes the permanent images.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::join_all;

use super::{FOUNDERS, KEPT, MACHINES, Machine, Testbed};
use crate::binary;
use crate::client::Client;
use crate::clock;
use crate::cluster::{Cluster, Plan};
use crate::disk::{Disk, MountNamespace};
use crate::image::{Image, MANIFEST};
use crate::release::inventory::Inventory;
use crate::release::{Class, WAIT_LIMIT};
use crate::wait::until_ok;

const DISK: u64 = 256 << 20;
/// The clients' request timeout. If it were longer, all of them would soon be blocked on a paused node.
const REQUEST: Duration = Duration::from_millis(2500);
/// Shortens intervals of hours and days to fit into a round, and compacts the log every few rounds.
const CONFIG: &str = r#"
raft.log_limit = "1MiB"
repair.grace = "10s"
gc.interval = "2s"
scrub.rate = "100MiB/s"
"#;
const SHORT_GRACE: &str = "gc.grace = \"5s\"\n";

/// The kind of cluster that a round needs. All but the ordinary one need a new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::release) enum Setup {
    Ordinary,
    /// One member runs the previous version, and holds the feature level back.
    WithPrevious,
    /// `gc.grace` does not end during the round. Later rounds need garbage collection, so the cluster is not kept.
    DefaultGrace,
}

impl Setup {
    pub(in crate::release) fn of(classes: &[Class]) -> Setup {
        if classes.contains(&Class::Upgrade) {
            Setup::WithPrevious
        } else if classes.contains(&Class::MistakenRecovery) {
            Setup::DefaultGrace
        } else {
            Setup::Ordinary
        }
    }
}

impl Testbed {
    /// Bootstraps a cluster and waits until it has settled.
    pub(in crate::release) async fn found(setup: Setup) -> Result<Testbed> {
        let config = [CONFIG, if setup == Setup::DefaultGrace { "" } else { SHORT_GRACE }].concat();
        let (mut cluster, namespace) =
            (Cluster::prepare(Plan::of(FOUNDERS).config(&config)).await?, MountNamespace::new()?);
        for _ in FOUNDERS..MACHINES {
            cluster.add()?;
        }
        let old = (setup == Setup::WithPrevious).then_some(0);
        if let Some(old) = old {
            cluster.nodes[old].command[0] =
                binary::previous().context("the previous version")?.display().to_string();
        }
        let (root, mut machines, mut links) = (cluster.root().to_owned(), Vec::new(), BTreeMap::new());
        let peers: Vec<(String, String)> =
            cluster.nodes.iter().map(|node| (node.name.clone(), node.peer.clone())).collect();
        for (from, node) in cluster.nodes.iter_mut().enumerate() {
            links.extend(node.link_to_peers(&peers).await?.into_iter().map(|(to, link)| ((from, to), link)));
            node.env.push(("TROW_CLUSTER_LEVEL_DELAY".to_owned(), "3s".to_owned()));
            let (image, clock) =
                (root.join(format!("{}.img", node.name)), root.join(format!("{}.clock", node.name)));
            let disk =
                Disk::with_flags(&namespace, &image, DISK, &node.data_dir, &["-b", "4096", "-N", "4096"])?;
            node.command =
                [namespace.enter(), clock::prefix(&clock)?, std::mem::take(&mut node.command)].concat();
            node.data_dir = namespace.host_path(&node.data_dir);
            let (client, ops) = (
                node.client().with_timeout(REQUEST),
                Client::new(&node.name, &node.ops).with_timeout(REQUEST),
            );
            machines.push(Machine {
                disk,
                is_off: false,
                filler: None,
                corrupt_log: None,
                had_read_errors: false,
                may_end: false,
                pid: None,
                is_leaving: false,
                ended: None,
                clock,
                client,
                ops,
            });
        }
        let authorization = format!("Bearer {}", std::fs::read_to_string(&cluster.admin.token_file)?.trim());
        let mut testbed = Testbed {
            cluster,
            namespace,
            machines,
            links,
            members: BTreeMap::new(),
            old,
            layers: Image::random(&[270_000; 20]),
            canary: Image::random(&[]),
            inventory: Inventory::default(),
            authorization,
            surprises: Vec::new(),
        };
        (0..FOUNDERS).try_for_each(|node| testbed.start(node))?;
        testbed.cluster.healthy(WAIT_LIMIT).await?;
        tokio::try_join!(
            testbed.push(1, KEPT, "layers", &testbed.layers),
            testbed.push(1, KEPT, "canary", &testbed.canary)
        )?;
        testbed.cluster.settled(WAIT_LIMIT).await?;
        testbed.members = testbed
            .members_of(&until_ok("it has a status", WAIT_LIMIT, async || testbed.status(1).await).await?)?;
        ensure!(testbed.members.len() == FOUNDERS, "it is settled with the members {:?}", testbed.members);
        Ok(testbed)
    }

    /// Pushes an image through a node that has a quorum.
    pub(in crate::release) async fn push(
        &self,
        node: usize,
        repo: &str,
        tag: &str,
        image: &Image,
    ) -> Result<()> {
        let client = &self.cluster.nodes[node].client().with_timeout(WAIT_LIMIT / 4);
        until_ok("a push is accepted", WAIT_LIMIT, async || {
            let blobs = image.blobs.iter().map(|(digest, content)| client.push_blob(repo, *content, digest));
            // Ignore errors here: if a blob is missing, the manifest is rejected.
            join_all(blobs).await;
            let response = client.put_manifest(repo, tag, MANIFEST, image.manifest.clone()).await?;
            ensure!(response.status == 201, "{response}");
            Ok(())
        })
        .await
    }
}
