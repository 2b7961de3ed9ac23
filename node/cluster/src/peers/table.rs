//! The peer table: each node's addresses, last status and last contact.
//!
//! Every node ID in it was authenticated, is in the metadata, or was reported by another node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use trow_raft_types::{Member, NodeId};

use super::status::PeerStatus;

/// Above this many entries only members are added.
const NON_MEMBERS_MAX: usize = 256;
/// Requests from a node stop counting as contact once it has sent them for this long without responding to this
/// node's own. The link then works in only one direction.
const ONE_WAY_AFTER: Duration = Duration::from_secs(10);
/// A longer pause in those requests restarts that time, because the node may have restarted.
const ONE_WAY_GAP: Duration = Duration::from_secs(3);

/// A member and the time since the last contact with it.
#[derive(Clone, Debug)]
pub(super) struct KnownMember {
    pub(super) name: String,
    pub(super) id: NodeId,
    /// `None` if this process has had no contact with it.
    pub(super) since_contact: Option<Duration>,
}

#[derive(Default)]
struct Entry {
    member: bool,
    removed: bool,
    name: String,
    /// The address in the metadata, or empty if there is none.
    recorded_address: String,
    /// The address that the node advertised or was discovered at. Newer than `recorded_address`.
    found_address: Option<String>,
    last_heard: Option<Instant>,
    /// The last status, unless a status request has failed since.
    status: Option<PeerStatus>,
    /// When that status was received.
    status_at: Option<Instant>,
    /// The first and the last request from the node since its last status.
    requests_since_status: Option<(Instant, Instant)>,
    drops_large_packets: bool,
}

impl Entry {
    fn record_request(&mut self, now: Instant) {
        let ongoing = self.requests_since_status.filter(|(_, last)| now - *last < ONE_WAY_GAP);
        let first = ongoing.map_or(now, |(first, _)| first);
        self.requests_since_status = Some((first, now));
        if now - first < ONE_WAY_AFTER {
            self.last_heard = Some(now);
        }
    }

    fn has_fresh_status(&self, limit: Duration) -> bool {
        self.status.is_some() && self.status_at.is_some_and(|at| at.elapsed() < limit)
    }
}

pub(super) struct PeerTable {
    me: NodeId,
    /// Address overrides from the configuration, by node name.
    dial: BTreeMap<String, String>,
    entries: Mutex<BTreeMap<NodeId, Entry>>,
}

impl PeerTable {
    pub(super) fn new(me: NodeId, dial: BTreeMap<String, String>) -> PeerTable {
        PeerTable { me, dial, entries: Mutex::default() }
    }

    /// Sets the members from the metadata. `removed` returns whether a node was removed. A voter is a member even
    /// without a member row, because a new cluster votes before its members are committed. An expected member
    /// remains a member until it is removed.
    pub(super) fn set_members(
        &self,
        members: &[Member],
        voters: &BTreeSet<NodeId>,
        removed: impl Fn(NodeId) -> bool,
    ) {
        let mut entries = self.entries.lock();
        for (id, entry) in entries.iter_mut() {
            entry.removed = entry.removed || removed(*id);
            entry.member = entry.member && !entry.removed;
        }
        for member in members.iter().filter(|member| member.id != self.me) {
            let entry = entries.entry(member.id).or_default();
            (entry.member, entry.removed) = (true, false);
            entry.name.clone_from(&member.name);
            entry.recorded_address.clone_from(&member.peer);
        }
        for id in voters.iter().filter(|id| **id != self.me) {
            let entry = entries.entry(*id).or_default();
            entry.member = !entry.removed;
        }
    }

    /// Treats these nodes as members, as reported by peers, until the metadata provides the membership.
    pub(super) fn expect_members(&self, members: &[Member]) {
        let mut entries = self.entries.lock();
        for member in members.iter().filter(|member| member.id != self.me) {
            let entry = entries.entry(member.id).or_default();
            if entry.recorded_address.is_empty() {
                entry.member = true;
                entry.name.clone_from(&member.name);
                entry.recorded_address.clone_from(&member.peer);
            }
        }
    }

    /// Records the address that `node` advertised or was discovered at.
    pub(super) fn set_address(&self, node: &Member, address: &str) {
        let mut entries = self.entries.lock();
        if node.id == self.me || (!entries.contains_key(&node.id) && entries.len() >= NON_MEMBERS_MAX) {
            return;
        }
        let entry = entries.entry(node.id).or_default();
        entry.name.clone_from(&node.name);
        if !address.is_empty() {
            entry.found_address = Some(address.to_owned());
        }
    }

    /// Records a request from the node.
    pub(super) fn record_contact(&self, id: NodeId) {
        if let Some(entry) = self.entries.lock().get_mut(&id) {
            entry.record_request(Instant::now());
        }
    }

    /// Records the node's status. `None` means that the request failed, for example with a refused connection.
    pub(super) fn set_status(&self, id: NodeId, status: Option<PeerStatus>) {
        if let Some(entry) = self.entries.lock().get_mut(&id) {
            if status.is_some() {
                let now = Some(Instant::now());
                (entry.last_heard, entry.status_at, entry.requests_since_status) = (now, now, None);
            }
            entry.status = status;
        }
    }

    /// Returns the node's last status, if it was in contact within `limit` and no request has failed since.
    pub(super) fn last_status(&self, id: NodeId, limit: Duration) -> Option<PeerStatus> {
        let entries = self.entries.lock();
        let entry = entries.get(&id)?;
        entry.last_heard.filter(|at| at.elapsed() < limit)?;
        entry.status.clone()
    }

    /// Returns the statuses of the members that were received within `limit`.
    pub(super) fn fresh_statuses(&self, limit: Duration) -> BTreeMap<NodeId, PeerStatus> {
        let entries = self.entries.lock();
        let is_fresh = |entry: &Entry| entry.member && entry.has_fresh_status(limit);
        entries
            .iter()
            .filter(|(_, entry)| is_fresh(entry))
            .filter_map(|(id, entry)| Some((*id, entry.status.clone()?)))
            .collect()
    }

    /// Returns the members that have sent no status within `limit`, or whose link drops large packets.
    pub(super) fn unreachable(&self, limit: Duration) -> Vec<NodeId> {
        let entries = self.entries.lock();
        entries
            .iter()
            .filter(|(_, entry)| {
                entry.member && (entry.drops_large_packets || !entry.has_fresh_status(limit))
            })
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns whether the node has recently sent a request, but no status since.
    pub(super) fn only_sends_requests(&self, id: NodeId) -> bool {
        let requests = self.entries.lock().get(&id).and_then(|entry| entry.requests_since_status);
        requests.is_some_and(|(_, last)| last.elapsed() < ONE_WAY_GAP)
    }

    pub(super) fn set_drops_large_packets(&self, id: NodeId, drops: bool) {
        if let Some(entry) = self.entries.lock().get_mut(&id) {
            entry.drops_large_packets = drops;
        }
    }

    pub(super) fn drops_large_packets(&self, id: NodeId) -> bool {
        self.entries.lock().get(&id).is_some_and(|entry| entry.drops_large_packets)
    }

    pub(super) fn is_removed(&self, id: NodeId) -> bool {
        self.entries.lock().get(&id).is_some_and(|entry| entry.removed)
    }

    pub(super) fn is_member(&self, id: NodeId) -> bool {
        self.entries.lock().get(&id).is_some_and(|entry| entry.member)
    }

    /// Returns whether the configuration overrides the node's address.
    pub(super) fn has_fixed_address(&self, id: NodeId) -> bool {
        self.entries.lock().get(&id).is_some_and(|entry| self.dial.contains_key(&entry.name))
    }

    /// Returns the addresses to try for the node, most likely first.
    pub(super) fn addresses(&self, id: NodeId) -> Vec<String> {
        let entries = self.entries.lock();
        let Some(entry) = entries.get(&id) else { return Vec::new() };
        if let Some(only) = self.dial.get(&entry.name) {
            return vec![only.clone()];
        }
        let mut found: Vec<String> = entry.found_address.iter().cloned().collect();
        if !entry.recorded_address.is_empty() && !found.contains(&entry.recorded_address) {
            found.push(entry.recorded_address.clone());
        }
        found
    }

    /// The address to dial for a node that advertises `node.peer`.
    pub(super) fn address_of(&self, node: &Member) -> String {
        self.dial.get(&node.name).unwrap_or(&node.peer).clone()
    }

    /// The members, and the other nodes that were in contact with this process and are not removed.
    pub(super) fn known(&self) -> Vec<NodeId> {
        self.entries.lock().iter().filter(|(_, entry)| !entry.removed).map(|(id, _)| *id).collect()
    }

    pub(super) fn since_contact(&self, id: NodeId) -> Option<Duration> {
        self.entries.lock().get(&id)?.last_heard.map(|at| at.elapsed())
    }

    pub(super) fn members(&self) -> Vec<KnownMember> {
        let entries = self.entries.lock();
        let members = entries.iter().filter(|(_, entry)| entry.member);
        let known = |(id, entry): (&NodeId, &Entry)| KnownMember {
            id: *id,
            name: entry.name.clone(),
            since_contact: entry.last_heard.map(|at| at.elapsed()),
        };
        members.map(known).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_over_a_one_way_link_stop_counting_as_contact() {
        let (mut entry, start) = (Entry::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        (0..60).for_each(|second| entry.record_request(at(second)));
        assert_eq!(entry.last_heard, Some(at(ONE_WAY_AFTER.as_secs() - 1)));
        entry.record_request(at(90));
        assert_eq!(entry.last_heard, Some(at(90)), "the node may have restarted");
    }
}
