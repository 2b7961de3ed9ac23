//! `cache` and `cache/pins`: lists, pins and purges images in the pull-through cache.
//!
//! Responses are bounded and carry a cursor for the next request. No files are deleted here: each node deletes
//! a blob itself once no manifest references it.

mod list;
mod names;
mod purge;
mod recent;
mod registries;

use axum::response::Response;
use http::Uri;
use serde::Deserialize;
use trow_api_admin::types::cache::PinDocument;
use trow_api_spec::UpstreamImage;
use trow_raft_consensus::Metadata;
use trow_raft_types::Command;

use super::error::AdminError;
use super::metadata::{CONFIRM_FOR_CHANGE, SPREAD, change, changed};
use super::request::query;
pub(super) use list::list;
use names::image;
pub(super) use purge::purge;
pub(super) use registries::registries;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PinQuery {
    image: String,
}

/// Pins an image, whether or not it is cached yet.
pub(super) async fn pin(metadata: &Metadata, actor: &str, uri: &Uri) -> Result<Response, AdminError> {
    let image = image(&query::<PinQuery>(uri)?.image)?;
    set_pin(metadata, actor, &image, true).await
}

/// Removes a pin.
pub(super) async fn unpin(metadata: &Metadata, actor: &str, uri: &Uri) -> Result<Response, AdminError> {
    let image = image(&query::<PinQuery>(uri)?.image)?;
    let view = metadata.read(CONFIRM_FOR_CHANGE).await?;
    if !view.is_pinned(image.name.as_stored(), &image.reference)? {
        return Err(AdminError::NotFound(format!("{image} is not pinned: see `trow cache list`")));
    }
    drop(view);
    set_pin(metadata, actor, &image, false).await
}

async fn set_pin(
    metadata: &Metadata,
    actor: &str,
    image: &UpstreamImage,
    pinned: bool,
) -> Result<Response, AdminError> {
    let pin = vec![(image.name.as_stored().clone(), image.reference.clone())];
    let (add, remove) = if pinned { (pin, Vec::new()) } else { (Vec::new(), pin) };
    let applied = change(metadata, actor, Command::SetPins { add, remove }).await?;
    metadata.wait_applied_everywhere(applied.index, SPREAD).await;
    tracing::info!(%image, pinned, index = applied.index, "cache pins updated");
    let document = PinDocument { image: image.to_string(), pinned, log_id: applied.index };
    Ok(changed(document, &applied))
}
