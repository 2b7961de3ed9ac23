//! Parses request paths according to the distribution-spec's "Endpoints" table.
//!
//! The framework's path patterns are not used. Repository names contain slashes and may resemble endpoint paths
//! (`a/blobs/uploads`), so paths are matched from the end. A path is split before it is percent-decoded, so
//! that an encoded slash does not separate segments.

use http::Method;
use trow_raft_types::{Digest, Reference, RepoName};

use crate::error::{Error, Problem};
use crate::text::{decode, excerpt, parse_digest};
use crate::upload_token::{self, UploadToken};
use crate::upstream_name::normalized;

/// A `/v2` endpoint with its path parameters, which are parsed but not looked up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// `/v2/` (end-1).
    Base,
    /// `/v2/_catalog`.
    Catalog,
    /// `/v2/_trow/ext/attachments`.
    Attachments,
    /// `/v2/_oci/ext/discover`.
    Extensions,
    /// `/v2/token`.
    Token,
    /// `/v2/<name>/blobs/<digest>` (end-2, end-10).
    Blob(RepoName, Digest),
    /// `/v2/<name>/blobs/uploads/` (end-4, end-11).
    Uploads(RepoName),
    /// `/v2/<name>/blobs/uploads/<id>` (end-5, end-6, end-13, end-14).
    Upload(RepoName, String),
    /// `/v2/<name>/manifests/<reference>` (end-3, end-7, end-9).
    Manifest(RepoName, Reference),
    /// `/v2/<name>/tags/list` (end-8).
    Tags(RepoName),
    /// `/v2/<name>/referrers/<digest>` (end-12).
    Referrers(RepoName, Digest),
}

impl Route {
    /// Parses a URL path that is still percent-encoded.
    ///
    /// # Errors
    /// `NoSuchPath` if no endpoint matches, or otherwise the code for the malformed parameter.
    pub fn parse(method: &Method, path: &str) -> Result<Route, Error> {
        let rest = match path.strip_prefix("/v2") {
            Some("" | "/") => return Ok(Route::Base),
            Some(rest) => rest.strip_prefix('/').ok_or_else(|| no_such_path(path))?,
            None => return Err(no_such_path(path)),
        };
        let segments: Vec<_> = rest.split('/').map(decode).collect::<Option<_>>().ok_or_else(|| {
            Error::new(
                Problem::NameInvalid,
                "the path must be percent-encoded UTF-8 without control characters",
            )
            .detail(serde_json::json!({ "path": excerpt(path) }))
        })?;
        let segments: Vec<&str> = segments.iter().map(AsRef::as_ref).collect();
        match segments.as_slice() {
            ["_catalog"] => Ok(Route::Catalog),
            ["_oci", "ext", "discover"] => Ok(Route::Extensions),
            ["_trow", "ext", "attachments"] => Ok(Route::Attachments),
            ["token"] => Ok(Route::Token),
            [name @ .., "tags", "list"] => Ok(Route::Tags(repo(name)?)),
            [name @ .., "blobs", "uploads"] | [name @ .., "blobs", "uploads", ""] => {
                Ok(Route::Uploads(repo(name)?))
            }
            [name @ .., "blobs", "uploads", id] => upload(name, id),
            [name @ .., "blobs", digest] => Ok(Route::Blob(repo(name)?, parse_digest(digest)?)),
            [name @ .., "referrers", digest] => Ok(Route::Referrers(repo(name)?, parse_digest(digest)?)),
            [name @ .., "manifests", reference] => {
                Ok(Route::Manifest(repo(name)?, parse_reference(method, reference)?))
            }
            // Names cannot contain a colon, so this was meant as a digest, but it contains slashes.
            [.., "blobs" | "manifests" | "referrers", digest, _] | [.., digest, _, _]
                if digest.contains(':') =>
            {
                parse_digest(digest).and(Err(no_such_path(path)))
            }
            _ => Err(no_such_path(path)),
        }
    }

    /// Returns the endpoint's metrics label.
    pub fn label(&self) -> &'static str {
        match self {
            Route::Base => "base",
            Route::Catalog | Route::Attachments => "catalog",
            Route::Extensions => "extensions",
            Route::Token => "token",
            Route::Blob(..) => "blob",
            Route::Uploads(..) => "uploads",
            Route::Upload(..) => "upload",
            Route::Manifest(..) => "manifest",
            Route::Tags(..) => "tags",
            Route::Referrers(..) => "referrers",
        }
    }

    /// Returns the repository, if the path has one.
    pub fn repo(&self) -> Option<&RepoName> {
        match self {
            Route::Base | Route::Catalog | Route::Attachments | Route::Extensions | Route::Token => None,
            Route::Blob(repo, _)
            | Route::Uploads(repo)
            | Route::Upload(repo, _)
            | Route::Manifest(repo, _)
            | Route::Tags(repo)
            | Route::Referrers(repo, _) => Some(repo),
        }
    }

    /// Returns the endpoint's methods, for the `Allow` header.
    pub fn methods(&self) -> &'static str {
        match self {
            Route::Base
            | Route::Catalog
            | Route::Attachments
            | Route::Extensions
            | Route::Tags(_)
            | Route::Referrers(..) => "GET, HEAD",
            Route::Token => "GET, HEAD, POST",
            Route::Blob(..) => "GET, HEAD, DELETE",
            Route::Uploads(_) => "POST",
            Route::Upload(..) => "GET, PATCH, PUT, DELETE",
            Route::Manifest(..) => "GET, HEAD, PUT, DELETE",
        }
    }
}

fn repo(segments: &[&str]) -> Result<RepoName, Error> {
    let name = segments.join("/");
    // An encoded slash must not split a component. Re-encoding it as %2F makes the name invalid.
    let name = if segments.iter().any(|part| part.contains('/')) { name.replace('/', "%2F") } else { name };
    normalized(&name).parse().map_err(|why: trow_raft_types::name::InvalidRepoName| {
        Error::new(Problem::NameInvalid, why.to_string())
            .detail(serde_json::json!({ "name": excerpt(&name) }))
    })
}

fn upload(name: &[&str], id: &str) -> Result<Route, Error> {
    let repo = repo(name)?;
    // A malformed ID cannot belong to any session.
    let token = UploadToken::new(id, "").ok_or_else(|| {
        upload_token::unknown().detail(serde_json::json!({ "name": &repo, "upload": excerpt(id) }))
    })?;
    Ok(Route::Upload(repo, token.id().to_owned()))
}

fn parse_reference(method: &Method, text: &str) -> Result<Reference, Error> {
    if text.contains(':') {
        return parse_digest(text).map(Reference::Digest);
    }
    text.parse().map(Reference::Tag).map_err(|why: trow_raft_types::name::InvalidTag| {
        // An invalid tag cannot exist, so reads report it as not found.
        let problem = if method == Method::PUT { Problem::ManifestInvalid } else { Problem::ManifestUnknown };
        Error::new(problem, why.to_string()).detail(serde_json::json!({ "tag": excerpt(text) }))
    })
}

/// Returns the 404 error for a path that matches no endpoint.
pub fn no_such_path(path: &str) -> Error {
    Error::new(Problem::NoSuchPath, "the path is not an endpoint of the OCI distribution API")
        .detail(serde_json::json!({ "path": excerpt(path) }))
}

#[cfg(test)]
mod tests;
