//! Assigns each fill its source.
//!
//! One node is the *tracker* of a blob, chosen by rendezvous hashing. A fill requests a source from it and reports
//! its result. The tracker therefore knows all transfers of the blob, at two small requests per node.
//!
//! A tracker's state is only a hint, and is kept in memory. If it is lost, outdated or unreachable, fills read from
//! the nodes that store the blob.

mod swarm;

use parking_lot::Mutex;
use quick_cache::unsync::Cache;
use trow_raft_types::{Digest, Member, NodeId};

use super::{FillKey, ReadCache};
use crate::candidates::{self, is_healthy};
use crate::peers::wire::{Announcement, FillEvent};
use swarm::{Nodes, Swarm};

/// The number of blobs that a tracker remembers.
const SWARMS_MAX: usize = 4096;

/// The swarms that this node tracks, by digest and scope.
pub(super) struct Tracker(Mutex<Cache<(Digest, String), Swarm>>);

impl Default for Tracker {
    fn default() -> Tracker {
        Tracker(Mutex::new(Cache::new(SWARMS_MAX)))
    }
}

impl ReadCache {
    /// Handles an announcement that `node` sent to this node as the blob's tracker. Returns the source, if one is
    /// requested and known.
    pub(crate) fn announce(
        &self,
        node: NodeId,
        digest: Digest,
        announcement: Announcement,
    ) -> Option<NodeId> {
        let mut members = self.healthy_members();
        members.retain(|member| member.id == node || !self.inner.peers.disks().is_slow(member.id));
        let usable: Nodes<'_> = members.iter().map(|member| (member.id, member.zone.as_str())).collect();
        let key = (digest, announcement.scope);
        let mut swarms = self.inner.tracker.0.lock();
        let mut swarm = swarms.remove(&key).map(|(_, swarm)| swarm).unwrap_or_default();
        let mut source = None;
        match announcement.event {
            FillEvent::NeedsSource { seeds, failed } => source = swarm.assign(node, &seeds, &failed, &usable),
            FillEvent::Completed => swarm.complete(node),
            FillEvent::Failed => swarm.remove(node),
        }
        swarms.insert(key, swarm);
        source
    }

    /// Returns the members that are in contact with this node, including itself.
    fn healthy_members(&self) -> Vec<Member> {
        let mut members = self.inner.state.view().and_then(|view| view.members()).unwrap_or_default();
        let since_contact = |node| self.inner.peers.since_contact(node);
        members.retain(|member| member.id == self.inner.me || is_healthy(&since_contact, member.id));
        members
    }
}

/// The tracker's client for one fill.
pub(super) struct Announcer {
    cache: ReadCache,
    key: FillKey,
    /// The tracker that knows this fill.
    tracker: Option<NodeId>,
}

impl Announcer {
    pub(super) fn new(cache: ReadCache, key: FillKey) -> Announcer {
        Announcer { cache, key, tracker: None }
    }

    /// Requests a source that is not among the `failed` ones.
    pub(super) async fn request_source(&mut self, seeds: Vec<NodeId>, failed: Vec<NodeId>) -> Option<NodeId> {
        let members = self.cache.healthy_members().into_iter().map(|member| member.id);
        let tracker = members.min_by_key(|node| candidates::rendezvous_rank(&self.key.digest, *node, 0))?;
        self.tracker = Some(tracker);
        self.send(tracker, FillEvent::NeedsSource { seeds, failed }).await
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
