//! Mounts a blob of another repository (end-11), so that a client need not send it.
//!
//! If there is nothing to mount, the client is told to upload the blob.

use std::sync::Arc;

use axum::response::Response;
use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::text::parse_digest;
use trow_api_spec::upstream_name::normalized;
use trow_api_spec::{Error, Problem, Repository, UpstreamName};
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::{Command, Digest, RepoName};

use super::blob::visible;
use super::metadata_reader::MetadataReader;
use super::propose::propose;
use crate::auth::Sender;
use crate::http::headers;
use crate::http::query::Query;
use crate::proxy::Upstreams;

/// Where blobs can be mounted from: our own repositories, and what is cached of upstreams.
pub(crate) struct MountSources {
    pub(crate) resolver: RepositoryResolver,
    pub(crate) upstreams: Arc<dyn Upstreams>,
}

/// A request that may mount a blob into `repo`.
pub(super) struct Mount<'a> {
    pub(super) reader: &'a MetadataReader,
    pub(super) metadata: &'a Metadata,
    pub(super) sources: &'a MountSources,
    pub(super) sender: &'a Sender,
    pub(super) repo: &'a RepoName,
}

impl Mount<'_> {
    /// 201 if the request asks for a mount and the blob could be mounted. None if it must be uploaded.
    pub(super) async fn answer(&self, query: &Query) -> Result<Option<Response>, Error> {
        let Some(digest) = query.get("mount") else { return Ok(None) };
        let digest = parse_digest(digest)?;
        let index = self.mount(&digest, query.get("from")).await?;
        Ok(index.map(|index| headers::created(self.repo, "blobs", &digest, index)))
    }

    /// The index of the log entry that mounted the blob.
    async fn mount(&self, digest: &Digest, from: Option<&str>) -> Result<Option<u64>, Error> {
        let source = match from {
            Some(name) => match self.source(name) {
                Some(Repository::Own(name)) => {
                    self.reader
                        .by_digest(|view| Ok(visible(view, &name, digest)?.map(|_| name.clone())))
                        .await?
                }
                Some(Repository::Upstream(name)) => return Ok(self.mount_cached(&name, digest).await),
                None => return Ok(None),
            },
            // Any repository that the sender may pull from will do.
            None => {
                let look = |view: &View| {
                    let mut repos = view.repos_of(digest)?.into_iter();
                    match repos.find(|name| self.sender.may_pull(name, name)) {
                        Some(name) => Ok(visible(view, &name, digest)?.map(|_| name)),
                        None => Ok(None),
                    }
                };
                self.reader.by_digest(look).await?
            }
        };
        let Some(from) = source.value else { return Ok(None) };
        let command = Command::MountBlob { from, to: self.repo.clone(), digest: *digest };
        match propose(self.metadata, &self.sender.name, command).await {
            Ok(index) => Ok(Some(index)),
            // It was deleted in between.
            Err(error)
                if matches!(error.problem(), Problem::ManifestUnknown | Problem::ManifestBlobUnknown) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// The repository that the client names as the source. None if it cannot be one here, as when clients name one of
    /// another registry that had this address before, or if the sender may not pull from it.
    fn source(&self, name: &str) -> Option<Repository> {
        let written = normalized(name).parse::<RepoName>().ok()?;
        self.sources.resolver.resolve(&written, &Namespace::Own).ok().filter(|source| match source {
            Repository::Own(name) => self.sender.may_pull(&written, name),
            Repository::Upstream(name) => self.sender.may_pull(&written, name.as_stored()),
        })
    }

    /// Mounts a blob from the cache of an upstream. It is first made as durable as an upload: a write quorum
    /// confirms that it has stored the blob.
    async fn mount_cached(&self, name: &UpstreamName, digest: &Digest) -> Option<u64> {
        if !self.sender.rights.has_name() && self.sources.upstreams.needs_user(name) {
            return None;
        }
        let (size, evidence) = self.sources.upstreams.hold(name, digest).await?;
        let command = Command::CommitBlob { repo: self.repo.clone(), digest: *digest, size, evidence };
        match propose(self.metadata, &self.sender.name, command).await {
            Ok(index) => Some(index),
            Err(error) => {
                tracing::debug!(%digest, ?error, "failed to mount cached blob");
                None
            }
        }
    }
}
