//! Converts between the protobuf messages of the control service and the types used here.

use std::collections::BTreeSet;

use trow_api_admin::types::node::{NodeProblem, PeerInodes, PeerScrub, PeerSpeed};
use trow_raft_consensus::proto::control as pb;
use trow_raft_types::{ClusterId, Generation, Member, MemberState, NodeId};

use super::hello::{BootstrapState, HelloAnswer};
use super::status::{PeerAudit, PeerCounts, PeerDisk, PeerHealth, PeerStatus, PeerUploads};
use crate::origin::{Origin, Role};

pub(super) fn node_to(node: &Member) -> pb::Node {
    pb::Node {
        id: node.id.0,
        name: node.name.clone(),
        zone: node.zone.clone(),
        client: node.client.clone(),
        peer: node.peer.clone(),
        generation: node.generation.0,
        max_level: node.max_level,
        weight: node.weight,
    }
}

/// Decodes a node. A self-advertised node is always `Joining`; only the cluster can assign another state.
pub(super) fn node_from(node: pb::Node) -> Member {
    Member {
        id: NodeId(node.id),
        name: node.name,
        zone: node.zone,
        state: MemberState::Joining,
        generation: Generation(node.generation),
        max_level: node.max_level,
        weight: node.weight.max(1),
        client: node.client,
        peer: node.peer,
    }
}

fn set_to(set: &BTreeSet<NodeId>) -> pb::NodeSet {
    pb::NodeSet { ids: set.iter().map(|id| id.0).collect() }
}

fn set_from(set: pb::NodeSet) -> BTreeSet<NodeId> {
    set.ids.into_iter().map(NodeId).collect()
}

pub(super) fn bootstrap_to(state: &BootstrapState) -> pb::Bootstrap {
    pb::Bootstrap {
        expect: state.expect.map_or(0, |expect| u32::try_from(expect).unwrap_or(u32::MAX)),
        ever_member: state.ever_member,
        proposal: state.proposal.as_ref().map(set_to),
        bound: state.committed.as_ref().map(set_to),
    }
}

fn bootstrap_from(bootstrap: pb::Bootstrap) -> BootstrapState {
    BootstrapState {
        expect: (bootstrap.expect > 0).then_some(bootstrap.expect as usize),
        ever_member: bootstrap.ever_member,
        proposal: bootstrap.proposal.map(set_from),
        committed: bootstrap.bound.map(set_from),
    }
}

/// Decodes a hello response. Returns `None` if it does not claim the authenticated `id`.
pub(super) fn answer_from(reply: pb::HelloReply, id: NodeId) -> Option<HelloAnswer> {
    let node = node_from(reply.node?);
    (node.id == id).then(|| HelloAnswer {
        node,
        bootstrap: reply.bootstrap.map(bootstrap_from).unwrap_or_default(),
        cluster: reply.cluster.map(ClusterId),
        removed: reply.removed,
        members: reply.members.into_iter().map(node_from).collect(),
    })
}

pub(super) fn origin_to(origin: &Origin) -> pb::Origin {
    let role = match origin.role {
        Some(Role::Member) => pb::origin::Role::Member,
        Some(Role::Lost) => pb::origin::Role::Lost,
        Some(Role::Founder) | None => pb::origin::Role::Unknown,
    };
    pb::Origin {
        cluster: origin.cluster.0,
        replaced: origin.replaced.iter().map(|cluster| cluster.0).collect(),
        founder: origin.founder.0,
        began_at_ms: origin.began_at,
        declared_lost: origin.declared_lost.iter().map(|node| node.0).collect(),
        read_only: origin.read_only,
        role: role.into(),
    }
}

pub(super) fn origin_from(origin: pb::Origin) -> Origin {
    Origin {
        role: match origin.role() {
            pb::origin::Role::Member => Some(Role::Member),
            pb::origin::Role::Lost => Some(Role::Lost),
            pb::origin::Role::Unknown => None,
        },
        cluster: ClusterId(origin.cluster),
        replaced: origin.replaced.into_iter().map(ClusterId).collect(),
        founder: NodeId(origin.founder),
        began_at: origin.began_at_ms,
        declared_lost: origin.declared_lost.into_iter().map(NodeId).collect(),
        read_only: origin.read_only,
    }
}

fn disk_to(PeerDisk { total, free, blobs, inodes, speed }: PeerDisk) -> pb::Disk {
    let inodes = inodes.map(|PeerInodes { total, free }| pb::Inodes { total, free });
    let speed = speed.map(|PeerSpeed { write_us, behind, slow }| pb::Speed { write_us, behind, slow });
    pb::Disk { total, free, blobs, inodes, speed }
}

fn disk_from(pb::Disk { total, free, blobs, inodes, speed }: pb::Disk) -> PeerDisk {
    let inodes = inodes.map(|pb::Inodes { total, free }| PeerInodes { total, free });
    let speed = speed.map(|pb::Speed { write_us, behind, slow }| PeerSpeed { write_us, behind, slow });
    PeerDisk { total, free, blobs, inodes, speed }
}

fn health_to(PeerHealth { not_ready, problems }: PeerHealth) -> pb::Health {
    let problem = |NodeProblem { kind, text, remedy }| pb::Problem { kind, text, remedy };
    pb::Health { not_ready, problems: problems.into_iter().map(problem).collect() }
}

fn health_from(pb::Health { not_ready, problems }: pb::Health) -> PeerHealth {
    let problem = |pb::Problem { kind, text, remedy }| NodeProblem { kind, text, remedy };
    PeerHealth { not_ready, problems: problems.into_iter().map(problem).collect() }
}

pub(super) fn status_to(status: PeerStatus, removed: bool) -> pb::StatusReply {
    pb::StatusReply {
        name: status.name,
        zone: status.zone,
        client: status.client,
        peer: status.peer,
        applied: status.applied,
        committed: status.committed,
        term: status.term,
        leader: status.leader.map_or(0, |leader| leader.0),
        state_hash: status.state_hash,
        state_hash_at: status.state_hash_at,
        version: status.version,
        max_level: status.max_level,
        disk: Some(disk_to(status.disk)),
        audit: status.audit.map(|audit| pb::Audit {
            missing: audit.missing,
            strays: audit.strays,
            count: audit.count,
            bytes: audit.bytes,
            cached: audit.cached,
            cached_least: audit.cached_least,
        }),
        removed,
        health: status.health.map(health_to),
        uploads: status.uploads.map(|up| pb::Uploads { sessions: up.sessions, bytes: up.bytes }),
        scrub: status.scrub.map(|scrub| pb::Scrub {
            ended_at_ms: scrub.ended_at_ms,
            too_slow_ms: scrub.too_slow_ms,
            problem: scrub.problem,
            remedy: scrub.remedy,
        }),
        counts: status.counts.map(|counts| pb::Counts {
            index: counts.index,
            uncounted: counts.uncounted,
            missing: counts.missing,
            missing_bytes: counts.missing_bytes,
            strays: counts.strays,
            oldest: counts.oldest,
            done_in_ms: counts.done_in_ms,
        }),
    }
}

pub(super) fn status_from(reply: pb::StatusReply) -> PeerStatus {
    PeerStatus {
        name: reply.name,
        zone: reply.zone,
        client: reply.client,
        peer: reply.peer,
        applied: reply.applied,
        committed: reply.committed,
        term: reply.term,
        leader: (reply.leader != 0).then_some(NodeId(reply.leader)),
        state_hash: reply.state_hash,
        state_hash_at: reply.state_hash_at,
        version: reply.version,
        max_level: reply.max_level,
        disk: disk_from(reply.disk.unwrap_or_default()),
        health: reply.health.map(health_from),
        uploads: reply.uploads.map(|up| PeerUploads { sessions: up.sessions, bytes: up.bytes }),
        scrub: reply.scrub.map(|scrub| PeerScrub {
            ended_at_ms: scrub.ended_at_ms,
            too_slow_ms: scrub.too_slow_ms,
            problem: scrub.problem,
            remedy: scrub.remedy,
        }),
        counts: reply.counts.map(|counts| PeerCounts {
            index: counts.index,
            uncounted: counts.uncounted,
            missing: counts.missing,
            missing_bytes: counts.missing_bytes,
            strays: counts.strays,
            oldest: counts.oldest,
            done_in_ms: counts.done_in_ms,
        }),
        audit: reply.audit.map(|audit| PeerAudit {
            missing: audit.missing,
            strays: audit.strays,
            count: audit.count,
            bytes: audit.bytes,
            cached: audit.cached,
            cached_least: audit.cached_least,
        }),
    }
}
