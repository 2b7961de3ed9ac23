//! The content that a cluster must and must not have, and the check of a restored cluster against it.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use reqwest::Method;

use super::inventory::{self, Item, State};
use super::testbed::{KEPT, Testbed};
use super::{WAIT_LIMIT, verdict};
use crate::audit;
use crate::client::Client;
use crate::cluster::{Cluster, Plan};
use crate::history::{Event, Kind, Op};
use crate::image::Image;
use crate::load::{Acked, Shared};

/// The content that was acknowledged up to a point in time.
#[derive(Debug)]
pub(super) struct Contents {
    /// The images, with their repositories.
    images: Vec<(String, Image)>,
    /// The round's history up to that point.
    events: Vec<Event>,
    inventory: Vec<Item>,
}

impl Contents {
    pub(super) fn now(testbed: &Testbed, load: &Shared) -> Contents {
        let mut images =
            vec![(KEPT.to_owned(), testbed.layers.clone()), (KEPT.to_owned(), testbed.canary.clone())];
        images.extend(load.acked().into_iter().filter_map(|acked| match acked {
            Acked::Manifest(repo, image) => Some((repo, image)),
            Acked::Blob(..) => None,
        }));
        Contents { images, events: load.history.events(), inventory: testbed.inventory.lock().items.clone() }
    }

    /// The blobs of the images that are not deleted.
    pub(super) fn needed_blobs(&self) -> BTreeSet<trow_raft_types::Digest> {
        let inventory =
            self.inventory.iter().filter(|item| item.state == State::Present).map(|item| &item.image);
        let images = self.images.iter().map(|(_, image)| image).chain(inventory);
        images.flat_map(|image| &image.blobs).map(|(digest, _)| *digest).collect()
    }

    /// Reads every byte of every image through each of `nodes`.
    pub(super) async fn are_found(&self, nodes: &[Client]) -> Result<()> {
        let inventory = self.inventory.iter().filter(|item| item.state == State::Present);
        let images = self.images.iter().map(|(repo, image)| (repo.as_str(), image));
        let mut all = Vec::new();
        for (repo, image) in images.chain(inventory.clone().map(|item| (inventory::REPO, &item.image))) {
            all.extend(image.blobs.iter().map(|(digest, _)| Acked::Blob(repo.to_owned(), *digest)));
            all.push(Acked::Manifest(repo.to_owned(), image.clone()));
        }
        audit::everything(nodes, &all).await?;
        for (item, node) in inventory.zip(nodes.iter().cycle()) {
            let response = node.manifest(inventory::REPO, &item.tag).await?;
            ensure!(
                response.body == item.image.manifest,
                "{} through {}: {}",
                item.tag,
                node.node,
                response.status
            );
        }
        Ok(())
    }

    /// Checks that deleted images return 404: by digest on each of `nodes`, and by tag on one of them.
    pub(super) async fn deleted_are_gone(&self, nodes: &[Client]) -> Result<()> {
        let gone = self.inventory.iter().filter(|item| item.is_gone()).zip(nodes.iter().cycle());
        let checks = gone.map(async |(item, one)| {
            let digest = item.image.digest.to_string();
            for (node, reference) in nodes.iter().map(|node| (node, &digest)).chain([(one, &item.tag)]) {
                let status = node.manifest(inventory::REPO, reference).await?.status;
                ensure!(status == 404, "the deleted {reference} through {}: {status}", node.node);
            }
            Ok(())
        });
        stream::iter(checks).buffer_unordered(8).try_collect().await
    }

    /// Checks that no tag has regressed. A new cluster has different log IDs, so this uses `later`, the full history.
    async fn tags_are_no_older(&self, node: &Client, later: &[Event]) -> Result<()> {
        let is_move = |event: &&Event| event.f == Op::PutTag && event.kind == Kind::Ok;
        let mut moves: Vec<&Event> = self.events.iter().filter(is_move).collect();
        moves.sort_by_key(|event| (&event.tag, std::cmp::Reverse(event.log_id)));
        moves.dedup_by_key(|event| &event.tag);
        for last in moves {
            let response = node.manifest(&last.repo, last.tag.as_deref().context("a tag")?).await?;
            ensure!(response.status == 200, "{}:{:?}: {}", last.repo, last.tag, response.status);
            let digest = Some(trow_raft_types::Digest::sha256(&response.body).to_string());
            let seen: Vec<&Event> =
                later.iter().filter(|event| event.tag == last.tag && event.digest == digest).collect();
            let is_older = seen.iter().any(|event| event.log_id.is_some() && event.log_id < last.log_id);
            ensure!(
                !seen.is_empty() && !is_older,
                "{}:{:?} is {digest:?}, after {last:?}",
                last.repo,
                last.tag
            );
        }
        Ok(())
    }
}

/// Returns the cluster's backup directory.
pub(super) fn dir(testbed: &Testbed) -> String {
    testbed.cluster.root().join("backup").display().to_string()
}

/// Releases the holds of interrupted backups, each of which would block garbage collection for twenty rounds.
pub(super) async fn end_holds(testbed: &Testbed) -> Result<()> {
    let node = testbed.clients().pop().context("a member")?.authorized(&testbed.authorization);
    // A backup that failed to start may have a hold too, if its request timed out before the hold was committed.
    let listed = node.send("list the holds", node.request(Method::GET, "/-/trow/v1/backups")).await?;
    ensure!(listed.ok(), "failed to list the backup holds: {}", listed.status);
    let list: serde_json::Value = serde_json::from_slice(&listed.body)?;
    for hold in list["holds"].as_array().context("the list of holds")? {
        let path = format!("/-/trow/v1/backups/{}", hold["id"].as_str().context("the ID of a hold")?);
        let released = node.send("end a hold", node.request(Method::DELETE, &path)).await?;
        ensure!(released.ok(), "failed to release a backup hold: {}", released.status);
    }
    Ok(())
}

/// Restores the backup into a new cluster of `size` nodes, and checks that it has `contents`, except for what was
/// deleted since.
pub(super) async fn restore(
    testbed: &Testbed,
    mut contents: Contents,
    history: &[Event],
    size: usize,
) -> Result<()> {
    let now = testbed.inventory.lock().items.clone();
    let stayed = |item: &Item| now.iter().any(|other| other.tag == item.tag && other.state == State::Present);
    contents.inventory.retain(|item| item.is_gone() || stayed(item));
    let mut cluster = Cluster::start(Plan::of(size)).await?;
    let restore = ["restore", &dir(testbed)];
    let restored =
        tokio::time::timeout(WAIT_LIMIT, cluster.admin.run(&cluster.nodes[0].client, &restore)).await;
    let (code, out, err) = restored.context("trow restore does not end")??;
    ensure!(code == 0, "trow restore ends with {code}: {out}{err}");
    let nodes = &cluster.clients()[size - 1..];
    verdict::read(async || contents.are_found(nodes).await).await?;
    verdict::read(async || contents.deleted_are_gone(nodes).await).await?;
    verdict::read(async || contents.tags_are_no_older(&nodes[0], history).await).await?;
    cluster.done();
    Ok(())
}
