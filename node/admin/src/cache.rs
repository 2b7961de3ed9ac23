//! `cache` and `cache/pins`: lists, pins and purges images in the pull-through cache.
//!
//! Responses are bounded and carry a cursor for the next request. No files are deleted here: each node deletes
//! a blob itself once no manifest references it.

mod list;
mod names;
mod purge;
mod recent;
mod registries;

use std::sync::Arc;

use trow_api_admin::endpoints::cache::{CheckCache, PinImage, UnpinImage};
use trow_api_admin::types::cache::PinResponse;
use trow_api_admin::types::cache_check::CacheCheck;
use trow_api_oci::records::{self, Record as _, Update};
use trow_api_policy::declaration::ObjectName;
use trow_api_spec::UpstreamImage;
use trow_cache::in_use::ImagesInUse;
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::Command;

use super::apply::owner::{Owner, check_unlocked};
use super::error::AdminError;
use super::metadata::{PROPAGATION_TIMEOUT, READ_BEFORE_WRITE_TIMEOUT, commit, commit_response};
use super::request::Request;
use super::router::Scope;
use super::stats::StatsCollector;
use super::survey::Members;
use crate::metadata::Committed;
use names::image;

/// The state of the pull-through cache's routes.
pub struct Cache {
    /// Finds the members that store a blob.
    pub members: Arc<dyn Members>,
    /// Collects the members' traffic with upstream registries.
    pub stats: StatsCollector,
    /// The upstream images in use. `None` only in tests that run without a cache.
    pub in_use: Option<ImagesInUse>,
}

pub(crate) fn routes(routes: &mut Scope<'_, Cache>) {
    routes.add(list::list);
    routes.add(registries::registries);
    routes.add(purge::purge);
    routes.add(check);
    routes.add(pin);
    routes.add(unpin);
}

/// Lists the upstream images in use that are missing or incomplete.
async fn check(r: Request<CheckCache, Cache>) -> Result<CacheCheck, AdminError> {
    r.state.in_use.as_ref().ok_or(AdminError::NoSuchPath)?.check().await.map_err(|error| {
        AdminError::Unavailable(format!(
            "the leader could not check the cache: {error}; see `trow cluster status`"
        ))
    })
}

/// Pins an image, whether or not it is cached yet.
async fn pin(r: Request<PinImage, Cache>) -> Result<Committed<PinResponse>, AdminError> {
    let metadata = &r.metadata;
    let actor = r.actor();
    let name = &r.parameters()?.image;
    let image = image(name)?;
    forget_former_owner(metadata, actor, &image).await?;
    set_pin(metadata, actor, &image, true).await
}

/// Removes a pin.
async fn unpin(r: Request<UnpinImage, Cache>) -> Result<Committed<PinResponse>, AdminError> {
    let metadata = &r.metadata;
    let actor = r.actor();
    let name = &r.parameters()?.image;
    let image = image(name)?;
    let view = metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?;
    if !view.is_pinned(image.name.as_stored(), &image.reference)? {
        return Err(AdminError::NotFound(format!("{image} is not pinned: see `trow cache list`")));
    }
    check_unlocked(&view, &ObjectName::Pin(image.clone()))?;
    drop(view);
    set_pin(metadata, actor, &image, false).await
}

/// Removes the source of an earlier pin of the image, which would otherwise prune the new one.
async fn forget_former_owner(
    metadata: &Metadata,
    actor: &str,
    image: &UpstreamImage,
) -> Result<(), AdminError> {
    let name = ObjectName::Pin(image.clone());
    if Owner::get(&metadata.local(), &name.to_string())?.is_none() {
        return Ok(());
    }
    let plan = |view: &View| {
        let change =
            Owner::of(view, &name)?.is_none().then(|| Owner::remove(view, &name.to_string())).transpose()?;
        Ok(Update { changes: Vec::from_iter(change), audit: None, result: () })
    };
    records::update(metadata, actor, plan).await.map(drop)
}

async fn set_pin(
    metadata: &Metadata,
    actor: &str,
    image: &UpstreamImage,
    pinned: bool,
) -> Result<Committed<PinResponse>, AdminError> {
    let pin = vec![(image.name.as_stored().clone(), image.reference.clone())];
    let (add, remove) = if pinned { (pin, Vec::new()) } else { (Vec::new(), pin) };
    let applied = commit(metadata, actor, Command::SetPins { add, remove }).await?;
    metadata.wait_applied_everywhere(applied.index, PROPAGATION_TIMEOUT).await;
    tracing::info!(%image, pinned, index = applied.index, "cache pins updated");
    let document = PinResponse { image: image.to_string(), pinned, log_id: applied.index };
    Ok(commit_response(document, &applied))
}
