//! Dispatches requests for this registry's own content to their endpoints.

use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use http::Method;
use http::request::Parts;
use trow_api_spec::route::Route;
use trow_api_spec::{Error, Problem};
use trow_raft_consensus::Metadata;
use trow_raft_types::command::IMPORT_LEVEL;
use trow_raft_types::{Reference, RepoKind, RepoName};

use super::link_grace::LinkGrace;
use super::manifest::cache::{ManifestCache, ManifestKey};
use super::manifest::push::ManifestPush;
use super::metadata_reader::MetadataReader;
use super::mount::{Mount, MountSources};
use super::storage::Blobs;
use super::upload::{self, UploadRequest};
use super::{blob, manifest, referrers, tags};
use crate::auth::Sender;
use crate::http::body::RequestBody;
use crate::http::headers;
use crate::http::memory_budget::MemoryBudget;
use crate::http::metrics::HttpMetrics;
use crate::http::query::Query;
use crate::migration::{self, Migrations, Source};
use crate::registry::pulls::PullRecorder;
use crate::registry::quota::Quotas;

/// Memory budget for manifests being pushed, in bytes. Equal to the limit on in-flight proposals.
const MANIFEST_MEMORY: usize = trow_raft_types::limits::PROPOSALS_IN_FLIGHT;
/// How long a push waits for memory. Equal to the time that a proposal waits for a leader.
const MANIFEST_WAIT: Duration = Duration::from_secs(5);

/// Handles requests for this registry's own content.
pub(crate) struct Endpoints {
    pub(crate) metadata: Metadata,
    pub(crate) reader: MetadataReader,
    pub(crate) manifests: ManifestCache,
    pub(crate) link_grace: LinkGrace,
    pub(crate) pulls: Arc<PullRecorder>,
    pub(crate) quotas: Quotas,
    pub(crate) migrations: Migrations,
    pub(crate) blobs: Arc<dyn Blobs>,
    pub(crate) mount_sources: MountSources,
    pub(crate) metrics: HttpMetrics,
    pub(crate) manifest_memory: MemoryBudget,
    /// `registry.sparse`.
    pub(crate) sparse: bool,
    /// `registry.delete`.
    pub(crate) delete: bool,
}

/// Creates the memory budget for manifests being pushed.
pub(crate) fn manifest_memory() -> MemoryBudget {
    MemoryBudget::new("manifest", Problem::ManifestTooLarge, MANIFEST_MEMORY, MANIFEST_WAIT)
}

impl Endpoints {
    /// Handles a request for `route`.
    pub(crate) async fn handle(
        &self,
        sender: &Sender,
        route: Route,
        head: &Parts,
        query: &Query,
        body: RequestBody,
    ) -> Result<Response, Error> {
        let reads = head.method == Method::GET || head.method == Method::HEAD;
        // Both other paths are boxed, so that pulls do not copy a future large enough for them.
        if !reads || !matches!(route, Route::Manifest(..) | Route::Blob(..)) {
            return Box::pin(self.handle_non_pull(sender, route, head, query, body)).await;
        }
        match self.pull(sender, &route, head).await {
            Err(miss) if matches!(miss.problem(), Problem::ManifestUnknown | Problem::BlobUnknown) => {
                Box::pin(self.relay(sender, &route, head, miss)).await
            }
            response => response,
        }
    }

    async fn pull(&self, sender: &Sender, route: &Route, head: &Parts) -> Result<Response, Error> {
        let (reader, request, is_head) = (&self.reader, &head.headers, head.method == Method::HEAD);
        match route {
            Route::Manifest(repo, reference) => {
                let pulls = self.pulls.counts(sender, request).then_some(&*self.pulls);
                manifest::get(
                    reader,
                    &self.manifests,
                    pulls,
                    ManifestKey { repo, reference },
                    request,
                    is_head,
                )
                .await
            }
            Route::Blob(repo, digest) if is_head => {
                blob::head(reader, &self.link_grace, (repo, digest), request).await
            }
            Route::Blob(repo, digest) => {
                blob::get(reader, &self.blobs, &self.metrics, (repo, digest), request).await
            }
            other => Err(Error::method_not_allowed(other.methods(), &head.method)),
        }
    }

    /// Serves a pull that has missed from the repository's old registry, if it is being migrated.
    async fn relay(
        &self,
        sender: &Sender,
        route: &Route,
        head: &Parts,
        miss: Error,
    ) -> Result<Response, Error> {
        let source = route.repo().map(|repo| self.source(repo, head)).transpose()?.flatten();
        let relayed = match (source, route) {
            (Some(source), Route::Manifest(_, reference)) => {
                migration::pull::manifest(&*source, reference, head).await
            }
            // A client that is about to push then uploads the blob, instead of waiting for its copy.
            (_, Route::Blob(repo, _)) if head.method == Method::HEAD && sender.may_upload(repo) => {
                return Err(miss);
            }
            (Some(source), Route::Blob(_, digest)) => {
                migration::pull::blob(&*source, digest, head, &self.metrics).await
            }
            _ => return Err(miss),
        };
        match migration::tolerate(relayed)? {
            (Some(response), _) => Ok(response),
            (None, warning) => with_warning(self.pull(sender, route, head).await, warning),
        }
    }

    fn source(&self, repo: &RepoName, head: &Parts) -> Result<Option<Arc<dyn Source>>, Error> {
        Ok(if head.headers.contains_key(headers::REPLICATION) {
            None
        } else {
            self.migrations.source(repo)?
        })
    }

    /// Handles all requests except pulls.
    async fn handle_non_pull(
        &self,
        sender: &Sender,
        route: Route,
        head: &Parts,
        query: &Query,
        body: RequestBody,
    ) -> Result<Response, Error> {
        let (metadata, reader, request, method) = (&self.metadata, &self.reader, &head.headers, &head.method);
        let reads = method == Method::HEAD || method == Method::GET;
        let actor = sender.caller.name();
        if !reads
            && route.repo().is_some_and(RepoName::is_imported)
            && metadata.check_level(IMPORT_LEVEL).is_err()
        {
            let why = format!(
                "importing under upstream names requires feature level {IMPORT_LEVEL}: upgrade all nodes, and see \
                 `trow cluster status`"
            );
            return Err(Error::new(Problem::Unsupported, why));
        }
        let is_change = match &route {
            Route::Uploads(_) if method == Method::POST => !repairs_lost_blob(metadata, query)?,
            Route::Manifest(..) | Route::Blob(..) => method == Method::PUT || method == Method::DELETE,
            _ => false,
        };
        if is_change
            && route.repo().is_some_and(|repo| repo.kind() == RepoKind::Local)
            && let Some(rejection) = self.migrations.secondary_rejection()?
        {
            return Err(super::errors::from_rejection(rejection));
        }
        match route {
            Route::Catalog if reads => {
                self.with_progress(tags::catalog(reader, &sender.permissions, query).await?, None, head)
            }
            Route::Attachments if reads => {
                super::attachments::list(reader, metadata, &sender.permissions, query).await
            }
            // The source is read first, so that an entry that is copied meanwhile is in one of the two lists.
            Route::Tags(repo) if reads => {
                let (uncopied, warning) = match self.source(&repo, head)? {
                    Some(source) => migration::tolerate(source.tags().await)?,
                    None => Default::default(),
                };
                let list = with_warning(tags::list(reader, &repo, query, uncopied).await, warning)?;
                self.with_progress(list, Some(&repo), head)
            }
            Route::Referrers(repo, subject) if reads => {
                let (uncopied, warning) = match self.source(&repo, head)? {
                    Some(source) => migration::tolerate(source.referrers(&subject).await)?,
                    None => Default::default(),
                };
                with_warning(referrers::list(reader, &repo, &subject, query, uncopied).await, warning)
            }
            Route::Manifest(repo, reference) if method == Method::PUT => {
                let (sparse, memory) = (self.sparse, &self.manifest_memory);
                let push = ManifestPush {
                    reader,
                    metadata,
                    quotas: &self.quotas,
                    sparse,
                    deletes: self.delete,
                    memory,
                    repo: &repo,
                    sender,
                    source: self.migrations.source(&repo)?,
                };
                push.put(&reference, query, request, body).await
            }
            Route::Manifest(repo, reference) if method == Method::DELETE => {
                self.check_deletes(&repo, Some(&reference)).await?;
                manifest::delete(reader, metadata, &sender.permissions, (repo, reference), request).await
            }
            Route::Blob(repo, digest) if method == Method::DELETE => {
                self.check_deletes(&repo, None).await?;
                blob::delete(metadata, actor, repo, digest).await
            }
            Route::Uploads(repo) if method == Method::POST => {
                let has_space = match repairs_lost_blob(metadata, query)? {
                    true => Ok(()),
                    false => {
                        self.quotas
                            .check_upload(metadata, Some(sender), &repo, body.length.unwrap_or_default())
                            .await
                    }
                };
                // Mounting a blob that the quota already counts adds nothing to it.
                let mounted = query.get("mount").and_then(|digest| digest.parse().ok());
                if has_space.is_ok() || self.quotas.already_count(metadata, &repo, mounted)? {
                    let mount = Mount { reader, metadata, sources: &self.mount_sources, sender, repo: &repo };
                    if let Some(mounted) = mount.handle(query).await? {
                        return Ok(mounted);
                    }
                }
                has_space?;
                self.upload(&repo, actor).post(query, body).await
            }
            Route::Upload(repo, id) if method == Method::GET => {
                self.upload(&repo, actor).get(&upload::token(&id, query)?).await
            }
            Route::Upload(repo, id) if method == Method::PATCH => {
                self.upload(&repo, actor).patch(&upload::token(&id, query)?, request, body).await
            }
            Route::Upload(repo, id) if method == Method::PUT => {
                self.upload(&repo, actor).put(&upload::token(&id, query)?, query, request, body).await
            }
            Route::Upload(repo, id) if method == Method::DELETE => {
                self.upload(&repo, actor).cancel(&upload::token(&id, query)?).await
            }
            other => Err(Error::method_not_allowed(other.methods(), method)),
        }
    }

    fn upload<'a>(&'a self, repo: &'a RepoName, actor: &'a str) -> UploadRequest<'a> {
        UploadRequest { blobs: &*self.blobs, metrics: &self.metrics, repo, actor }
    }

    async fn check_deletes(&self, repo: &RepoName, reference: Option<&Reference>) -> Result<(), Error> {
        if !self.delete {
            return Err(Error::new(Problem::Unsupported, "deletion is disabled: registry.delete = false"));
        }
        self.migrations
            .prepare_deletion(repo, reference)
            .await
            .map_err(|why| Error::new(Problem::Migrating, why))
    }

    /// Tells a replication rule that the catalog, or the tag list of `repo`, omits what a migration has not copied.
    fn with_progress(
        &self,
        mut list: Response,
        repo: Option<&RepoName>,
        head: &Parts,
    ) -> Result<Response, Error> {
        let progress = match repo {
            _ if !head.headers.contains_key(headers::REPLICATION) => None,
            Some(repo) => self.migrations.source(repo)?.map(|source| source.progress()),
            None => self.migrations.progress()?,
        };
        if let Some(progress) = progress {
            headers::put(&mut list, headers::MIGRATION, progress.as_str());
        }
        Ok(list)
    }
}

/// Adds the reason why the source of a migration could not be consulted, if there is one.
fn with_warning(result: Result<Response, Error>, warning: Option<String>) -> Result<Response, Error> {
    let Some(warning) = warning else { return result };
    let mut response = result.into_response();
    headers::stale(&mut response, Some(&warning));
    Ok(response)
}

/// Returns whether a POST uploads a lost blob in a single request. Requests with `mount` are excluded, because
/// they could open a session for any blob.
fn repairs_lost_blob(metadata: &Metadata, query: &Query) -> Result<bool, Error> {
    let digest = query.get("digest").filter(|_| query.get("mount").is_none());
    let Some(digest) = digest.and_then(|digest| digest.parse().ok()) else { return Ok(false) };
    Ok(metadata.local().blob(&digest)?.is_some_and(|blob| blob.lost))
}
