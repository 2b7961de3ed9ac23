//! Callbacks that provide the responses to control requests.

use std::sync::Arc;

use futures::future::BoxFuture;
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::{ClusterId, Member, NodeId};

use super::status::StatusFn;
use crate::origin::{Origin, Role};

/// The membership according to the local metadata, for a response to one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Membership {
    /// Whether the requesting peer was removed.
    pub(super) removed: bool,
    /// The members.
    pub(super) members: Vec<Member>,
}

type MembershipFn = Arc<dyn Fn(NodeId) -> Membership + Send + Sync>;
type OriginFn = Arc<dyn Fn(NodeId) -> Option<Origin> + Send + Sync>;
type JoinFn = Arc<dyn Fn(Member) -> BoxFuture<'static, Result<ClusterId, String>> + Send + Sync>;

/// One callback for each kind of request.
#[derive(Clone)]
pub(super) struct Hooks {
    /// Returns the membership for the requesting peer.
    pub(super) membership: MembershipFn,
    /// Returns this cluster's origin as reported to the given peer, or `None` without readable metadata.
    pub(super) origin: OriginFn,
    /// Adds a node to the cluster.
    pub(super) join: JoinFn,
    /// Returns this node's status.
    pub(super) status: StatusFn,
}

impl Hooks {
    /// Creates hooks backed by `metadata`.
    pub(super) fn new(metadata: Metadata, status: StatusFn) -> Hooks {
        let (state, origin, join) = (metadata.clone(), metadata.clone(), metadata);
        Hooks {
            membership: Arc::new(move |peer| {
                let view = state.local();
                // Unreadable metadata terminates the process elsewhere. Until then, report no members.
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
        // A node that has voted in this cluster must not restart with an empty log under the same ID.
        Some(_) if metadata.voters().contains(&peer) => Some(Role::Lost),
        Some(_) => Some(Role::Member),
        // A restore replaces only a cluster without images.
        None if declared_lost.is_empty() && view.restored()?.is_some() => Some(Role::Lost),
        // A node that was neither declared lost nor removed may have changes that the recovery did not include.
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
