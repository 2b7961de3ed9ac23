//! Looks up the repository or image that a request names.

use trow_api_admin::types::target::Target;
use trow_api_spec::image::resolve;
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::Digest;

use crate::error::AdminError;

/// Returns the manifests that the target currently resolves to.
pub(super) fn manifests(target: &Target, view: &View) -> Result<Vec<Digest>, StateError> {
    match &target.reference {
        Some(reference) => Ok(resolve(view, &target.repo, reference)?.into_iter().collect()),
        None => Page::all(|from| view.manifests_of(&target.repo, from)).map(|found| Ok(found?.0)).collect(),
    }
}

/// Returns the linked blobs if the target is a whole repository.
pub(super) fn links(target: &Target, view: &View) -> Result<Vec<Digest>, StateError> {
    match &target.reference {
        Some(_) => Ok(Vec::new()),
        None => Page::all(|from| view.links_of(&target.repo, from)).map(|found| Ok(found?.0)).collect(),
    }
}

pub(crate) fn not_found(target: &Target) -> AdminError {
    AdminError::NotFound(format!("{target} not found in this registry"))
}
