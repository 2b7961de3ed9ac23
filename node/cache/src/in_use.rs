//! The upstream images that Kubernetes workloads use.
//!
//! The leader has the current list. It stores what `protected` needs in `records`, compares the list with the cache in
//! `check`, and can fetch what is missing in `warm`.

mod check;
mod hosts;
mod peers;
pub(crate) mod protected;
mod records;
#[cfg(test)]
pub(crate) mod tests;
mod warm;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use trow_api_admin::types::platform::Platform;
use trow_api_oci::auth::Users;
use trow_api_oci::current_rules::CurrentRules;
use trow_api_oci::workloads::repository_of;
use trow_api_spec::pattern::Pattern;
use trow_api_spec::repository_resolver::RepositoryResolver;
use trow_api_spec::{ImageName, Repository, UpstreamName};
use trow_blobs::gc::in_use::{ListNamedImages, NamedUse, USERS_MAX};
use trow_cluster::call::PeerCalls;
use trow_raft_consensus::{Job, Metadata, blocking};
use trow_raft_state::StateError;
use trow_raft_types::command::RECORDS_LEVEL;
use trow_raft_types::{Digest, Reference};

use crate::cache::Cache;
use crate::expiry::ExpiryError;
use crate::signatures::RequiredSignatures;

const RECORD_JOB: Job =
    Job { name: "record upstream images in use", interval: Duration::from_secs(5), level: RECORDS_LEVEL };
const FALLBACK_JOB: Job = Job { name: "end fallbacks of tags in use", ..RECORD_JOB };
const CHECK_JOB: Job =
    Job { name: "check the cache", interval: Duration::from_secs(30), level: RECORDS_LEVEL };
const WARM_JOB: Job =
    Job { name: "warm images in use", interval: Duration::from_secs(15), level: RECORDS_LEVEL };

/// The settings and dependencies of [`ImagesInUse`].
pub struct InUseParts {
    /// The cluster's metadata.
    pub metadata: Metadata,
    /// Reaches the leader.
    pub calls: PeerCalls,
    /// The pull-through cache.
    pub cache: Cache,
    /// Lists the workloads, if `retention.running` is set.
    pub list: Option<ListNamedImages>,
    /// Resolves this registry's own names.
    pub resolver: RepositoryResolver,
    /// The access rules in effect.
    pub rules: CurrentRules,
    /// The users in `auth.htpasswd`.
    pub users: Option<Users>,
    /// The account with which the Kubernetes nodes pull, if any.
    pub host_account: Option<String>,
    /// Checks and fetches signatures.
    pub signatures: Arc<dyn RequiredSignatures>,
    /// `cache.warm_running`.
    pub warm_running: bool,
    /// `cache.check_ignore`.
    pub ignored: Vec<Pattern>,
}

/// Tracks, checks and warms the upstream images in use. Cheap to clone.
#[derive(Clone)]
pub struct ImagesInUse {
    parts: Arc<InUseParts>,
    /// The number of images by state, according to the leader's last check.
    counts: Family<[(&'static str, &'static str); 1], Gauge>,
    /// Serializes the checks, and the updates of the records.
    checking: Arc<tokio::sync::Mutex<()>>,
    recording: Arc<tokio::sync::Mutex<()>>,
}

/// An upstream image, by tag or digest.
type Image = (UpstreamName, Reference);

/// The current list.
#[derive(Default)]
struct Uses {
    images: HashMap<Image, NamedUse>,
    are_platforms_known: bool,
}

impl ImagesInUse {
    /// Creates the component.
    pub fn new(parts: InUseParts) -> ImagesInUse {
        let (counts, checking, recording) = Default::default();
        ImagesInUse { parts: Arc::new(parts), counts, checking, recording }
    }

    /// Registers `trow_cache_images_in_use`.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Upstream images in use, by whether they could be pulled during an outage; only the leader reports them";
        registry.register("trow_cache_images_in_use", help, self.counts.clone());
    }

    /// Runs the leader's jobs. Never returns.
    pub async fn run(self) {
        let (metadata, backoffs) = (&self.parts.metadata, warm::Backoffs::default());
        let warm_job = Job {
            interval: if self.parts.warm_running { WARM_JOB.interval } else { Duration::ZERO },
            ..WARM_JOB
        };
        let forget_counts = async {
            loop {
                tokio::time::sleep(RECORD_JOB.interval).await;
                if !metadata.is_leader() {
                    self.counts.clear();
                }
            }
        };
        tokio::join!(
            metadata.every(RECORD_JOB, || self.record()),
            metadata.every(FALLBACK_JOB, || self.end_fallbacks()),
            metadata.every(CHECK_JOB, || self.check_here()),
            metadata.every(warm_job, || self.warm(&backoffs)),
            forget_counts,
        );
    }

    /// Updates the records. They are left as they are while the list is not current.
    async fn record(&self) -> Result<(), ExpiryError> {
        let _turn = self.recording.lock().await;
        match self.uses().await? {
            Some(uses) => records::update(&(&self.parts.metadata).into(), uses.images).await,
            None => Ok(()),
        }
    }

    /// Ends the fallbacks of moved tags that would downgrade the workloads or keep them from starting.
    async fn end_fallbacks(&self) -> Result<(), StateError> {
        let completer = &self.parts.cache.completer;
        let moved = completer.moved_tags("").unwrap_or_default();
        let Some(uses) = (if moved.is_empty() { None } else { self.uses().await? }) else { return Ok(()) };
        // A Pod may name the tag's new image by digest, as it does after mutation, or by another tag.
        let mut running: HashMap<&UpstreamName, BTreeSet<Digest>> = HashMap::new();
        for ((name, _), used) in &uses.images {
            running.entry(name).or_default().extend(&used.digests);
        }
        for (name, tag) in moved {
            let used = uses.images.get(&(name.clone(), Reference::Tag(tag.clone())));
            let platforms = used.map(platforms).unwrap_or_default();
            if let Some(running) = running.get(&name)
                && let Err(error) = completer.release_for(&name, &tag, running, &platforms).await
            {
                tracing::debug!(repo = %name, %tag, %error, "postponed ending the fallback of a tag");
            }
        }
        Ok(())
    }

    /// Returns the list, unless it is not current. It is empty if workloads are not tracked.
    async fn uses(&self) -> Result<Option<Uses>, StateError> {
        let parts = self.parts.clone();
        blocking(move || {
            let Some(list) = &parts.list else { return Ok(Some(Uses::default())) };
            let Some(named) = list() else { return Ok(None) };
            let addresses: Vec<String> =
                parts.metadata.local().members()?.into_iter().map(|it| it.client).collect();
            let mut images: HashMap<Image, NamedUse> = HashMap::new();
            for (image, used) in named.images {
                let Some(image) = upstream_image(&parts.resolver, &addresses, image) else { continue };
                let all = images.entry(image).or_default();
                all.platforms.extend(used.platforms);
                all.namespaces.extend(used.namespaces);
                all.digests.extend(used.digests);
                all.users = all.users.union(&used.users).take(USERS_MAX).cloned().collect();
            }
            Ok(Some(Uses { images, are_platforms_known: named.are_platforms_known }))
        })
        .await
    }
}

fn platforms(used: &NamedUse) -> Vec<Platform> {
    used.platforms.iter().filter_map(|it| it.parse().ok()).map(|it: Platform| it.normalized()).collect()
}

/// Returns the upstream image that a workload's reference names, or `None` for a pushed image. `addresses` are those of
/// the members.
pub(crate) fn upstream_image(
    resolver: &RepositoryResolver,
    addresses: &[String],
    image: ImageName,
) -> Option<Image> {
    let Repository::Upstream(name) = repository_of(resolver, addresses, &image)? else { return None };
    Some((name, image.digest.map(Reference::Digest).or(image.tag.map(Reference::Tag))?))
}
