//! `replication/inventory` and the other lists that a secondary reads, and the secondary's copy of policies and accounts.
//!
//! `shared` defines what is copied, `plan` finds the differences, and `execute` commits them.

mod execute;
mod plan;
mod shared;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use trow_api_admin::endpoints::secondary::{
    Acknowledge, GetSharedValue, GetSuccessor, ListInventory, ListReleaseAges, ListRepositoryInventory,
    ListShared,
};
use trow_api_admin::types::secondary::{
    InventoryEntry, PrimaryPage, RepositoryHash, SharedEntry, SharedValue, Successor,
};
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::Digest;
use trow_replication::{CopyError, Effect, Primary, Replication, SharedDifference, SharedState};

use crate::apply::Applier;
use crate::error::AdminError;
use crate::metadata::Committed;
use crate::request::Request;
use crate::router::Scope;
use shared::Key;
pub(crate) use shared::is_shared_object;

/// The maximum number of entries in a page of `replication/shared`.
const PAGE_MAX: usize = 10_000;

/// This site's policies and accounts, as a secondary changes them.
pub struct Site {
    applier: Arc<Applier>,
    /// The primary's values in the last comparison, by hash. Those that differ by design are not requested again.
    values: Mutex<HashMap<Digest, Bytes>>,
}

impl Site {
    /// Creates the component, which sets policies in the same way as `applier`.
    pub fn new(applier: Arc<Applier>) -> Arc<Site> {
        Arc::new(Site { applier, values: Mutex::default() })
    }

    pub(crate) fn replication(&self) -> &Replication {
        &self.applier.replication
    }

    fn metadata(&self) -> &Metadata {
        &self.applier.auth.parts().metadata
    }
}

impl SharedState for Site {
    fn copy<'a>(
        &'a self,
        primary: &'a Primary,
        notes: &'a mut Vec<String>,
    ) -> BoxFuture<'a, Result<bool, CopyError>> {
        async move {
            let plan = self.plan(primary, notes).await?;
            let has_changes = !plan.changes.is_empty();
            self.execute(primary, plan).await.map(|()| has_changes)
        }
        .boxed()
    }

    fn differences<'a>(
        &'a self,
        primary: &'a Primary,
        notes: &'a mut Vec<String>,
    ) -> BoxFuture<'a, Result<Vec<SharedDifference>, CopyError>> {
        async move {
            let plan = self.plan(primary, notes).await?;
            let unknown = plan.unknown.iter().map(|kind| SharedDifference {
                name: format!("records of the kind {kind}"),
                effect: Effect::Added,
            });
            let changed = plan.changes.iter().filter_map(|change| {
                let effect = match (&change.old, &change.new) {
                    (_, None) => Effect::Deleted,
                    (None, _) => Effect::Added,
                    _ => Effect::Replaced,
                };
                Some(SharedDifference { name: change.description()?.name, effect })
            });
            Ok(changed.chain(unknown).collect())
        }
        .boxed()
    }
}

/// Rejects a change of a policy or an account at a secondary.
pub(crate) fn check_primary(view: &View) -> Result<(), AdminError> {
    view.secondary_rejection()?.map_or(Ok(()), |rejection| Err(rejection.into()))
}

pub(crate) fn routes(routes: &mut Scope<'_, Replication>) {
    routes.add(inventory);
    routes.add(repository);
    routes.add(list_shared);
    routes.add(shared_value);
    routes.add(release_ages);
    routes.add(successor);
    routes.add(acknowledge);
}

type Paged<T> = Result<Committed<PrimaryPage<T>>, AdminError>;

/// Returns a response that no proxy may store.
fn respond<T>(page: PrimaryPage<T>) -> Paged<T> {
    Ok(Committed { index: page.index, body: page })
}

async fn inventory(r: Request<ListInventory, Replication>) -> Paged<RepositoryHash> {
    respond(r.state.inventory(r.parameters()?).await?)
}

async fn repository(r: Request<ListRepositoryInventory, Replication>) -> Paged<InventoryEntry> {
    respond(r.state.repository_inventory(r.parameters()?).await?)
}

async fn release_ages(r: Request<ListReleaseAges, Replication>) -> Paged<SharedValue> {
    respond(r.state.release_ages(r.parameters()?).await?)
}

async fn successor(r: Request<GetSuccessor, Replication>) -> Paged<Successor> {
    respond(r.state.successor(r.parameters()?).await?)
}

async fn acknowledge(r: Request<Acknowledge, Replication>) -> Paged<SharedEntry> {
    let Acknowledge { secondary, nonce } = r.parameters()?;
    r.state.acknowledge(r.actor(), &secondary).await?;
    respond(r.state.primary_page(nonce, |_| Ok((Vec::new(), None))).await?)
}

async fn list_shared(r: Request<ListShared, Replication>) -> Paged<SharedEntry> {
    let ListShared { nonce, after } = r.parameters()?;
    let read = move |view: &View| {
        let after = after.as_deref().and_then(|after| after.split_once(' '));
        let all = shared::hashes(view)?.into_iter();
        let page = all.filter(|(key, _)| Some((key.kind(), key.name())) > after).take(PAGE_MAX);
        let items: Vec<_> = page
            .map(|(key, hash)| SharedEntry { kind: key.kind().to_owned(), key: key.name().to_owned(), hash })
            .collect();
        let next = items.get(PAGE_MAX - 1).map(|last| format!("{} {}", last.kind, last.key));
        Ok((items, next))
    };
    respond(r.state.primary_page(nonce, read).await?)
}

async fn shared_value(r: Request<GetSharedValue, Replication>) -> Paged<SharedValue> {
    let GetSharedValue { kind, key, nonce } = r.parameters()?;
    let key = Key::parse(&kind, &key)
        .ok_or_else(|| AdminError::BadRequest(format!("{kind:?} {key:?} is not shared")))?;
    let read = move |view: &View| {
        let value = key.read(view)?.value.map(|value| SharedValue::new(key.kind(), key.name(), &value));
        Ok((Vec::from_iter(value), None))
    };
    respond(r.state.primary_page(nonce, read).await?)
}
