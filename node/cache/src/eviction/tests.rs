//! Eviction of real files, with a simulated cluster and disk.

mod random;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use trow_api_spec::UpstreamName;
use trow_blobs::removal::Removal;
use trow_blobs::removal::worklist::Worklist;
use trow_blobs::store::{Store, StoreError};
use trow_blobs::testing::sim::Sim;
use trow_raft_types::command::NewManifest;
use trow_raft_types::{ClusterId, Command, Digest, Outcome, Planted, Reference, RepoName};

use super::{EvictError, Evicted, Evictor, Watermarks, recovery};
use crate::in_use::tests::set_in_use;

/// Size of the simulated disk, in bytes.
const TOTAL: u64 = 1_000_000;
/// Size of each blob.
const FILE: u64 = 50_000;
const MARKS: Watermarks = Watermarks { high: 40, low: 20 };

/// A node on its own. On its disk are its blobs, and `others` bytes of other files.
struct Node {
    sim: Arc<Sim>,
    others: Arc<AtomicU64>,
    evictor: Evictor,
    removal: Removal,
}

impl Node {
    fn new() -> Node {
        Node::of(Sim::new(1, 1, &[1], Planted::NONE))
    }

    fn of(sim: Arc<Sim>) -> Node {
        let others = Arc::new(AtomicU64::new(0));
        let (store, taken) = (sim.store(1), others.clone());
        let files = store.clone();
        let disk = move || {
            (
                TOTAL,
                TOTAL.saturating_sub(
                    files.disk().blobs + files.copies().stats().bytes + taken.load(Ordering::Relaxed),
                ),
            )
        };
        let removal =
            Removal::new(store.clone(), sim.cluster_state(1), sim.peer_ops(), Duration::ZERO, Planted::NONE);
        let evictor = Evictor::with_disk(store, sim.cluster_state(1), MARKS, Arc::new(disk));
        Node { sim, others, evictor, removal }
    }

    /// Restarts the node.
    fn again(self) -> Node {
        let Node { sim, evictor, removal, .. } = self;
        drop((evictor, removal));
        sim.restart(1);
        Node::of(sim)
    }

    fn store(&self) -> Store {
        self.sim.store(1)
    }

    async fn keep(&self, number: u64) -> Digest {
        let bytes = content(number);
        let digest = Digest::sha256(&bytes);
        let mut staged = self.store().stage(None).unwrap();
        staged.write(bytes).await.unwrap();
        staged.cache(&digest).await.unwrap();
        tick().await;
        digest
    }

    /// Requests a blob `requests` times, and adds it to the read cache if it is admitted.
    async fn copy(&self, number: u64, requests: u64) -> Digest {
        let (bytes, store) = (content(number), self.store());
        let digest = Digest::sha256(&bytes);
        store.copies().set_capacity(TOTAL);
        store.copies().record_request(&digest, FILE, 0..requests * FILE);
        if let Ok(mut staged) = store.stage_copy(&digest, FILE).await {
            staged.write(bytes).await.unwrap();
            staged.flush().await.unwrap();
            staged.set_origin(Some(repo()));
            staged.keep_copy();
        }
        digest
    }

    /// Caches a manifest with these blobs and children, with the tag `name`.
    fn record(&self, name: &str, blobs: &[Digest], children: &[Digest]) -> Digest {
        let bytes = Bytes::copy_from_slice(name.as_bytes());
        let digest = Digest::sha256(&bytes);
        let set = |digests: &[Digest]| digests.iter().copied().collect::<BTreeSet<_>>().into_iter().collect();
        let manifest = NewManifest {
            digest,
            media_type: "application/vnd.oci.image.manifest.v1+json".into(),
            artifact_type: None,
            bytes,
            blobs: set(blobs),
            children: set(children),
            subject: None,
            descriptor: None,
            foreign_layers: None,
            source_order: None,
            marks: Default::default(),
        };
        let repo = repo();
        let row = self.sim.view(1).tag(&repo, &name.parse().unwrap()).unwrap();
        let tag = Some((name.parse().unwrap(), row.map_or(0, |row| row.revision)));
        assert_eq!(self.sim.commit(Command::PutCached { repo, manifest, tag }), Some(Outcome::Done));
        digest
    }

    fn pin(&self, reference: Reference) {
        let pin = Command::SetPins { add: vec![(repo(), reference)], remove: Vec::new() };
        assert_eq!(self.sim.commit(pin), Some(Outcome::Done));
    }

    fn here(&self, digests: &[Digest]) -> Vec<bool> {
        digests.iter().map(|digest| self.store().size_of(digest).is_some()).collect()
    }
}

fn content(number: u64) -> Bytes {
    let mut bytes = vec![number as u8; FILE as usize];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    bytes.into()
}

fn repo() -> RepoName {
    "f/docker.io/library/app".parse().unwrap()
}

/// Waits for the next millisecond, so that accesses have different times.
async fn tick() {
    tokio::time::sleep(Duration::from_millis(2)).await;
}

#[tokio::test]
async fn the_least_recently_used_go_until_the_low_mark() {
    let node = Node::new();
    let mut files = Vec::new();
    for number in 0..8 {
        files.push(node.keep(number).await);
    }
    assert!(node.evictor.reserve(0).await.is_some(), "at the high mark");
    assert_eq!(node.here(&files), [true; 8], "nothing goes at the high mark");
    files.push(node.keep(8).await);
    for used in [0, 3] {
        node.store().cached().touch(&files[used]);
        tick().await;
    }
    assert!(node.evictor.reserve(0).await.is_some());
    let left = [true, false, false, true, false, false, false, true, true];
    assert_eq!(node.here(&files), left, "the two that were used, and the two newest");
    assert_eq!(node.store().cached().totals().bytes, 4 * FILE);
    assert_eq!(node.store().disk().blobs, 4 * FILE);
    let mut registry = prometheus_client::registry::Registry::default();
    node.evictor.metrics().register(&mut registry);
    let mut page = String::new();
    prometheus_client::encoding::text::encode(&mut page, &registry).unwrap();
    assert!(page.contains("trow_cache_evicted_blobs_total 5\n"), "{page}");
    assert!(page.contains(&format!("trow_cache_evicted_bytes_total {}\n", 5 * FILE)), "{page}");
}

#[tokio::test]
async fn pinned_images_stay_with_their_children_as_long_as_they_are_pinned() {
    let node = Node::new();
    let mut files = Vec::new();
    for number in 0..6 {
        files.push(node.keep(number).await);
    }
    let child = node.record("child", &files[..2], &[]);
    let uncached = Digest::sha256(b"of another architecture");
    node.record("index", &[], &[child, uncached]);
    let by_digest = node.record("by-digest", &files[2..3], &[]);
    node.record("free", &files[3..5], &[]);
    node.pin(Reference::Tag("index".parse().unwrap()));
    node.pin(Reference::Digest(by_digest));
    node.pin(Reference::Tag("not-cached".parse().unwrap()));
    let gone = node.evictor.inner.unlinker.evict(u64::MAX, 0).await.unwrap();
    assert_eq!(gone, Evicted { blobs: 3, bytes: 3 * FILE, acknowledged: 0 });
    assert_eq!(node.here(&files), [true, true, true, false, false, false]);
    // When the tag moves, another image is pinned.
    files.push(node.keep(6).await);
    let newer = node.record("newer", &files[6..], &[]);
    node.record("index", &[], &[newer]);
    let remove = vec![(repo(), Reference::Digest(by_digest))];
    node.sim.commit(Command::SetPins { add: Vec::new(), remove });
    node.evictor.inner.unlinker.evict(u64::MAX, 0).await.unwrap();
    // Only the image that has the tag now.
    let pinned: Vec<bool> = node.here(&files);
    assert_eq!(pinned[2..], [false, false, false, false, true]);
}

#[tokio::test]
async fn what_is_durable_or_acknowledged_stays() {
    let node = Node::new();
    let (durable, held, free) = (node.keep(1).await, node.keep(2).await, node.keep(3).await);
    node.sim.push(&content(1), &[1]).await;
    let evidence = node.store().confirm(&held).await.unwrap().unwrap();
    let gone = node.evictor.inner.unlinker.evict(u64::MAX, 0).await.unwrap();
    assert_eq!((gone.blobs, gone.acknowledged > 0), (1, true));
    assert_eq!(node.here(&[durable, held, free]), [true, true, false]);
    // The store was fenced, so the evidence is void; but the blob is here if somebody asks for new evidence.
    assert_ne!(evidence.generation, node.store().generation());
    node.evictor.inner.unlinker.fence.advance().await.unwrap();
    node.evictor.inner.unlinker.evict(u64::MAX, 0).await.unwrap();
    assert_eq!(node.here(&[durable, held]), [true, false], "two fences later nobody counts on it");
}

#[tokio::test]
async fn nothing_goes_before_this_process_has_fenced_the_store() {
    let node = Node::new();
    let cached = node.keep(1).await;
    // Evidence of the process before is valid until its generation ends.
    let before = node.store().confirm(&cached).await.unwrap().unwrap();
    let node = node.again();
    assert!(node.store().cached().contains(&cached) && !node.store().ledger().is_fenced());
    node.sim.set_following(1, false);
    assert!(matches!(node.evictor.inner.unlinker.evict(u64::MAX, 0).await, Err(EvictError::Fence(_))));
    assert_eq!(node.here(&[cached]), [true]);
    node.sim.set_following(1, true);
    assert_eq!(node.evictor.inner.unlinker.evict(u64::MAX, 0).await.unwrap().blobs, 1);
    assert!(node.store().ledger().is_fenced());
    let refused = node.sim.commit_blob(&content(1), &[(1, before.generation)]);
    assert!(matches!(refused, Some(Outcome::Rejected(_))), "{refused:?}");
}

#[tokio::test]
async fn a_disk_full_of_other_things_is_left_alone_and_nothing_is_kept_on_it() {
    let node = Node::new();
    let durable = node.sim.persist(1, &content(1)).await;
    assert_eq!(node.sim.commit_blob(&content(1), &[(1, durable.generation)]), Some(Outcome::Done));
    node.others.store(TOTAL / 2, Ordering::Relaxed);
    let refused = node.store().stage_cached(None, Some(FILE)).await.err();
    assert!(matches!(refused, Some(StoreError::NoSpace)), "{refused:?}");
    assert!(node.evictor.reserve(0).await.is_none());
    // There is still room for pushes.
    node.sim.persist(1, &content(2)).await;

    // All cached blobs are evicted once. Then it does not try again for a while.
    let cached = node.keep(3).await;
    assert!(node.evictor.reserve(0).await.is_none());
    assert_eq!(node.here(&[cached]), [true], "it would make no room for another");
    node.evictor.free_space(0).await.unwrap();
    assert_eq!(node.here(&[cached]), [false]);
    assert!(node.evictor.is_backing_off());
    let looks = Arc::new(AtomicU64::new(0));
    let (store, counted) = (node.store(), looks.clone());
    let full = move || {
        counted.fetch_add(1, Ordering::Relaxed);
        (TOTAL, 0)
    };
    let evictor = Evictor::with_disk(store, node.sim.cluster_state(1), MARKS, Arc::new(full));
    node.keep(4).await;
    let running = tokio::spawn(evictor.run());
    tokio::time::sleep(Duration::from_millis(2500)).await;
    running.abort();
    let looks = looks.load(Ordering::Relaxed);
    assert!((1..50).contains(&looks), "looked {looks} times at a disk that stays full");
}

#[tokio::test]
async fn a_file_is_begun_only_where_it_fits() {
    let node = Node::new();
    let mut files = Vec::new();
    for number in 0..4 {
        files.push(node.keep(number).await);
    }
    let stage = |size: u64| {
        let store = node.store();
        async move { store.stage_cached(None, Some(size)).await }
    };
    // Nothing is evicted for a blob that does not fit anyway.
    assert!(matches!(stage(TOTAL).await, Err(StoreError::NoSpace)));
    assert_eq!(node.here(&files), [true; 4]);
    // Room is reserved for arriving blobs until they are written or dropped.
    let first = stage(150_000).await.unwrap();
    let second = stage(50_000).await.unwrap();
    assert_eq!(node.here(&files), [true; 4]);
    drop(first);
    let mut third = stage(150_000).await.unwrap();
    assert_eq!(node.here(&files), [true; 4]);
    let fourth = stage(100_000).await.unwrap();
    assert_eq!(node.here(&files), [false, false, true, true], "room was made for the fourth");
    assert!(matches!(stage(350_000).await, Err(StoreError::NoSpace)), "others are on their way");
    let bytes = content(9);
    third.write(bytes.clone()).await.unwrap();
    third.cache(&Digest::sha256(&bytes)).await.unwrap();
    drop((second, fourth));
    assert_eq!(node.evictor.inner.space.reserved(), 0, "all room was given back");
}

#[tokio::test]
async fn what_the_index_forgot_is_known_again_and_garbage_goes() {
    let node = Node::new();
    let (listed, unlisted) = (node.keep(1).await, node.keep(2).await);
    let garbage = content(3);
    node.sim.persist(1, &garbage).await;
    let (durable, garbage) = (node.keep(4).await, Digest::sha256(&garbage));
    node.record("app", &[listed, durable], &[]);
    node.sim.push(&content(4), &[1]).await;
    let files = [listed, unlisted, garbage, durable];
    let data = node.sim.path(1, &listed);
    let data = data.ancestors().nth(4).unwrap();
    std::fs::remove_dir_all(data.join("index.sled")).unwrap();
    let node = node.again();
    assert!(!node.store().cached().is_complete() && !node.store().cached().contains(&listed));
    let remove = async || {
        for _ in 0..3 {
            node.removal.pass(&mut Worklist::default(), true).await.unwrap();
        }
    };
    remove().await;
    assert_eq!(node.here(&files), [true; 4], "nobody can say yet what of it is cached");
    recovery::complete_list(&node.store(), &node.sim.cluster_state(1)).await;
    assert!(node.store().cached().is_complete());
    let cached: Vec<bool> = files.iter().map(|digest| node.store().cached().contains(digest)).collect();
    assert_eq!(cached, [true, false, false, false]);
    remove().await;
    assert_eq!(node.here(&files), [true, false, false, true]);
    // After a restart the index is complete.
    let node = node.again();
    assert!(node.store().cached().is_complete() && node.store().cached().contains(&listed));
}

#[tokio::test]
async fn what_no_manifest_lists_goes_after_a_while() {
    let node = Node::new();
    let (kept, purged, never, held) =
        (node.keep(1).await, node.keep(2).await, node.keep(3).await, node.keep(4).await);
    let files = [kept, purged, never, held];
    node.record("kept", &[kept], &[]);
    let manifest = node.record("purged", &[purged, kept], &[]);
    assert_eq!(node.evictor.evict_orphans(Duration::from_secs(60)).await.unwrap(), Evicted::default());
    assert_eq!(node.here(&files), [true; 4], "they were asked for lately");
    node.store().confirm(&held).await.unwrap();
    node.sim.commit(Command::DropCached { repo: repo(), digests: vec![manifest] });
    assert_eq!(node.evictor.evict_orphans(Duration::ZERO).await.unwrap().blobs, 2);
    assert_eq!(node.here(&files), [true, false, false, true]);
}

#[tokio::test]
async fn a_cached_blob_that_becomes_durable_is_cached_no_more() {
    let node = Node::new();
    let (pushed, other) = (node.keep(1).await, node.keep(2).await);
    let position = node.sim.cluster_state(1).changes.position();
    node.sim.push(&content(1), &[1]).await;
    recovery::follow_changes(&node.store(), &node.sim.cluster_state(1), position).await;
    assert!(!node.store().cached().contains(&pushed) && node.store().cached().contains(&other));
    assert_eq!(node.store().cached().totals().bytes, FILE);
    // Also while the node is down.
    node.sim.push(&content(2), &[1]).await;
    let node = node.again();
    recovery::complete_list(&node.store(), &node.sim.cluster_state(1)).await;
    assert!(!node.store().cached().contains(&other));
    assert_eq!(node.here(&[pushed, other]), [true, true]);
}

#[tokio::test]
async fn a_cache_mark_from_another_cluster_counts_only_if_a_cached_manifest_names_the_blob() {
    let node = Node::new();
    let files = [node.keep(1).await, node.keep(2).await];
    node.record("app", &files[..1], &[]);
    node.store().unknown().join(ClusterId(2), &[]);
    let node = node.again();
    assert_eq!(node.evictor.inner.unlinker.evict(u64::MAX, 0).await.unwrap().blobs, 0);
    recovery::complete_list(&node.store(), &node.sim.cluster_state(1)).await;
    node.evictor.inner.unlinker.evict(u64::MAX, 0).await.unwrap();
    assert_eq!(node.here(&files), [false, true]);
    assert_eq!(node.store().count_unknown().0.bytes, FILE);
}

#[tokio::test]
async fn copies_are_evicted_first_and_only_a_popular_copy_evicts_anything() {
    let node = Node::new();
    let (cached, copy) = (node.keep(1).await, node.copy(2, 2).await);
    node.others.store(MARKS.bytes(TOTAL).0 - 2 * FILE, Ordering::Relaxed);
    node.copy(3, 1).await;
    assert_eq!(node.store().copies().all(), [copy]);
    let popular = node.copy(4, 2).await;
    assert_eq!(node.store().copies().all(), [popular]);
    assert!(node.evictor.reserve(FILE).await.is_some());
    assert_eq!((node.store().copies().all(), node.store().cached().all()), (vec![], vec![cached]));
}

#[tokio::test]
async fn an_idle_copy_of_an_upstream_blob_is_deleted_unless_a_manifest_references_it() {
    let node = Node::new();
    let referenced = node.copy(1, 1).await;
    node.copy(2, 1).await;
    node.record("v1", &[referenced], &[]);
    node.evictor.evict_orphans(super::orphans::MIN_AGE).await.unwrap();
    assert_eq!(node.store().copies().all().len(), 2);
    node.evictor.evict_orphans(Duration::ZERO).await.unwrap();
    assert_eq!(node.store().copies().all(), [referenced]);
}

#[tokio::test]
async fn blobs_in_use_are_evicted_last_only_as_far_as_needed_and_with_a_warning() {
    let (node, mut blobs) = (Node::new(), Vec::new());
    for number in 0..9 {
        blobs.push(node.keep(number).await);
    }
    node.record("v1", &blobs[..6], &[]);
    let image = format!("{}:v1", UpstreamName::from_stored(&repo()).unwrap());
    set_in_use(&node.sim.cluster_state(1), &[(&image, &[])]).await;
    // The low watermark allows four blobs, and the high one eight.
    node.evictor.free_space(0).await.unwrap();
    assert_eq!(node.here(&blobs), [&[true; 6][..], &[false; 3]].concat());
    assert!(node.evictor.reserve(4 * FILE).await.is_none(), "another cached blob displaces none");
    assert!(node.evictor.evicted_in_use().warning().is_none());

    node.others.store(3 * FILE, Ordering::Relaxed);
    node.evictor.free_space(0).await.unwrap();
    assert_eq!(node.here(&blobs[..6]), [false, true, true, true, true, true]);
    assert!(node.evictor.evicted_in_use().warning().is_some_and(|warning| warning.text.contains("1 blob ")));
    node.keep(0).await;
    assert!(node.evictor.evicted_in_use().warning().is_none());
}

#[tokio::test]
async fn a_background_download_evicts_nothing() {
    let (node, mut blobs) = (Node::new(), Vec::new());
    for number in 0..7 {
        blobs.push(node.keep(number).await);
    }
    let (store, digest) = (node.store(), Digest::sha256(b"next"));
    assert!(matches!(store.stage_without_eviction(&digest, 2 * FILE).await, Err(StoreError::NoSpace)));
    assert!(store.stage_without_eviction(&digest, FILE).await.is_ok());
    assert_eq!(node.here(&blobs), [true; 7]);
}
