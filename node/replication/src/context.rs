//! The node's components that all rules use.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, Semaphore};
use trow_api_oci::Blobs;
use trow_api_oci::current_rules::CurrentRules;
use trow_api_oci::registry::quota::Quotas;
use trow_api_policy::access::AccessRules;
use trow_api_policy::replication::{ReplicationPolicy, Rule};
use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::{Prefixes, Repository};
use trow_blobs::repair::rate_limit::RateLimiter;
use trow_cache::upstream::remote::{Remote, RemoteSettings};
use trow_cache::upstream::{Purpose, ViaName};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RepoName, Tag};

use crate::error::CopyError;
use crate::metrics::RelayCounters;
use crate::repository::RecentTags;
use crate::secondary::inventory::Hashes;

/// The number of large blobs that a rule downloads at a time.
pub(crate) const DOWNLOADS: usize = 8;

/// The dependencies of replication.
pub struct ReplicationParts {
    /// The replicated metadata.
    pub metadata: Metadata,
    /// The cluster's blobs.
    pub blobs: Arc<dyn Blobs>,
    /// The access rules, which define the immutable tags.
    pub access: CurrentRules,
    /// The repository prefixes that map to upstream registries.
    pub prefixes: Prefixes,
    /// The remotes by name.
    pub remotes: BTreeMap<String, RemoteSettings>,
    /// The name by which this cluster recognizes its own requests.
    pub via: Option<ViaName>,
    /// Returns the disks of the members that have reported recently.
    pub disks: Box<dyn Fn() -> Vec<DiskSpace> + Send + Sync>,
}

/// The disk of a member.
pub struct DiskSpace {
    /// The member's name.
    pub node: String,
    /// The size in bytes.
    pub total: u64,
    /// The bytes that are free, or that cache eviction can free.
    pub available: u64,
}

pub(crate) struct Context {
    pub(crate) metadata: Metadata,
    pub(crate) blobs: Arc<dyn Blobs>,
    pub(crate) access: CurrentRules,
    pub(crate) remotes: BTreeMap<String, RemoteClients>,
    pub(crate) disks: Box<dyn Fn() -> Vec<DiskSpace> + Send + Sync>,
    pub(crate) quotas: Quotas,
    pub(crate) relayed: RelayCounters,
    /// Limits the downloads that pushes are waiting for.
    pub(crate) push_downloads: Arc<Semaphore>,
    pub(crate) hashes: Hashes,
    resolver: RepositoryResolver,
    /// The parsed policy and its revision.
    policy: Mutex<(u64, Arc<ReplicationPolicy>)>,
    blob_locks: Mutex<HashMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
}

pub(crate) struct RemoteClients {
    pub(crate) settings: RemoteSettings,
    pub(crate) background: Remote,
    pub(crate) relay: Remote,
    pub(crate) bandwidth: RateLimiter,
    /// The tag lists that explain denials to the background client, and to the relay.
    pub(crate) recent_tags: RecentTags,
    pub(crate) relayed_tags: RecentTags,
    /// The blobs that this node has recently downloaded from the remote.
    pub(crate) downloaded: Mutex<HashSet<Digest>>,
    /// The repositories for which the remote has twice had no list of referrers.
    pub(crate) without_referrers: Mutex<HashSet<RepoName>>,
    /// The attachment tags in each repository's last listing that tag filters kept it from queuing.
    pub(crate) listed_attachments: Mutex<HashMap<RepoName, BTreeSet<Tag>>>,
}

impl Context {
    pub(crate) fn new(parts: ReplicationParts) -> Context {
        let ReplicationParts { metadata, blobs, access, prefixes, remotes, via, disks } = parts;
        let clients = |(name, settings): (String, RemoteSettings)| {
            let [background, relay] = [Purpose::Background, Purpose::Relay]
                .map(|purpose| Remote::new(&name, &settings, purpose, via.clone()));
            (
                name,
                RemoteClients {
                    bandwidth: RateLimiter::new(settings.bandwidth),
                    downloaded: Mutex::default(),
                    without_referrers: Mutex::default(),
                    listed_attachments: Mutex::default(),
                    recent_tags: RecentTags::default(),
                    relayed_tags: RecentTags::default(),
                    settings,
                    background,
                    relay,
                },
            )
        };
        Context {
            metadata,
            blobs,
            access,
            disks,
            remotes: remotes.into_iter().map(clients).collect(),
            quotas: Quotas::default(),
            relayed: RelayCounters::default(),
            push_downloads: Arc::new(Semaphore::new(DOWNLOADS)),
            resolver: RepositoryResolver::new(&[], &prefixes),
            hashes: Hashes::default(),
            policy: Mutex::default(),
            blob_locks: Mutex::default(),
        }
    }

    /// Returns the policy in `view` with its revision.
    pub(crate) fn policy(&self, view: &View) -> Result<(u64, Arc<ReplicationPolicy>), StateError> {
        let revision = view.replication_revision()?;
        let mut parsed = self.policy.lock();
        if parsed.0 != revision {
            *parsed = (revision, Arc::new(ReplicationPolicy::load(view)?));
        }
        Ok(parsed.clone())
    }

    /// Returns the remote of a rule. Its credentials are not used without an access policy, because anyone could then
    /// pull the private images.
    pub(crate) fn remote(&self, rule: &Rule) -> Result<&RemoteClients, CopyError> {
        self.remote_under(rule, &*self.access.get()?)
    }

    /// Like [`Self::remote`], under these access rules.
    pub(crate) fn remote_under(
        &self,
        rule: &Rule,
        access: &AccessRules,
    ) -> Result<&RemoteClients, CopyError> {
        let name = &rule.remote;
        let unknown = || {
            CopyError::Local(format!(
                "the remote {name} is not configured: add [remote.{name}] to every node"
            ))
        };
        let remote = self.remotes.get(name).ok_or_else(unknown)?;
        if remote.settings.connection.auth_file.is_some() && access.is_default() {
            return Err(CopyError::Local(format!(
                "the remote {name} has credentials, and there is no access policy that protects its images: run `trow \
                 access set` first"
            )));
        }
        Ok(remote)
    }

    /// Returns whether a name belongs to the pull-through cache or to Trow itself.
    pub(crate) fn is_reserved(&self, repo: &RepoName) -> bool {
        let is_local = matches!(self.resolver.resolve(repo, &Namespace::Own), Ok(Repository::Local(_)));
        !is_local || !repo.kind().accepts_replication()
    }

    /// Waits until no other task on this node is copying the blob.
    pub(crate) async fn lock_blob(&self, digest: Digest) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.blob_locks.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(&digest).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(digest, Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}
