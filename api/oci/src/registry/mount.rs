//! Cross-repository blob mounts (end-11), which save the client an upload.
//!
//! If the blob cannot be mounted, the client is told to upload it.

use std::sync::Arc;

use axum::response::Response;
use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::text::parse_digest;
use trow_api_spec::upstream_name::normalized;
use trow_api_spec::{Error, Problem, Repository, UpstreamName};
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::{Command, Digest, RepoName};

use super::blob::visible_size;
use super::metadata_reader::MetadataReader;
use super::propose::propose;
use crate::auth::Sender;
use crate::http::headers;
use crate::http::query::Query;
use crate::upstreams::Upstreams;

/// The sources of mounts: this registry's own repositories and the pull-through cache.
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
    /// Returns 201 if the request is a mount and it succeeded, or `None` if the blob must be uploaded.
    pub(super) async fn handle(&self, query: &Query) -> Result<Option<Response>, Error> {
        let Some(digest) = query.get("mount") else { return Ok(None) };
        let digest = parse_digest(digest)?;
        let index = self.mount(&digest, query.get("from")).await?;
        Ok(index.map(|index| headers::created(self.repo, "blobs", &digest, index)))
    }

    /// Mounts the blob and returns the index of the log entry, or `None` if it cannot be mounted.
    async fn mount(&self, digest: &Digest, from: Option<&str>) -> Result<Option<u64>, Error> {
        let source = match from {
            Some(name) => match self.source(name) {
                Some(Repository::Local(name)) => {
                    self.reader
                        .by_digest(|view| Ok(visible_size(view, &name, digest)?.map(|_| name.clone())))
                        .await?
                }
                Some(Repository::Upstream(name)) => {
                    let imported = name
                        .imported()
                        .filter(|_| self.sender.permissions.may_pull_private(name.as_stored()));
                    let look = |view: &View| match &imported {
                        Some(repo) => Ok(visible_size(view, repo, digest)?.map(|_| repo.clone())),
                        None => Ok(None),
                    };
                    match self.reader.local(look)? {
                        Some(found) => found,
                        None => return Ok(self.mount_cached(&name, digest).await),
                    }
                }
                None => return Ok(None),
            },
            // Any repository that the sender may pull from will do.
            None => {
                let look = |view: &View| {
                    let mut repos = view.repos_of(digest)?.into_iter();
                    match repos.find(|name| self.may_mount_from(name)) {
                        Some(name) => Ok(visible_size(view, &name, digest)?.map(|_| name)),
                        None => Ok(None),
                    }
                };
                self.reader.by_digest(look).await?
            }
        };
        let Some(from) = source.value else { return Ok(None) };
        let command = Command::MountBlob { from, to: self.repo.clone(), digest: *digest };
        match propose(self.metadata, self.sender.caller.name(), command).await {
            Ok(index) => Ok(Some(index)),
            // The blob was deleted concurrently.
            Err(error)
                if matches!(error.problem(), Problem::ManifestUnknown | Problem::ManifestBlobUnknown) =>
            {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns whether the sender may pull all blobs of `repo`. Some imported images require a login.
    fn may_mount_from(&self, repo: &RepoName) -> bool {
        let upstream = UpstreamName::from_imported(repo)
            .filter(|name| self.sender.permissions.may_pull_private(name.as_stored()));
        self.sender.may_pull(repo, repo)
            || upstream.is_some_and(|name| self.sender.may_pull(name.as_stored(), name.as_stored()))
    }

    /// Resolves the source repository. Returns `None` if the sender may not pull from it, or if the name is not
    /// valid here, as when a client names a repository of a registry that previously had this address.
    fn source(&self, name: &str) -> Option<Repository> {
        let written = normalized(name).parse::<RepoName>().ok()?;
        self.sources.resolver.resolve(&written, &Namespace::Own).ok().filter(|source| match source {
            Repository::Local(name) => self.sender.may_pull(&written, name),
            Repository::Upstream(name) => self.sender.may_pull(&written, name.as_stored()),
        })
    }

    /// Mounts a blob from the pull-through cache. The blob is first made as durable as an upload: a write quorum
    /// confirms that it has stored it.
    async fn mount_cached(&self, name: &UpstreamName, digest: &Digest) -> Option<u64> {
        if !self.sender.permissions.may_pull_private(name.as_stored())
            && self.sources.upstreams.requires_auth(name)
        {
            return None;
        }
        let (size, evidence) = self.sources.upstreams.make_durable(name, digest).await?;
        let command = Command::CommitBlob { repo: self.repo.clone(), digest: *digest, size, evidence };
        match propose(self.metadata, self.sender.caller.name(), command).await {
            Ok(index) => Some(index),
            Err(error) => {
                tracing::debug!(%digest, ?error, "failed to mount cached blob");
                None
            }
        }
    }
}
