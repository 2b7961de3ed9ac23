//! The checks after a round, of its history and of the settled cluster.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};

use super::backup::Contents;
use super::fault::differs;
use super::inventory::State;
use super::testbed::Testbed;
use super::{WAIT_LIMIT, last_copy};
use crate::audit;
use crate::check::{Expect, check};
use crate::client::Unknown;
use crate::history::{Kind, Op};
use crate::load::{Acked, Shared};
use crate::wait::until_ok;

/// A violated rule and a description.
pub(super) type Finding = (&'static str, String);

/// Returns the history checker's findings, which include insufficient coverage and a malformed history.
pub(super) fn of_history(load: &Shared, faults: usize) -> Vec<Finding> {
    let mut used = BTreeSet::new();
    for acked in load.acked() {
        if let Acked::Manifest(_, image) = acked {
            used.extend(image.blobs.iter().map(|(digest, _)| Some(digest.to_string())));
        }
    }
    // A blob without a manifest may be garbage collected. Reads of it must still return the correct bytes.
    let mut events = load.history.events();
    events.retain(|event| event.f != Op::PushBlob || used.contains(&event.digest));
    let found = check(&events, Expect { no_failed_reads: false, faults, acknowledged: 1 });
    found.into_iter().take(10).map(|violation| (violation.rule, violation.what)).collect()
}

/// Checks the settled cluster.
pub(super) async fn of_cluster(testbed: &Testbed, load: &Shared) -> Vec<Finding> {
    let (nodes, contents, events) = (testbed.clients(), Contents::now(testbed, load), load.history.events());
    // Scrub first, because a corrupt row may be served until the scrub has found it.
    let scrubbed = scrub(testbed).await;
    testbed.inventory.lock().done.extend(scrubbed.is_ok().then_some(("scrub", Kind::Ok)));
    let checks = [
        ("damage is healed", scrubbed),
        ("nothing acknowledged is lost", read(async || contents.are_found(&nodes).await).await),
        ("nothing deleted comes back", read(async || contents.deleted_are_gone(&nodes).await).await),
        ("all nodes have the last tags", read(async || audit::tags(&nodes, &events).await).await),
        (
            "all nodes have one state",
            read(async || audit::same_state(&testbed.cluster.admin, &nodes).await).await,
        ),
        (
            "each blob has three sound copies",
            until_ok("it is so", WAIT_LIMIT, async || copies(testbed)).await,
        ),
    ];
    checks.into_iter().filter_map(|(rule, result)| Some((rule, format!("{:#}", result.err()?)))).collect()
}

/// Retries a check while it ends in a timeout or a 503, which are inconclusive. Any other result is final.
pub(super) async fn read(check: impl AsyncFn() -> Result<()>) -> Result<()> {
    let says_nothing = |error: &anyhow::Error| error.is::<Unknown>() || error.to_string().ends_with(": 503");
    until_ok("there is a verdict", WAIT_LIMIT, async || match check().await {
        Err(error) if says_nothing(&error) => Err(error),
        verdict => Ok(verdict),
    })
    .await?
}

/// Scrubs until no corrupt file is left. The files are checked directly, because the command may join a pass that
/// started before the corruption.
async fn scrub(testbed: &Testbed) -> Result<()> {
    let asked = &testbed.cluster.nodes[*testbed.members.keys().next().context("a member")?].client;
    until_ok("a scrub finds all whole", WAIT_LIMIT, async || {
        let scrub = testbed.cluster.admin.run(asked, &["scrub", "--output", "json"]);
        let (code, out, err) = tokio::time::timeout(WAIT_LIMIT, scrub).await??;
        ensure!(code == 0, "it ends with {code}: {err}{out}");
        ensure!(!out.contains("not_compared"), "a state was not compared: {out}");
        for node in testbed.members.keys().map(|node| &testbed.cluster.nodes[*node]) {
            let rotten =
                testbed.layers.blobs.iter().find(|(digest, right)| differs(&node.file_of(digest), *right));
            ensure!(rotten.is_none(), "{} has a damaged file of {rotten:?}", node.name);
        }
        Ok(())
    })
    .await
}

fn copies(testbed: &Testbed) -> Result<()> {
    let items = testbed.inventory.lock().items.clone();
    let present = items.iter().filter(|item| item.state == State::Present).map(|item| &item.image);
    for (digest, _) in present.chain([&testbed.layers]).flat_map(|image| &image.blobs) {
        let copies = testbed
            .members
            .keys()
            .filter(|node| testbed.cluster.nodes[**node].file_of(digest).exists())
            .count();
        ensure!(copies >= 3, "{digest} is on {copies} disks");
    }
    Ok(())
}

/// Reports intact files in any node's quarantine: a read error is not corruption.
pub(super) fn of_quarantine(testbed: &Testbed) -> Option<Finding> {
    let dirs = testbed.cluster.nodes.iter().map(|node| node.data_dir.join("quarantine"));
    let intact: Vec<_> = dirs.flat_map(|dir| last_copy::intact_files(&dir)).collect();
    let what =
        format!("{} intact files are in quarantine, such as {}", intact.len(), intact.first()?.display());
    Some(("only corrupt files are quarantined", what))
}

/// Counts the deleted images whose config blob was collected from every disk since the last call.
pub(super) fn count_reclaimed(testbed: &Testbed) {
    let items = testbed.inventory.lock().items.clone();
    for item in items.iter().filter(|item| item.state == State::Gone) {
        if !testbed.cluster.nodes.iter().any(|node| node.file_of(&item.image.blobs[0].0).exists()) {
            testbed.inventory.set(item, State::Reclaimed);
            testbed.inventory.lock().done.push(("reclaimed", Kind::Ok));
        }
    }
}
