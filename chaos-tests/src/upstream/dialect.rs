//! The ways in which third-party registries deviate from the standard responses, according to their source and docs.

use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderName, LINK, WWW_AUTHENTICATE};
use serde_json::json;

use super::Guard;
use super::reply::Reply;
use super::request_log::{Kind, LoggedRequest};
use super::serve::parts;
use super::storage::{Object, Storage};

/// The page size of the registries that always use pages. The real ones have 100 entries.
const PAGE: usize = 2;

/// A registry to imitate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Harbor 2.3 to 2.7. The catalog takes no token, and unknown repositories and the referrers API are 401.
    Harbor,
    /// distribution 2.8. A full page of the catalog links to the next even if that is empty.
    Distribution,
    /// zot 1.4. Referrers are 404 if there are none.
    Zot,
    /// GitLab. Both lists have pages, an unknown repository is 401, and an unknown path is a web page. The unlisted
    /// tag `sha256-HEX` resolves to the manifest `sha256:HEX`.
    GitLab,
    /// Amazon ECR. Lists are unsorted text with absolute, opaque links, and manifests have no digest header.
    Ecr,
    /// Nexus. Links are absolute, and the referrers API is 400.
    Nexus,
    /// Quay. The catalog takes any token and has opaque links, and the token service knows only repository scopes.
    Quay,
    /// A virtual repository of Artifactory. Whatever does not exist is 403.
    Artifactory,
    /// Gitea. Tags ignore case, each page with entries links to the next, and there is no referrers API.
    Gitea,
    /// Trow up to 0.6. Lists have no order, and include cached images and untagged manifests.
    Trow0,
}

impl Dialect {
    /// Converts the standard response to a request for `host`.
    pub(super) fn rewrite(
        self,
        seen: &LoggedRequest,
        host: &str,
        storage: &Storage,
        mut reply: Reply,
    ) -> Reply {
        let (kind, repo, last) = parts(seen.path());
        let is_unknown = !storage.names().iter().any(|name| name == repo);
        match (self, kind, reply.status.as_u16()) {
            (Dialect::Harbor, Kind::Catalog, _) => harbor_catalog(seen, storage),
            (Dialect::Harbor, Kind::Referrers, _) => {
                let message = format!("un-recognized request: GET {}", seen.path());
                let errors = json!({"errors": [{"code": "UNAUTHORIZED", "message": message}]});
                Reply::json(StatusCode::UNAUTHORIZED, &errors).with(WWW_AUTHENTICATE, "")
            }
            (Dialect::Harbor | Dialect::GitLab, Kind::Manifest | Kind::Blob | Kind::Tags, 404)
                if is_unknown =>
            {
                Reply::error(401, "UNAUTHORIZED").with(WWW_AUTHENTICATE, "")
            }
            (Dialect::Quay, Kind::Token, 200) if seen.target.contains("scope=registry") => {
                Reply::error(400, "INVALID_REQUEST")
            }
            (Dialect::Quay, Kind::Catalog, 401) => match &seen.authorization {
                Some(header) if header.starts_with("Bearer ") => {
                    self.list(seen, host, "repositories", storage.names())
                }
                _ => reply.with(WWW_AUTHENTICATE, &format!("Bearer realm=\"http://{host}{}\"", Guard::REALM)),
            },
            (Dialect::Artifactory, Kind::Manifest | Kind::Blob, 404) => Reply::error(403, "UNAUTHORIZED"),
            (Dialect::GitLab | Dialect::Gitea, Kind::Manifest, 404) => {
                let alias =
                    if self == Dialect::Gitea { last.to_lowercase() } else { last.replacen('-', ":", 1) };
                match storage.find_manifest(repo, &alias) {
                    Some((digest, manifest)) => {
                        Reply::of(StatusCode::OK, &manifest.media, Object::Plain(manifest.bytes))
                            .with(HeaderName::from_static("docker-content-digest"), &digest)
                    }
                    None => reply,
                }
            }
            (_, Kind::Catalog, 200) => {
                let cached = (self == Dialect::Trow0).then(|| "f/docker/library/nginx".to_owned());
                self.list(seen, host, "repositories", storage.names().into_iter().chain(cached).collect())
            }
            (_, Kind::Tags, 200) => {
                let (mut tags, untagged) = storage.references(repo);
                tags.extend(untagged.into_iter().filter(|_| self == Dialect::Trow0));
                self.list(seen, host, "tags", tags)
            }
            (Dialect::Distribution | Dialect::Gitea | Dialect::Trow0, Kind::Referrers, 200) => {
                text(404, "text/plain")
            }
            (Dialect::GitLab, Kind::Referrers, 200) => text(404, "text/html"),
            (Dialect::Nexus, Kind::Referrers, 200) => text(400, "text/html"),
            (Dialect::Zot, Kind::Referrers, 200)
                if storage.referrers(repo, last, None)["manifests"] == json!([]) =>
            {
                Reply::error(404, "MANIFEST_UNKNOWN")
            }
            (Dialect::Ecr, Kind::Manifest, 200) => {
                reply.head.remove(HeaderName::from_static("docker-content-digest"));
                reply
            }
            _ => reply,
        }
    }

    /// Returns the requested page of a sorted list.
    fn list(self, seen: &LoggedRequest, host: &str, field: &str, mut all: Vec<String>) -> Reply {
        let size = match self {
            Dialect::Distribution if field == "repositories" => PAGE,
            Dialect::GitLab | Dialect::Ecr | Dialect::Nexus | Dialect::Quay | Dialect::Gitea => PAGE,
            _ => usize::MAX,
        };
        if matches!(self, Dialect::Ecr | Dialect::Trow0) {
            all.reverse();
        }
        let cursor = |name: &str| match self {
            Dialect::Ecr | Dialect::Quay => {
                format!("{}%2B%3D", name.bytes().map(|byte| format!("{byte:x}")).collect::<String>())
            }
            _ => name.replace('/', "%2F"),
        };
        let last = seen.target.split(['?', '&']).find_map(|pair| pair.strip_prefix("last="));
        let start = match last.map(|last| all.iter().position(|name| cursor(name) == last)) {
            None => 0,
            Some(Some(index)) => index + 1,
            Some(None) => return Reply::error(400, "UNSUPPORTED"),
        };
        let page: Vec<&String> = all[start..].iter().take(size).collect();
        let mut reply =
            Reply::json(StatusCode::OK, &json!({ field: Some(&page).filter(|page| !page.is_empty()) }));
        if self == Dialect::Ecr {
            reply = reply.with(CONTENT_TYPE, "text/plain; charset=utf-8");
        }
        let has_more = start + page.len() < all.len()
            || (self == Dialect::Distribution && page.len() == size)
            || self == Dialect::Gitea;
        let Some(last) = page.last().filter(|_| has_more) else { return reply };
        let origin = if matches!(self, Dialect::Ecr | Dialect::Nexus) {
            format!("http://{host}")
        } else {
            String::new()
        };
        reply.with(LINK, &format!("<{origin}{}?last={}&n={size}>; rel=\"next\"", seen.path(), cursor(last)))
    }
}

/// Harbor lists only the repositories that have a tag.
fn harbor_catalog(seen: &LoggedRequest, storage: &Storage) -> Reply {
    if !seen.authorization.as_deref().is_some_and(|header| header.starts_with("Basic ")) {
        return Reply::error(401, "UNAUTHORIZED").with(WWW_AUTHENTICATE, "Basic realm=\"harbor\"");
    }
    let tagged: Vec<_> =
        storage.names().into_iter().filter(|name| !storage.references(name).0.is_empty()).collect();
    Reply::json(StatusCode::OK, &json!({ "repositories": tagged }))
}

fn text(status: u16, media_type: &str) -> Reply {
    Reply::of(StatusCode::from_u16(status).expect("a status"), media_type, Object::Plain("not found".into()))
}
