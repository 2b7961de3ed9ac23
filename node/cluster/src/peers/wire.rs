//! Converts between the protobuf messages of the control service and the types used here.

use std::collections::BTreeSet;

use trow_api_admin::types::node::{NodeProblem, PeerInodes, PeerScrub, PeerSpeed};
use trow_raft_consensus::proto::control as pb;
use trow_raft_types::{ClusterId, Generation, Member, MemberState, NodeId};

use super::hello::{BootstrapState, HelloResponse};
use super::status::{PeerAudit, PeerCounts, PeerDisk, PeerHealth, PeerStatus, PeerUploads};
use crate::origin::{Origin, Role};

pub(super) fn encode_node(node: &Member) -> pb::Node {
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
pub(super) fn decode_node(node: pb::Node) -> Member {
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

fn encode_set(set: &BTreeSet<NodeId>) -> pb::NodeSet {
    pb::NodeSet { ids: set.iter().map(|id| id.0).collect() }
}

fn decode_set(set: pb::NodeSet) -> BTreeSet<NodeId> {
    set.ids.into_iter().map(NodeId).collect()
}

pub(super) fn encode_bootstrap(state: &BootstrapState) -> pb::Bootstrap {
    pb::Bootstrap {
        expect: state.expect.map_or(0, |expect| u32::try_from(expect).unwrap_or(u32::MAX)),
        ever_member: state.ever_member,
        proposal: state.proposal.as_ref().map(encode_set),
        bound: state.committed.as_ref().map(encode_set),
    }
}

fn decode_bootstrap(bootstrap: pb::Bootstrap) -> BootstrapState {
    BootstrapState {
        expect: (bootstrap.expect > 0).then_some(bootstrap.expect as usize),
        ever_member: bootstrap.ever_member,
        proposal: bootstrap.proposal.map(decode_set),
        committed: bootstrap.bound.map(decode_set),
    }
}

/// Decodes a hello response. Returns `None` if it does not claim the authenticated `id`.
pub(super) fn decode_hello(reply: pb::HelloReply, id: NodeId) -> Option<HelloResponse> {
    let node = decode_node(reply.node?);
    (node.id == id).then(|| HelloResponse {
        node,
        bootstrap: reply.bootstrap.map(decode_bootstrap).unwrap_or_default(),
        cluster: reply.cluster.map(ClusterId),
        removed: reply.removed,
        members: reply.members.into_iter().map(decode_node).collect(),
    })
}

pub(super) fn encode_origin(origin: &Origin) -> pb::Origin {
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

pub(super) fn decode_origin(origin: pb::Origin) -> Origin {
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

fn encode_disk(PeerDisk { total, free, blobs, cached, inodes, speed }: PeerDisk) -> pb::Disk {
    let inodes = inodes.map(|PeerInodes { total, free }| pb::Inodes { total, free });
    let speed = speed.map(|PeerSpeed { write_us, behind, slow }| pb::Speed { write_us, behind, slow });
    pb::Disk { total, free, blobs, cached, inodes, speed }
}

fn decode_disk(pb::Disk { total, free, blobs, cached, inodes, speed }: pb::Disk) -> PeerDisk {
    let inodes = inodes.map(|pb::Inodes { total, free }| PeerInodes { total, free });
    let speed = speed.map(|pb::Speed { write_us, behind, slow }| PeerSpeed { write_us, behind, slow });
    PeerDisk { total, free, blobs, cached, inodes, speed }
}

fn encode_health(
    PeerHealth { not_ready, problems, warnings, has_quorum, unreachable, now_ms }: PeerHealth,
) -> pb::Health {
    let problem = |NodeProblem { kind, text, remedy }| pb::Problem { kind, text, remedy };
    let [problems, warnings] = [problems, warnings].map(|all| all.into_iter().map(problem).collect());
    let unreachable = unreachable.into_iter().map(|node| node.0).collect();
    pb::Health { not_ready, problems, warnings, has_quorum, unreachable, now_ms }
}

fn decode_health(
    pb::Health { not_ready, problems, warnings, has_quorum, unreachable, now_ms }: pb::Health,
) -> PeerHealth {
    let problem = |pb::Problem { kind, text, remedy }| NodeProblem { kind, text, remedy };
    let [problems, warnings] = [problems, warnings].map(|all| all.into_iter().map(problem).collect());
    let unreachable = unreachable.into_iter().map(NodeId).collect();
    PeerHealth { not_ready, problems, warnings, has_quorum, unreachable, now_ms }
}

pub(super) fn encode_status(status: PeerStatus, removed: bool) -> pb::StatusReply {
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
        applied_hash: status.applied_hash,
        version: status.version,
        max_level: status.max_level,
        disk: Some(encode_disk(status.disk)),
        audit: status.audit.map(|audit| pb::Audit {
            missing: audit.missing,
            strays: audit.surplus,
            count: audit.count,
            bytes: audit.bytes,
            cached: audit.cached,
            cached_least: audit.cached_least,
        }),
        removed,
        health: status.health.map(encode_health),
        uploads: status.uploads.map(|up| pb::Uploads {
            sessions: up.sessions,
            bytes: up.bytes,
            coordinated: up.coordinated,
        }),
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
            strays: counts.surplus,
            oldest: counts.oldest,
            done_in_ms: counts.done_in_ms,
        }),
    }
}

pub(super) fn decode_status(reply: pb::StatusReply) -> PeerStatus {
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
        applied_hash: reply.applied_hash,
        version: reply.version,
        max_level: reply.max_level,
        disk: decode_disk(reply.disk.unwrap_or_default()),
        health: reply.health.map(decode_health),
        uploads: reply.uploads.map(|up| PeerUploads {
            sessions: up.sessions,
            bytes: up.bytes,
            coordinated: up.coordinated,
        }),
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
            surplus: counts.strays,
            oldest: counts.oldest,
            done_in_ms: counts.done_in_ms,
        }),
        audit: reply.audit.map(|audit| PeerAudit {
            missing: audit.missing,
            surplus: audit.strays,
            count: audit.count,
            bytes: audit.bytes,
            cached: audit.cached,
            cached_least: audit.cached_least,
        }),
    }
}
