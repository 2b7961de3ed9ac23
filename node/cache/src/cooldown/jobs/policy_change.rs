//! Brings the leader's records up to date when a policy with a minimum is previewed or set.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use axum::Router;
use futures::{FutureExt as _, StreamExt as _, stream};
use http::Method;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use trow_api_oci::upstreams::Upstreams as _;
use trow_api_policy::image_policy::Policy;
use trow_api_spec::UpstreamName;
use trow_cluster::call::{self, CallError, PeerCall};
use trow_raft_consensus::blocking;
use trow_raft_types::command::TRUST_LEVEL;
use trow_raft_types::{Digest, Reference, Tag, clock};

use super::{CONCURRENCY, ReleaseJobs};
use crate::cooldown::RecordError;
use crate::cooldown::workloads::{AWAIT_MAX, Awaited, Key, Pass};

/// How long the tags of the workloads are looked up before a change.
const RESOLVE_WAIT: Duration = Duration::from_secs(4);
/// The maximum number of indexes that are downloaded for that. Each uses the upstream's pull quota.
const DOWNLOADS_MAX: usize = 32;
/// The maximum number of tags without a digest that the leader reports, and that a warning names.
const AWAITED_MAX: usize = 5000;
const NAMED_MAX: usize = 20;
const STALE_LIST: &str = "the list of workloads is not current, so the images that stay allowed under minimumReleaseAge \
                          are not all listed; a new or raised minimum keeps what runs when the list is current again";

/// The state of a change of the policy.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Stage {
    Before,
    After,
}

impl ReleaseJobs {
    /// Returns the route that serves the other nodes.
    pub fn peer_router(&self) -> Router {
        call::route::<CatchUp>(self.clone())
    }

    /// Records what runs before `policy` is previewed or set. Returns a warning if that is not known.
    pub async fn before_change(&self, policy: &Policy) -> Option<String> {
        self.catch_up(policy, Stage::Before).await
    }

    /// Records what the new policy keeps, before a purge or the deletion of a Pod can remove it.
    pub async fn after_change(&self, policy: &Policy) {
        self.catch_up(policy, Stage::After).await;
    }

    /// A failure does not prevent the change, because the leader's jobs do most of this within seconds.
    async fn catch_up(&self, policy: &Policy, stage: Stage) -> Option<String> {
        if policy.longest_release_age().is_zero() || self.parts.metadata.check_level(TRUST_LEVEL).is_err() {
            return None;
        }
        let done = async {
            let caught_up = self.parts.calls.call_leader(CatchUp { stage }, self).await?;
            drop(self.parts.metadata.applied().wait_for(|applied| *applied >= caught_up.index).await);
            Ok::<_, CallError>(caught_up)
        };
        match timeout(CatchUp::TIMEOUT, done).await {
            Ok(Ok(CaughtUp { is_list_stale: true, .. })) => Some(STALE_LIST.to_owned()),
            Ok(Ok(CaughtUp { awaited, .. })) => awaited_warning(policy, &awaited),
            Ok(Err(error)) => {
                Some(format!("failed to check which images run, for minimumReleaseAge: {error}"))
            }
            Err(_) => Some("failed to check which images run, for minimumReleaseAge: timed out".to_owned()),
        }
    }

    /// Looks up the tags whose digests the list does not tell. Returns false if the list is not current.
    async fn resolve_workloads(&self) -> Result<bool, RecordError> {
        let (this, policy) = (self.clone(), self.policy()?);
        let read = move || {
            let (view, labels, running) = (this.parts.metadata.local(), HashMap::new(), this.running()?);
            let pass = Pass {
                view: &view,
                policy: &policy,
                labels: &labels,
                running: running.as_ref(),
                awaited: &Awaited::new(),
                now: clock::now(),
            };
            running.as_ref().map(|_| pass.unresolved()).transpose()
        };
        let Some(unresolved) = blocking(read).await? else { return Ok(false) };
        let (downloads, mut lookups) = (Semaphore::new(DOWNLOADS_MAX), Vec::new());
        for (name, tag, running) in unresolved {
            lookups.push(self.resolve_tag(name, tag, running, &downloads).boxed());
        }
        let _ =
            timeout(RESOLVE_WAIT, stream::iter(lookups).buffer_unordered(CONCURRENCY * 4).count().boxed())
                .await;
        Ok(true)
    }

    async fn resolve_tag(
        &self,
        name: UpstreamName,
        tag: Tag,
        running: BTreeSet<Digest>,
        downloads: &Semaphore,
    ) {
        let Ok(Some(digest)) = self.parts.cooldowns.look_up(&name, &Reference::Tag(tag), 0).await else {
            return;
        };
        let is_cached =
            || self.parts.metadata.local().manifest(name.as_stored(), &digest).is_ok_and(|row| row.is_some());
        if running.is_empty() || running.contains(&digest) || is_cached() || downloads.forget_permits(1) == 0
        {
            return;
        }
        if self.parts.cache.manifest(&name, &Reference::Digest(digest), false).await.is_ok() {
            // The cache records the manifest in the background.
            drop(self.parts.metadata.applied().wait_for(|_| is_cached()).await);
        }
    }

    async fn update(&self, stage: Stage) -> Result<CaughtUp, RecordError> {
        let turn = self.adopted.lock().await;
        self.convert().await?;
        drop(turn);
        let is_list_stale =
            stage != Stage::After && self.parts.list.is_some() && !self.resolve_workloads().await?;
        self.record().await?;
        if stage == Stage::After {
            // The first pass applies the previous policy.
            self.compare_workloads().await?;
        }
        let name = |(name, _, tag): &Key| Some(format!("{name}:{}", tag.as_ref()?));
        let awaited = self.awaited.lock().keys().filter_map(name).take(AWAITED_MAX).collect();
        Ok(CaughtUp { index: self.parts.metadata.local().applied()?, is_list_stale, awaited })
    }
}

/// Returns the warning about the images of idle workloads that have a minimum in `policy`, but no digest.
fn awaited_warning(policy: &Policy, awaited: &BTreeSet<String>) -> Option<String> {
    let has_minimum =
        |image: &&String| image.parse().is_ok_and(|it| !policy.release_age_anywhere(&it).is_zero());
    let mut images: Vec<&str> = awaited.iter().filter(has_minimum).map(String::as_str).collect();
    let more = format!("and {} more", images.len().saturating_sub(NAMED_MAX));
    if images.len() > NAMED_MAX {
        images.splice(NAMED_MAX.., [more.as_str()]);
    }
    (!images.is_empty()).then(|| {
        format!(
            "minimumReleaseAge: the upstream has not returned a digest for these tags, which idle workloads name: {}. Those \
             workloads wait for a cooldown unless it does within {} minutes of the policy being set",
            images.join(", "),
            AWAIT_MAX / 60_000
        )
    })
}

#[derive(Clone, Serialize, Deserialize)]
struct CatchUp {
    stage: Stage,
}

#[derive(Serialize, Deserialize)]
struct CaughtUp {
    /// The leader's applied log index.
    index: u64,
    is_list_stale: bool,
    /// The tags of idle workloads that have no digest yet.
    #[serde(default)]
    awaited: BTreeSet<String>,
}

impl PeerCall for CatchUp {
    type Response = CaughtUp;
    type Handler = ReleaseJobs;
    const METHOD: Method = Method::POST;
    const PATH: &str = "/cache/releases/record";
    const TIMEOUT: Duration = Duration::from_secs(7);

    async fn handle(self, jobs: &ReleaseJobs) -> Result<CaughtUp, String> {
        jobs.update(self.stage).await.map_err(|error| error.to_string())
    }
}
