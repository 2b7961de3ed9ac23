//! The cluster-wide cache of upstream content. Content fetched by one node is available to all.
//!
//! - `manifests` serves manifests by tag or digest. `refresh` revalidates tags against the upstream.
//! - `blobs` serves layers and configs.
//! - `completion` downloads the missing parts of images that `pulls` shows to be in use, and of moved tags.
//! - `lists` serves tag and referrer lists.
//! - `fetcher_ring` selects the *fetcher* of a repository or blob: the node that contacts the upstream on
//!   behalf of the cluster.
//! - `failover` selects the next one if the fetcher fails, and `egress_watch` detects that only this node does.
//! - `local_manifests` and `local_blobs` read this node's content.
//! - `origins` and `credential_sync` protect *private* content, which was fetched with credentials.
//! - `earlier_content` marks the public manifests that the previous version cached.
//! - `public` exempts what `anonymous_check` has shown to need none, and `public_only` serves that to other callers.
//!
//! A node never forwards a peer's request to another fetcher, so requests cannot loop when nodes disagree
//! about the fetcher. A pull waits for the Raft log only to mark a manifest as public. The API authorizes callers, and the `upstream`
//! module is the registry client.

mod anonymous_check;
mod blobs;
mod browse;
mod cached_only;
mod completion;
mod credential_sync;
mod earlier_content;
mod egress_watch;
pub(crate) mod errors;
mod failover;
mod fetcher_ring;
mod listed_blobs;
mod lists;
mod local_blobs;
mod local_manifests;
mod manifests;
mod metrics;
mod origins;
mod public;
mod public_only;
mod pulls;
mod refresh;
mod serve_peers;
pub(crate) mod single_flight;
mod upstreams;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use prometheus_client::registry::Registry;
use trow_api_admin::types::platform::Platform;
use trow_api_oci::current_rules::CurrentRules;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_blobs::peers::PeerBlobs;
use trow_blobs::peers::wire::WarmBlobRequest;
use trow_blobs::store::Store;
use trow_blobs::{ClusterBlobs, ClusterState};
use trow_raft_state::StateError;
use trow_raft_types::{Digest, NodeId, Reference};

use crate::cooldown::Cooldowns;
use crate::platform_images::select;
use crate::signatures::RequiredSignatures;
use crate::upstream::Registries;
use blobs::{Missing, PrefetchError, UpstreamBlobs};
pub use cached_only::CachedOnly;
use completion::Completer;
use credential_sync::CredentialSync;
use egress_watch::EgressWatch;
use fetcher_ring::FetcherRing;
use listed_blobs::ListedBlobs;
use lists::Lists;
use local_blobs::LocalBlobs;
use local_manifests::LocalManifests;
use manifests::Manifests;
pub use public::PublicContent;
use pulls::reporter::{Client, PullReporter};

/// How long a request waits for the store to load its list of cached blobs.
const INDEX_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves the content of upstream registries. Cheap to clone.
#[derive(Clone)]
pub struct Cache {
    registries: Registries,
    local_manifests: Arc<LocalManifests>,
    local_blobs: LocalBlobs,
    public: PublicContent,
    manifests: Arc<Manifests>,
    lists: Arc<Lists>,
    blobs: Arc<UpstreamBlobs>,
    pub(crate) completer: Completer,
    reporter: Arc<PullReporter>,
    use_read_cache: bool,
    /// Whether a request for a manifest postpones its expiry.
    counts_use: bool,
    audience: Audience,
    /// The source of the requests. `None` for this node's own lookups.
    client: Option<Client>,
    /// The task that learns from other nodes which repositories have ever had credentials.
    pub credential_sync: CredentialSync,
    /// The task that checks whether upstreams fail only on this node.
    pub egress_watch: EgressWatch,
}

/// Who reads a private repository through a [`Cache`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    /// Callers with permission for its private images.
    Trusted,
    /// Callers without it.
    Anonymous,
    /// `trow warm`, which prepares an image for both.
    Both,
}

/// The dependencies of a [`Cache`].
pub struct CacheParts {
    /// This node's ID.
    pub me: NodeId,
    /// This node's blob store.
    pub store: Store,
    /// The cluster's metadata.
    pub state: ClusterState,
    /// The client for other nodes.
    pub peers: PeerBlobs,
    /// The cluster's durable blobs.
    pub blobs: ClusterBlobs,
    /// The client for upstream registries.
    pub registries: Registries,
    /// The access rules in effect.
    pub rules: CurrentRules,
    /// Holds tags back for the minimum release age.
    pub cooldowns: Cooldowns,
}

impl Cache {
    /// Creates the cache. Must be called within a Tokio runtime.
    pub fn new(parts: CacheParts) -> Cache {
        let CacheParts { me, store, state: cluster_state, peers, blobs, registries, rules, cooldowns } =
            parts;
        let ring = FetcherRing::new(me, cluster_state.clone(), peers.since_contact_unless_slow());
        let public = PublicContent::new(registries.clone(), cluster_state.clone());
        let local_blobs = LocalBlobs::new(store, registries.clone(), public.clone(), Some(rules));
        let local_manifests = Arc::new(LocalManifests::new(cluster_state.clone()));
        let manifests = Arc::new(Manifests::new(manifests::Parts {
            registries: registries.clone(),
            ring: ring.clone(),
            peers: peers.clone(),
            cluster_state: cluster_state.clone(),
            local: local_manifests.clone(),
            cooldowns: cooldowns.clone(),
            public: public.clone(),
            clock: Arc::new(Instant::now),
        }));
        let lists = Lists::new(
            registries.clone(),
            ring.clone(),
            peers.clone(),
            local_manifests.clone(),
            manifests.clone(),
            public.clone(),
        );
        let listed = Arc::new(ListedBlobs {
            registries: registries.clone(),
            ring: ring.clone(),
            peers: peers.clone(),
            local: local_manifests.clone(),
        });
        let egress_watch =
            EgressWatch { registries: registries.clone(), ring: ring.clone(), peers: peers.clone() };
        let blobs = UpstreamBlobs::new(blobs::Parts {
            me,
            cluster_state: cluster_state.clone(),
            cluster_blobs: blobs,
            listed: Arc::new(move |name, digest| {
                let listed = listed.clone();
                Box::pin(async move { listed.size(&name, &digest).await })
            }),
            registries: registries.clone(),
            ring: ring.clone(),
            peers: peers.clone(),
            local: local_blobs.clone(),
        });
        let (lists, blobs) = (Arc::new(lists), Arc::new(blobs));
        let reporter = Arc::new(PullReporter::new(ring.clone(), peers.clone(), manifests.pulls().clone()));
        let completer = Completer {
            state: cluster_state.clone(),
            registries: registries.clone(),
            ring,
            local: local_manifests.clone(),
            manifests: manifests.clone(),
            blobs: blobs.clone(),
            cooldowns,
            signatures: None,
        };
        let logins = CredentialSync { me, cluster_state, peers, registries: registries.clone() };
        Cache {
            registries,
            local_manifests,
            local_blobs,
            public,
            manifests,
            lists,
            blobs,
            completer,
            reporter,
            use_read_cache: true,
            counts_use: true,
            audience: Audience::Trusted,
            client: None,
            credential_sync: logins,
            egress_watch,
        }
    }

    /// Returns the handle for `trow warm`. Its reads bypass the read cache, and therefore always leave the blob in this
    /// cache.
    pub fn for_warming(&self) -> Cache {
        Cache { use_read_cache: false, audience: Audience::Both, ..self.clone() }
    }

    /// Returns the handle for the registry API. The images that are pulled through it are completed.
    pub fn for_clients(&self) -> Cache {
        Cache { client: Some(Client::Direct), ..self.clone() }
    }

    /// Completes pulled images and moved tags, and maintains the replicas of protected ones. Never returns.
    pub async fn complete_images(self, signatures: Arc<dyn RequiredSignatures>) {
        self.local_blobs.store.indexed().await;
        tokio::join!(
            Completer { signatures: Some(signatures), ..self.completer.clone() }.run(),
            self.reporter.run(),
            self.blobs.protect(),
            earlier_content::mark(&self)
        );
    }

    /// Replicates this node's blobs of pinned and used images to another node. Returns how many were not accepted.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub async fn replicate_protected(&self) -> Result<usize, trow_raft_state::StateError> {
        self.local_blobs.store.indexed().await;
        self.blobs.replicate_protected().await
    }

    /// Caches an image for `platforms` as background work. `root` is its digest, if that is cached. Returns the digest.
    pub(crate) async fn prefetch(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        root: Option<Digest>,
        platforms: &[Platform],
    ) -> Result<Digest, PrefetchError> {
        self.wait_for_index().await?;
        if let Some(root) = root {
            match self.complete(name, root, platforms).await {
                // The tag may have moved.
                Err(PrefetchError::Pull(PullError::NotFound)) if matches!(reference, Reference::Tag(_)) => {}
                completed => return completed.map(|()| root),
            }
        }
        let root = self.manifests.prefetch(name, reference).await?;
        self.complete(name, root, platforms).await.map(|()| root)
    }

    /// Fetches what `platforms` need of the image `root`, and marks it as public if its upstream serves it anonymously.
    async fn complete(
        &self,
        name: &UpstreamName,
        root: Digest,
        platforms: &[Platform],
    ) -> Result<(), PrefetchError> {
        self.completer.complete(name, root, platforms).await?;
        let images = self.local_manifests.platform_images(name.as_stored(), root)?;
        let selected = platforms.iter().flat_map(|platform| select(&images, platform));
        for digest in BTreeSet::from_iter(selected.map(|image| image.digest).chain([root])) {
            self.manifests.recheck(name, digest).await;
        }
        Ok(())
    }

    /// Returns those of `blobs` that no reachable node can serve under `name`.
    pub(crate) async fn missing_blobs(&self, name: &UpstreamName, blobs: BTreeMap<Digest, u64>) -> Missing {
        self.blobs.missing(name, blobs).await
    }

    /// Returns whether a cached manifest requires a login.
    pub(crate) fn is_private(&self, name: &UpstreamName, manifest: &Digest) -> bool {
        self.public.is_private_manifest(name, manifest)
    }

    /// Returns why a pull of `reference`, which is cached as `digest`, would be denied.
    pub(crate) fn denial(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        digest: Option<Digest>,
    ) -> Result<Option<String>, StateError> {
        let cooldowns = &self.completer.cooldowns;
        Ok(
            match (
                self.registries.rules(name).allowed,
                reference,
                digest.zip(cooldowns.minimum(name, reference)?),
            ) {
                (Err(why), ..) => Some(why),
                (Ok(()), Reference::Tag(tag), Some((digest, minimum))) => {
                    cooldowns.age(name, tag, digest, minimum)?.explain(&name.to_string(), minimum)
                }
                _ => None,
            },
        )
    }

    /// Puts a pushed or upstream blob on every node.
    ///
    /// # Errors
    /// A message that names the nodes that failed.
    pub async fn warm_all_nodes(&self, digest: &Digest, blob: &WarmBlobRequest) -> Result<(), String> {
        self.wait_for_index().await.map_err(|error| error.to_string())?;
        self.blobs.warm_all_nodes(digest, blob).await
    }

    /// Returns the routes for the HTTP/1.1 side of the peer listener.
    pub fn peer_router(&self) -> Router {
        let answers = serve_peers::manifests::HandlerState {
            registries: self.registries.clone(),
            local_manifests: self.local_manifests.clone(),
            local_blobs: self.local_blobs.clone(),
            manifests: self.manifests.clone(),
            lists: self.lists.clone(),
        };
        let blobs = serve_peers::blobs::routes(self.blobs.clone());
        serve_peers::router(blobs.merge(serve_peers::manifests::routes(answers)))
    }

    /// Clears the in-memory manifest cache.
    pub fn clear_recent_manifests(&self) {
        self.local_manifests.clear_recent();
    }

    /// Registers the metrics of the cache and of the upstreams.
    pub fn register(&self, registry: &mut Registry) {
        self.manifests.register(registry);
        self.registries.register(registry);
        registry.register_collector(Box::new(self.blobs.metrics()));
    }

    /// Waits for the store to load its index of cached blobs, without which they would look like pushed blobs.
    /// The wait is short, because clients can try other mirrors.
    async fn wait_for_index(&self) -> Result<(), PullError> {
        let unavailable = |_| PullError::Unavailable {
            why: "this node is still loading its cache: try again or use another node".to_owned(),
            retry: INDEX_TIMEOUT,
        };
        tokio::time::timeout(INDEX_TIMEOUT, self.local_blobs.store.indexed()).await.map_err(unavailable)
    }
}
