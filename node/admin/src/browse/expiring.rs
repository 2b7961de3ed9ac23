//! `GET images/expiring`: the images of one repository that the retention policy is about to delete.

use std::time::SystemTime;

use axum::response::Response;
use trow_api_admin::endpoints::repository::ListExpiringImages;
use trow_api_admin::types::images::ExpiringImages;
use trow_api_admin::types::target::Target;
use trow_api_policy::retention::RetentionPolicy;
use trow_api_policy::retention::immutable::ImmutableTags;
use trow_api_policy::retention::plan::{Clock, plan};
use trow_blobs::gc::Settings;
use trow_raft_state::{StateError, View};
use trow_raft_types::Reference;

use super::{PAGE_MAX, Repositories, Viewer, serve};
use crate::images::retention::{deletes, planned};
use crate::request::Request;

pub(crate) async fn list(
    request: Request<ListExpiringImages, Repositories>,
) -> Result<ExpiringImages, Response> {
    let (state, viewer) = (&request.state, Viewer::new(request.permissions.clone()));
    serve(&request, &viewer, async {
        let ListExpiringImages { name } = request.parameters()?;
        viewer.check(&name.repo)?;
        let (settings, with_untagged) = (state.images.settings, viewer.sees_untagged(&name.repo));
        state.browse.is_stale().await;
        Ok(state.browse.read(move |view| read(view, &name, settings, with_untagged)).await?)
    })
    .await
}

fn read(
    view: &View,
    name: &Target,
    settings: Settings,
    with_untagged: bool,
) -> Result<ExpiringImages, StateError> {
    let rules = RetentionPolicy::load(view)?;
    if !deletes(&rules, settings) {
        return Ok(ExpiringImages::default());
    }
    let mut named: Vec<Reference> = name.reference.iter().cloned().collect();
    if let Some(Reference::Digest(digest)) = &name.reference {
        named.extend(view.tags_of(&name.repo, digest)?.into_iter().map(Reference::Tag));
    }
    named.sort();
    let clock = Clock { now: SystemTime::now(), grace: settings.grace };
    let mut due = plan(view, &rules, &ImmutableTags::load(view)?, &name.repo, clock)?.due;
    due.retain(|one| match named.is_empty() {
        true => with_untagged || matches!(one.reference, Reference::Tag(_)),
        false => named.binary_search(&one.reference).is_ok(),
    });
    due.sort_by_key(|one| (one.notice_remaining, matches!(one.reference, Reference::Digest(_))));
    let total = due.len() as u64;
    Ok(ExpiringImages {
        due: due.into_iter().take(PAGE_MAX).map(|one| planned(&name.repo, one)).collect(),
        total,
    })
}
