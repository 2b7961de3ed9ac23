//! `POST cache/warm`: prefetches images into the cache or onto every node, and streams the progress.

use std::convert::Infallible;

use axum::body::Body;
use futures::StreamExt as _;
use trow_api_admin::endpoints::cache::WarmCache;
use trow_api_admin::types::platform::Platform;
use trow_api_admin::types::warm::WarmRequest;
use trow_api_spec::image::imported;
use trow_api_spec::reference::is_registry_host;
use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::{ImageName, Prefixes, Repository, UpstreamImage};
use trow_cache::warm::{AllNodes, Platforms, WarmImage, Warmer};
use trow_raft_types::RepoName;

use super::error::AdminError;
use super::metadata::read_or_stale;
use super::request::Request;
use super::router::Scope;

/// The maximum request size in bytes.
const REQUEST_MAX: usize = 1 << 20;
/// The maximum number of images per request.
const IMAGES_MAX: usize = 1000;

/// The components that warm images.
pub struct Warming {
    /// Prefetches images from upstream registries.
    pub warmer: Warmer,
    /// Puts images on every node.
    pub all_nodes: AllNodes,
    /// `server.hostnames`.
    pub hostnames: Vec<String>,
    /// The repository prefixes that map to upstream registries.
    pub prefixes: Prefixes,
}

pub(crate) fn routes(routes: &mut Scope<'_, Warming>) {
    routes.add(warm);
}

/// Prefetches images. The response is an NDJSON stream that ends when all are done.
async fn warm(r: Request<WarmCache, Warming>) -> Result<Body, AdminError> {
    r.audited(("cache", "warm-started"), start(&r)).await
}

async fn start(r: &Request<WarmCache, Warming>) -> Result<Body, AdminError> {
    let head = &r.head;
    let bad = AdminError::BadRequest;
    let body = axum::body::to_bytes(r.body(), REQUEST_MAX).await;
    let body = body.map_err(|error| bad(format!("invalid request: {error}")))?;
    let asked: WarmRequest = serde_json::from_slice(&body).map_err(|error| bad(error.to_string()))?;
    if asked.images.is_empty() || asked.images.len() > IMAGES_MAX {
        return Err(bad(format!("specify between 1 and {IMAGES_MAX} images")));
    }
    let images: Result<Vec<UpstreamImage>, _> = asked.images.iter().map(|image| image.parse()).collect();
    let images = images.map_err(|error| bad(error.to_string()))?;
    let Warming { warmer, all_nodes, hostnames, prefixes } = &*r.state;
    let (warmer, images) = if asked.all_nodes {
        let (view, _) = read_or_stale(&r.metadata).await;
        let host = head.uri.authority().map(|authority| authority.as_str());
        let host = host.or_else(|| head.headers.get(http::header::HOST)?.to_str().ok());
        let hosts: Vec<_> = hostnames.iter().cloned().chain(host.map(str::to_owned)).collect();
        let resolver = RepositoryResolver::new(&hosts, prefixes);
        let exists = |repo: &RepoName| view.repo_exists(repo).unwrap_or(true);
        let images = asked.images.into_iter().zip(images).map(|(label, image)| {
            let repository =
                own_repository(&label, &resolver, exists).unwrap_or(Repository::Upstream(image.name));
            let imported = match &repository {
                Repository::Upstream(name) => {
                    imported::find(&view, name, &image.reference).unwrap_or_default()
                }
                Repository::Local(_) => None,
            };
            let repository = imported.map_or(repository, |(repo, _)| Repository::Local(repo));
            WarmImage { label, repository, reference: image.reference }
        });
        (warmer.on_all_nodes(all_nodes.clone()), images.collect())
    } else {
        (warmer.clone(), images.into_iter().map(WarmImage::from).collect())
    };
    let platforms: Result<Vec<Platform>, _> =
        asked.platforms.iter().map(|platform| platform.parse()).collect();
    let platforms = platforms.map_err(|error| bad(error.to_string()))?;
    let wanted = match (asked.all_platforms, platforms.is_empty()) {
        (true, true) => Platforms::All,
        (true, false) => return Err(bad("specify either all platforms or a list, not both".to_owned())),
        (false, true) => Platforms::Only(vec![Platform::current()]),
        (false, false) => Platforms::Only(platforms),
    };
    let line = |event| {
        let mut line = serde_json::to_vec(&event).unwrap_or_default();
        line.push(b'\n');
        Ok::<_, Infallible>(line)
    };
    let lines = warmer.warm(images, wanted).map(line);
    Ok(Body::from_stream(lines))
}

/// Returns the repository that `image` names in this registry. A name without a host counts if it is an upstream's
/// local name, or if the repository `exists`.
fn own_repository(
    image: &str,
    resolver: &RepositoryResolver,
    exists: impl Fn(&RepoName) -> bool,
) -> Option<Repository> {
    let resolve = |name: &ImageName| resolver.resolve(&name.path, &Namespace::Own).ok();
    let name: ImageName = image.parse().ok()?;
    if matches!(resolver.namespace(Some(name.host.as_str())), Ok(Namespace::Own)) {
        return resolve(&name);
    }
    // Any explicit host makes the parser keep the path as written.
    let repository = resolve(&format!("localhost/{image}").parse().ok()?)?;
    let has_host = image.split_once('/').is_some_and(|(first, _)| is_registry_host(first));
    match &repository {
        _ if has_host => None,
        Repository::Local(repo) if !exists(repo) => None,
        _ => Some(repository),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_refers_to_this_registry_by_its_host_or_by_an_existing_repository() {
        let resolver = RepositoryResolver::new(&["trow.example.com".to_owned()], &Default::default());
        let exists = |repo: &RepoName| ["team/app", "app", "quay.io/app"].contains(&repo.as_str());
        for (image, expected) in [
            ("team/app:v1", Some("team/app")),
            ("app", Some("app")),
            ("trow.example.com/team/new:v1", Some("team/new")),
            ("trow.example.com/f/quay.io/org/app", Some("f/quay.io/org/app")),
            ("f/docker.io/library/nginx:1", Some("f/docker.io/library/nginx")),
            ("nginx:1.29", None),
            ("docker.io/team/app:v1", None),
            ("quay.io/app", None),
        ] {
            let stored = own_repository(image, &resolver, exists).map(|repository| match repository {
                Repository::Local(repo) => repo.to_string(),
                Repository::Upstream(name) => name.as_stored().to_string(),
            });
            assert_eq!(stored.as_deref(), expected, "{image}");
        }
    }
}
