//! Waits for all members to apply an entry.

use std::time::Duration;

use trow_raft_types::NodeId;

use super::Connect;
use super::raft_status::RaftStatus;
use crate::network::client;
use crate::proto::raft as pb;
use crate::state_machine::Machine;

/// See [`Metadata::wait_applied_everywhere`](super::Metadata::wait_applied_everywhere).
pub(super) async fn wait_for_all(
    me: NodeId,
    status: &RaftStatus,
    machine: &Machine,
    connect: &Connect,
    index: u64,
    limit: Duration,
) -> Vec<NodeId> {
    let waits = status.members().into_iter().filter(|id| *id != me).map(|id| async move {
        let request = pb::WaitAppliedRequest { index, timeout_ms: limit.as_millis() as u64 };
        let call = async { client(connect, id).await?.wait_applied(request).await };
        let reply = tokio::time::timeout(limit, call).await;
        (!matches!(reply, Ok(Ok(reply)) if reply.get_ref().applied >= index)).then_some(id)
    });
    let (others, here) = tokio::join!(futures::future::join_all(waits), machine.applied_within(index, limit));
    others.into_iter().flatten().chain((!here).then_some(me)).collect()
}
