//! Images that exist for many rounds before they are deleted, and the clients that push and delete them.
//!
//! A new image may reuse a layer of a recently deleted one, and skips its upload if HEAD finds it. Pushes therefore
//! race with the garbage collection of that layer.
//!
//! **Invariant:** an image is `Present` or `Gone` only after an acknowledgement, and is never pushed again.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::RngExt;
use rand::seq::IteratorRandom;
use reqwest::Method;

use crate::client::{Client, Response, Unknown};
use crate::history::Kind;
use crate::image::{Image, MANIFEST};

pub(super) const REPO: &str = "shelf";
/// The approximate maximum number of present images.
const PRESENT: usize = 12;
/// The number of deleted images to remember.
const GONE: usize = 40;

/// The state of an image, as known to the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Present,
    /// Its deletion was requested, but not acknowledged.
    Doubtful,
    Gone,
    /// It is deleted, and its config blob was collected from every disk.
    Reclaimed,
}

/// An image with a unique tag.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub image: Image,
    pub tag: String,
    pub state: State,
}

impl Item {
    pub(super) fn is_gone(&self) -> bool {
        matches!(self.state, State::Gone | State::Reclaimed)
    }
}

#[derive(Debug, Default)]
pub(super) struct Contents {
    /// The images, oldest first.
    pub items: Vec<Item>,
    /// Operations that were not counted yet.
    pub done: Vec<(&'static str, Kind)>,
    /// Deleted tags that were found.
    pub resurrected: Vec<String>,
}

/// The long-lived images. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Inventory(Arc<Mutex<Contents>>);

impl Inventory {
    pub(super) fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Pushes and deletes images through `nodes`, which have administrator credentials, until it is dropped.
    pub(super) async fn churn(self, nodes: Vec<Client>, first: usize) {
        for node in nodes.iter().cycle().skip(first) {
            let present = self.lock().items.iter().filter(|item| !item.is_gone()).count();
            if present > 2 && rand::rng().random_range(0..PRESENT) < present {
                self.delete(node).await;
            } else {
                self.push(node).await;
            }
            self.look_for_deleted(node).await;
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    }

    fn pick(&self, is_fit: impl Fn(&Item) -> bool) -> Option<Item> {
        self.lock().items.iter().filter(|item| is_fit(item)).choose(&mut rand::rng()).cloned()
    }

    fn note(&self, operation: &'static str, response: &Result<Response, Unknown>) -> bool {
        let kind = match response.as_ref().map(|response| response.status) {
            Ok(200..300) => Kind::Ok,
            Ok(..500) => Kind::Fail,
            _ => Kind::Info,
        };
        self.lock().done.push((operation, kind));
        kind == Kind::Ok
    }

    async fn push(&self, node: &Client) {
        let mut blobs = Image::random(&[30_000]).blobs;
        blobs.extend(self.pick(|item| item.state == State::Gone).map(|item| item.image.blobs[1]));
        let image = Image::of(blobs);
        let tag = image.digest.hex()[..16].to_owned();
        let push = async {
            for (digest, content) in &image.blobs {
                if !node.head_blob(REPO, digest).await?.ok() {
                    let response = node.push_blob(REPO, *content, digest).await?;
                    if !response.ok() {
                        return Ok(response);
                    }
                }
            }
            node.put_manifest(REPO, &tag, MANIFEST, image.manifest.clone()).await
        };
        if self.note("push-shared", &push.await) {
            self.lock().items.push(Item { image, tag, state: State::Present });
        }
    }

    async fn delete(&self, node: &Client) {
        let doubtful = self.pick(|item| item.state == State::Doubtful);
        let Some(item) = doubtful.or_else(|| self.pick(|item| item.state == State::Present)) else { return };
        self.set(&item, State::Doubtful);
        let path = format!("/v2/{REPO}/manifests/{}", item.image.digest);
        let response = node.send("DELETE manifest", node.request(Method::DELETE, &path)).await;
        // A 404 is confirmed by a quorum, so the previous attempt took effect.
        let was_gone =
            item.state == State::Doubtful && response.as_ref().is_ok_and(|response| response.status == 404);
        if self.note("delete", &response) || was_gone {
            self.set(&item, State::Gone);
        }
    }

    pub(super) fn set(&self, item: &Item, state: State) {
        let items = &mut self.lock().items;
        items.iter_mut().filter(|other| other.tag == item.tag).for_each(|item| item.state = state);
        if items.iter().filter(|item| item.is_gone()).count() > GONE {
            let oldest = items.iter().position(|item| item.state == State::Reclaimed);
            oldest.map(|oldest| items.remove(oldest));
        }
    }

    /// Checks that a deleted image stays deleted. Uses its tag, because a partitioned node may serve a deleted digest.
    async fn look_for_deleted(&self, node: &Client) {
        let Some(item) = self.pick(Item::is_gone) else { return };
        let response = node.manifest(REPO, &item.tag).await;
        self.note("get-deleted", &response);
        if response.is_ok_and(|response| response.ok() && !response.stale()) {
            self.lock().resurrected.push(format!("{REPO}:{} through {}", item.tag, node.node));
        }
    }
}
