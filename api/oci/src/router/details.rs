//! The response headers that tell `trow export` and `trow import` who can pull a manifest and who can replace it.

use axum::response::Response;
use trow_api_policy::access::{Caller, Permissions, Verb};
use trow_api_spec::UpstreamName;
use trow_api_spec::image::imported;
use trow_api_spec::route::Route;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName, Visibility};

use super::target::Target;
use crate::auth::AccessRequest;
use crate::http::headers;
use crate::imports::{self, WithImports};

/// The inputs that the headers depend on.
pub(super) struct Details<'a> {
    pub(super) view: View,
    pub(super) upstreams: &'a WithImports,
    pub(super) permissions: &'a Permissions,
    pub(super) access: &'a AccessRequest,
}

impl Details<'_> {
    /// Adds the headers to the response for `route`, which may be an error.
    pub(super) fn add(
        &self,
        route: &Route,
        target: &Target,
        response: &mut Response,
    ) -> Result<(), StateError> {
        headers::put(response, headers::FEATURE_LEVEL, &self.view.level()?.to_string());
        if matches!(target, Target::Own(Some(_))) {
            headers::put(response, headers::OWN_HOST, "true");
        }
        if self.access.is_open() {
            headers::put(response, headers::OPEN_REGISTRY, "true");
        }
        let Route::Manifest(repo, reference) = route else { return Ok(()) };
        let (stored_in, upstream, access) = match target {
            Target::UpstreamRepository(name) => {
                let found = imported::find(&self.view, name, reference)?;
                (found.map(|(repo, _)| repo), Some(name.clone()), "denied")
            }
            _ => (Some(repo.clone()), UpstreamName::from_imported(repo), self.write_access(repo, reference)),
        };
        headers::put(response, headers::WRITE_ACCESS, access);

        let Some(digest) = headers::served_digest(response) else { return Ok(()) };
        if let Some(repo) = &stored_in
            && self.view.manifest(repo, &digest)?.is_some_and(|row| row.marks.is_sparse)
        {
            headers::put(response, headers::SPARSE, "true");
        }
        let visibility = match upstream {
            Some(name) => self.upstream_visibility(&name, stored_in.as_ref(), &digest)?,
            None => self.visibility_by_policy(repo),
        };
        headers::put(response, headers::VISIBILITY, visibility.as_str());
        Ok(())
    }

    fn write_access(&self, repo: &RepoName, reference: &Reference) -> &'static str {
        match reference {
            _ if !self.permissions.may(Verb::Create, repo) => "denied",
            Reference::Tag(tag) if self.permissions.rules().immutable_tags(repo).contains(tag) => "immutable",
            _ if !self.permissions.may(Verb::Push, repo) => "create-only",
            _ => "allowed",
        }
    }

    fn upstream_visibility(
        &self,
        name: &UpstreamName,
        imported_in: Option<&RepoName>,
        digest: &Digest,
    ) -> Result<Visibility, StateError> {
        let own = imports::visibility(
            &self.view,
            self.upstreams.cache(),
            name,
            (imported_in, digest),
            self.access.public_imports_until(),
        )?;
        Ok(own.max(self.visibility_by_policy(name.as_stored())))
    }

    fn visibility_by_policy(&self, repo: &RepoName) -> Visibility {
        match self.permissions.rules().permissions(Caller::Anonymous).may(Verb::Pull, repo) {
            true => Visibility::Public,
            false => Visibility::Restricted,
        }
    }
}
