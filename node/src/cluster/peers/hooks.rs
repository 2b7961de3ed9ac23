//! What this node answers its peers' questions with.

use std::sync::Arc;

use futures::future::BoxFuture;
use trow_raft::{ClusterId, Member, Metadata, NodeId};

use super::status::StatusFn;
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
type RoleFn = Arc<dyn Fn(ClusterId, NodeId) -> Option<Role> + Send + Sync>;
type JoinFn = Arc<dyn Fn(Member) -> BoxFuture<'static, Result<ClusterId, String>> + Send + Sync>;

/// A function for each kind of question.
#[derive(Clone)]
pub(super) struct Hooks {
    /// Who is a member, for the peer that asks.
    pub(super) membership: MembershipFn,
    /// What a node of another cluster is in this one, if this has replaced it.
    pub(super) role_after: RoleFn,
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
            role_after: Arc::new(move |cluster, peer| {
                let view = origin.local();
                view.replaced().ok()?.iter().find(|(replaced, _)| *replaced == cluster)?;
                // One that has voted here must not begin again with an empty log under the same id.
                let is_awaited = view.member(peer).ok()?.is_some() && !origin.voters().contains(&peer);
                Some(if is_awaited { Role::Member } else { Role::Lost })
            }),
            join: Arc::new(move |member| {
                let metadata = join.clone();
                Box::pin(async move { metadata.join(member).await.map_err(|error| error.to_string()) })
            }),
            status,
        }
    }
}
