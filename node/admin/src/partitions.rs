//! `GET partitions`: partition placement according to the local metadata. No peers are queried.

use trow_api_admin::endpoints::cluster::GetPartitions;
use trow_api_admin::types::cluster::{
    COPYING, MISSING, NOT_ASSIGNED, NodePartitions, PartitionPlacement, STORED,
};
use trow_raft_consensus::blocking;
use trow_raft_types::{Member, Partition};

use super::error::AdminError;
use super::request::Request;
use super::router::Scope;
use super::survey::Members;

pub(crate) fn routes(routes: &mut Scope<'_, dyn Members>) {
    routes.add(get);
}

async fn get(r: Request<GetPartitions, dyn Members>) -> Result<PartitionPlacement, AdminError> {
    let metadata = &r.metadata;
    let cluster = r.state.clone();
    let (view, stale) = (metadata.local(), !metadata.leadership().quorum);
    let read = move || {
        let (mut members, partitions) = (view.members()?, view.partitions()?);
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let nodes =
            members.iter().map(|member| of_member(member, cluster.is_reachable(member.id), &partitions));
        Ok(PartitionPlacement { total: partitions.len(), rf: view.rf()?, nodes: nodes.collect(), stale })
    };
    blocking(read).await
}

fn of_member(member: &Member, answers: bool, partitions: &[Partition]) -> NodePartitions {
    let letter = |partition: &Partition| {
        let owner = partition.owners.iter().find(|owner| owner.node == member.id);
        char::from(match owner {
            None if answers && partition.sources.contains(&member.id) => STORED,
            None => NOT_ASSIGNED,
            Some(_) if !answers => MISSING,
            Some(owner) if owner.ready => STORED,
            Some(_) => COPYING,
        })
    };
    let state = partitions.iter().map(letter).collect();
    NodePartitions { node: member.name.clone(), id: member.id.to_string(), state }
}
