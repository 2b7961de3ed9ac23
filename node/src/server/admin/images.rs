//! Management of pushed images: deletion, undelete, retention and garbage collection.

mod delete;
mod gc;
mod history;
mod purge;
mod retention;
mod target;
mod undelete;

use axum::body::Body;
use axum::response::Response;
use http::{Method, Uri};
use trow_api_admin::types::gc::Untagged;
use trow_api_oci::registry::cached_count::CachedCount;
use trow_api_policy::access::Permissions;
use trow_raft_consensus::Metadata;
use trow_raft_types::command::RECLAIM_LEVEL;

use super::error::AdminError;
use super::json;
use super::metadata::SPREAD;
use super::request::query;
use crate::blobs::removal::peers::AskMembers;
use crate::reclaim::steps::Steps;
use crate::reclaim::{Meter, Settings, untagged};
pub(super) use delete::first_immutable;
pub(super) use target::unknown;

/// The handler for the routes under `gc`, `images` and `retention`. Cheap to clone.
#[derive(Clone)]
pub struct Images {
    metadata: Metadata,
    settings: Settings,
    meter: Meter,
    untagged: CachedCount<Untagged>,
    files: AskMembers,
}

impl Images {
    /// Creates the handler with this node's settings.
    pub fn new(metadata: Metadata, settings: Settings, meter: Meter, files: AskMembers) -> Images {
        Images { metadata, settings, meter, files, untagged: CachedCount::new(untagged::count) }
    }

    /// Returns this node's `gc.grace`.
    pub(super) fn grace(&self) -> std::time::Duration {
        self.settings.grace
    }

    /// Returns the data referenced by untagged manifests, or `None` while it is being counted.
    pub(super) async fn untagged(&self) -> Option<Untagged> {
        self.untagged.get(&self.metadata, SPREAD).await
    }

    pub(super) async fn answer(
        &self,
        rights: &Permissions,
        method: &Method,
        path: &str,
        uri: &Uri,
        body: Body,
    ) -> Result<Response, AdminError> {
        let (metadata, settings) = (&self.metadata, self.settings);
        let (actor, rules) = (rights.caller().name(), rights.rules());
        let steps = &Steps::of_request(metadata, actor);
        let changes = method != Method::GET && path != "retention/plan";
        if changes {
            metadata.check_level(RECLAIM_LEVEL)?;
        }
        let answer = match (method.as_str(), path) {
            ("GET", "gc") => json(gc::status(steps, settings, &self.untagged, &self.files).await?),
            ("GET", "gc/files") => json(gc::files(steps, &self.files).await?),
            ("POST", "gc/delete-unknown") => json(gc::delete_unknown(steps, &self.files).await?),
            ("GET", "gc/untagged") => json(self.untagged().await),
            ("POST", "gc/run") => json(gc::run(steps, settings, &self.meter, query(uri)?).await?),
            ("DELETE", "images") | ("POST", "images/purge") if !settings.may_delete => {
                return Err(AdminError::Conflict("deletion is disabled: registry.delete = false".to_owned()));
            }
            ("DELETE", "images") => json(delete::delete(steps, rules, query(uri)?).await?),
            ("POST", "images/purge") => json(purge::purge(steps, rules, query(uri)?).await?),
            ("GET", "images/purge") => json(steps.read(purge::holders).await?),
            ("POST", "images/undelete") => json(undelete::undelete(steps, query(uri)?).await?),
            ("GET", "images/history") => json(history::history(steps, query(uri)?).await?),
            ("POST", "images/restore") => json(history::restore(steps, rules, query(uri)?).await?),
            ("GET", "images/users") => json(retention::users(steps, settings, query(uri)?).await?),
            ("GET", "retention") => json(retention::get(metadata).await?),
            ("PUT", "retention") => retention::set(metadata, actor, settings, query(uri)?, body).await?,
            ("GET", "retention/plan") => json(retention::plan(steps, settings, query(uri)?, None).await?),
            ("POST", "retention/plan") => {
                json(retention::plan(steps, settings, query(uri)?, Some(body)).await?)
            }
            (
                _,
                "gc" | "gc/untagged" | "gc/run" | "retention" | "retention/plan" | "images" | "images/purge",
            )
            | (_, "gc/files" | "gc/delete-unknown")
            | (_, "images/undelete" | "images/history" | "images/restore" | "images/users") => {
                return Err(AdminError::Method);
            }
            _ => return Err(AdminError::NoSuchPath),
        };
        if changes {
            let applied = *metadata.applied().borrow();
            metadata.wait_applied_everywhere(applied, SPREAD).await;
        }
        Ok(answer)
    }
}
