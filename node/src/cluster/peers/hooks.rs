//! What this node answers its peers' questions with.

use std::sync::Arc;

use futures::future::BoxFuture;
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::{ClusterId, Member, NodeId};

use super::status::StatusFn;
use crate::cluster::origin::Origin;
use crate::cluster::replacement::Role;

/// What the state of this node says, for an answer to one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Membership {
    /// The peer that asks was removed.
    pub(super) removed: bool,
    /// The members.
    pub(super) members: Vec<Member>,
}

type MembershipFn = Arc<dyn Fn(NodeId) -> Membership + Send + Sync>;
type OriginFn = Arc<dyn Fn(NodeId) -> Option<Origin> + Send + Sync>;
type JoinFn = Arc<dyn Fn(Member) -> BoxFuture<'static, Result<ClusterId, String>> + Send + Sync>;

/// A function for each kind of question.
#[derive(Clone)]
pub(super) struct Hooks {
    /// Who is a member, for the peer that asks.
    pub(super) membership: MembershipFn,
    /// Where this cluster comes from, as the given peer is told. `None` without a readable state.
    pub(super) origin: OriginFn,
    /// Makes a node a member.
    pub(super) join: JoinFn,
    /// This node's status.
    pub(super) status: StatusFn,
}

impl Hooks {
    /// Answers from `metadata`.
    pub(super) fn of(metadata: Metadata, status: StatusFn) -> Hooks {
        let (state, origin, join) = (metadata.clone(), metadata.clone(), metadata);
        Hooks {
            membership: Arc::new(move |peer| {
                let view = state.local();
                // A state that cannot be read ends the process elsewhere; until then it knows nobody.
                Membership {
                    removed: view.removed(peer).unwrap_or(false),
                    members: view.members().unwrap_or_default(),
                }
            }),
            origin: Arc::new(move |peer| origin_for(&origin, peer).ok().flatten()),
            join: Arc::new(move |member| {
                let metadata = join.clone();
                Box::pin(async move { metadata.join(member).await.map_err(|error| error.to_string()) })
            }),
            status,
        }
    }
}

fn origin_for(metadata: &Metadata, peer: NodeId) -> Result<Option<Origin>, StateError> {
    let view = metadata.local();
    let Some(cluster) = view.cluster()? else { return Ok(None) };
    let declared_lost = view.declared_lost()?;
    let role = match view.member(peer)? {
        // One that has voted here must not begin again with an empty log under the same id.
        Some(_) if metadata.voters().contains(&peer) => Some(Role::Lost),
        Some(_) => Some(Role::Member),
        // A restore replaces only a cluster without images.
        None if declared_lost.is_empty() && view.restored()?.is_some() => Some(Role::Lost),
        // A node that nobody declared lost or removed may have changes that the recovery did not know of.
        None => view.removed(peer)?.then_some(Role::Lost),
    };
    Ok(Some(Origin {
        cluster,
        replaced: view.replaced()?.into_iter().map(|(cluster, _)| cluster).collect(),
        founder: view.founder()?.unwrap_or_default(),
        began_at: view.began_at()?,
        declared_lost: declared_lost.into_iter().collect(),
        read_only: false,
        role,
    }))
}
