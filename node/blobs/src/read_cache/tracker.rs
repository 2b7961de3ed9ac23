//! Assigns each fill its source.
//!
//! In each zone, one node is the *tracker* of a blob, chosen by rendezvous hashing. A fill requests a source from
//! it and reports its result. The tracker knows only the nodes of its zone, so it assigns no source to the first
//! fill in a zone without a replica. That fill reads from another zone, and later ones read from it.
//!
//! A tracker's state is only a hint, and is kept in memory. If it is lost, outdated or unreachable, fills read from
//! the nodes that store the blob.

mod swarm;

use std::sync::{Arc, Mutex, PoisonError};

use quick_cache::unsync::Cache;
use trow_raft_types::{Digest, Member, NodeId};

use super::{FillKey, ReadCache};
use crate::candidates::{self, is_healthy};
use crate::peers::PeerBlobs;
use crate::peers::wire::{Announcement, FillEvent};
use swarm::Swarm;

/// The number of blobs that a tracker remembers.
const SWARMS_MAX: usize = 4096;

/// The swarms that this node tracks. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Tracker {
    peers: PeerBlobs,
    swarms: Arc<Mutex<Cache<(Digest, String), Swarm>>>,
}

impl Tracker {
    pub(super) fn new(peers: PeerBlobs) -> Tracker {
        Tracker { peers, swarms: Arc::new(Mutex::new(Cache::new(SWARMS_MAX))) }
    }

    /// Records an announcement of `node` on the tracker `me`. Returns the source, if one is requested and known.
    fn announce(
        &self,
        me: NodeId,
        node: NodeId,
        digest: Digest,
        announcement: Announcement,
    ) -> Option<NodeId> {
        let is_usable = |node| {
            (node == me || is_healthy(&|node| self.peers.since_contact(node), node))
                && !self.peers.disks().is_slow(node)
        };
        let key = (digest, announcement.scope);
        let mut swarms = self.swarms.lock().unwrap_or_else(PoisonError::into_inner);
        let mut swarm = swarms.remove(&key).map(|(_, swarm)| swarm).unwrap_or_default();
        let mut source = None;
        match announcement.event {
            FillEvent::NeedsSource { seeds, failed } => {
                source = swarm.assign(node, &seeds, &failed, &is_usable)
            }
            FillEvent::Completed => swarm.complete(node),
            FillEvent::Failed => swarm.remove(node),
        }
        swarms.insert(key, swarm);
        source
    }
}

impl ReadCache {
    /// Handles an announcement that `node` sent to this node as the blob's tracker.
    pub(crate) fn announce(
        &self,
        node: NodeId,
        digest: Digest,
        announcement: Announcement,
    ) -> Option<NodeId> {
        self.inner.tracker.announce(self.inner.me, node, digest, announcement)
    }

    /// Returns the members in this node's zone, including this node.
    fn zone_members(&self) -> Vec<NodeId> {
        let members = self.inner.state.view().and_then(|view| view.members()).unwrap_or_default();
        let zone = members.iter().find(|member| member.id == self.inner.me).map(|member| &member.zone);
        let in_zone = |member: &&Member| Some(&member.zone) == zone;
        members.iter().filter(in_zone).map(|member| member.id).collect()
    }
}

/// The tracker's client for one fill.
pub(super) struct Announcer {
    cache: ReadCache,
    key: FillKey,
    /// The members in this node's zone.
    zone: Vec<NodeId>,
    /// The seeds in this node's zone.
    seeds: Vec<NodeId>,
    /// The tracker that knows this fill.
    tracker: Option<NodeId>,
}

impl Announcer {
    pub(super) fn new(cache: ReadCache, key: FillKey, seeds: &[NodeId]) -> Announcer {
        let zone = cache.zone_members();
        let seeds = seeds.iter().copied().filter(|seed| zone.contains(seed)).collect();
        Announcer { cache, key, zone, seeds, tracker: None }
    }

    /// Requests a source that is not among the `failed` ones.
    pub(super) async fn request_source(&mut self, failed: &[NodeId]) -> Option<NodeId> {
        let inner = &self.cache.inner;
        let is_up =
            |node: &NodeId| *node == inner.me || is_healthy(&|node| inner.peers.since_contact(node), *node);
        let rank = |node: &NodeId| candidates::rendezvous_rank(&self.key.digest, *node, 0);
        let tracker = self.zone.iter().copied().filter(is_up).min_by_key(rank)?;
        self.tracker = Some(tracker);
        let event = FillEvent::NeedsSource { seeds: self.seeds.clone(), failed: failed.to_vec() };
        self.send(tracker, event).await.filter(|source| *source != self.cache.inner.me)
    }

    /// Reports the end of the fill.
    pub(super) async fn finish(self, is_complete: bool) {
        if let Some(tracker) = self.tracker {
            self.send(tracker, if is_complete { FillEvent::Completed } else { FillEvent::Failed }).await;
        }
    }

    async fn send(&self, tracker: NodeId, event: FillEvent) -> Option<NodeId> {
        let (inner, digest) = (&self.cache.inner, self.key.digest);
        let announcement = Announcement { scope: self.key.scope.clone(), event };
        if tracker == inner.me {
            return self.cache.announce(inner.me, digest, announcement);
        }
        let response = inner.peers.announce(tracker, &digest, &announcement).await;
        response
            .inspect_err(|error| tracing::debug!(%tracker, %digest, %error, "tracker request failed"))
            .ok()?
    }
}
