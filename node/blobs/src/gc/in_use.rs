//! Maintains the list of images in use in Kubernetes. It is stored in the metadata, so that every node and
//! the next leader have it.
//!
//! A Pod protects the digest that it reports. Pods and templates also protect every digest that their tag has
//! pointed to since it was first seen, regardless of host name. Protection lasts for `KEEP` after their
//! deletion.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use trow_api_spec::ImageName;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::RunningImage;
use trow_raft_types::limits::STEP;
use trow_raft_types::{Command, Digest, RepoName, Tag};

use super::steps::{GcError, StepRunner};

/// How long an image stays protected after its last workload is deleted, in milliseconds.
const KEEP: u64 = 14 * 24 * 3_600_000;
/// The maximum number of workloads listed for an image.
pub const USERS_MAX: usize = 10;

/// A workload's reference to an image.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImageUse {
    /// A reference by digest.
    Digest(Digest),
    /// A reference by tag, regardless of registry.
    Tag(RepoName, Tag),
}

/// The images in use in Kubernetes, each with some of the workloads that use it.
pub type Workloads = BTreeMap<ImageUse, BTreeSet<String>>;

/// A function that returns the images in use, or `None` unless the list is complete.
pub type ListWorkloads = Arc<dyn Fn() -> Option<Workloads> + Send + Sync>;

/// The images in use by their full names, which the pull-through cache needs.
#[derive(Clone, Debug, Default)]
pub struct NamedImages {
    /// The use of each image, by its reference in the workloads.
    pub images: HashMap<ImageName, NamedUse>,
    /// False if the Kubernetes nodes cannot be listed, so that the platforms are assumed.
    pub are_platforms_known: bool,
}

/// The use of one image reference.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedUse {
    /// The platforms on which the image may have to be pulled. Empty if only finished workloads, rollback targets or
    /// containers that never pull refer to it.
    pub platforms: BTreeSet<String>,
    /// Up to [`USERS_MAX`] of the workloads that may pull it.
    pub users: BTreeSet<String>,
    /// The namespaces of all those workloads.
    pub namespaces: BTreeSet<String>,
    /// The digests that Pods report for it.
    pub digests: BTreeSet<Digest>,
    /// Those of them that a Pod reports under this repository. The others may exist only in another one.
    pub own_digests: BTreeSet<Digest>,
    /// The namespaces in which it runs or will run, each with the digests that its unfinished Pods report.
    pub running: BTreeMap<String, BTreeSet<Digest>>,
    /// The digests that its finished Pods report, by namespace.
    pub finished: BTreeMap<String, BTreeSet<Digest>>,
}

/// A function that returns the [`NamedImages`], or `None` unless the list is complete.
pub type ListNamedImages = Arc<dyn Fn() -> Option<NamedImages> + Send + Sync>;

/// Returns whether the leader confirmed the list within the last few ticks.
pub fn is_fresh(view: &View, tick: std::time::Duration) -> Result<bool, StateError> {
    let (time, limit) = (view.time()?, 2 * tick.max(super::IN_USE_INTERVAL).as_millis() as u64);
    Ok(view.running_at()?.is_some_and(|at| time.saturating_sub(at) <= limit))
}

/// Updates the list. Returns false if the workloads cannot be listed. Without `list`, old entries expire.
pub async fn update(steps: &StepRunner, list: Option<&ListWorkloads>) -> Result<bool, GcError> {
    let Some(workloads) = list.map_or_else(|| Some(Workloads::new()), |list| list()) else {
        return Ok(false);
    };
    if list.is_none() && steps.metadata.local().running_at()?.is_none() {
        return Ok(true);
    }
    let read = move |view: &View| Ok((changes(view, &workloads)?, view.running_at()? == Some(view.time()?)));
    let ((set, remove), is_confirmed) = steps.read(read).await?;
    for some in set.chunks(STEP) {
        steps
            .commit(Command::SetRunning { set: some.to_vec(), remove: Vec::new(), is_complete: false })
            .await?;
    }
    for some in remove.chunks(STEP) {
        steps
            .commit(Command::SetRunning { set: Vec::new(), remove: some.to_vec(), is_complete: false })
            .await?;
    }
    if list.is_some() && !is_confirmed {
        steps.commit(Command::SetRunning { set: Vec::new(), remove: Vec::new(), is_complete: true }).await?;
    }
    Ok(true)
}

/// Returns the entries to write and the entries to remove.
fn changes(view: &View, workloads: &Workloads) -> Result<(Vec<RunningImage>, Vec<RunningImage>), StateError> {
    let (time, applied) = (view.time()?, view.applied()?);
    let mut known: BTreeMap<String, BTreeMap<Digest, RunningImage>> = BTreeMap::new();
    for row in view.running(None)? {
        known.entry(row.via.clone()).or_default().insert(row.digest, row);
    }
    let (mut set, mut remove) = (Vec::new(), Vec::new());
    for (image, users) in workloads {
        let via = match image {
            ImageUse::Digest(_) => String::new(),
            ImageUse::Tag(repo, tag) => format!("{repo}:{tag}"),
        };
        let known = known.entry(via.clone()).or_default();
        let current = match image {
            ImageUse::Digest(digest) => Some(*digest),
            ImageUse::Tag(repo, tag) => view.tag(repo, tag)?.map(|row| row.digest),
        };
        for digest in
            previous_digests(view, image, known)?.into_iter().chain(current).collect::<BTreeSet<_>>()
        {
            if !view.has_manifest(&digest)? {
                continue;
            }
            let old = known.remove(&digest).filter(|old| old.gone_since.is_none());
            let first_seen = old.as_ref().map_or(applied, |old| old.first_seen);
            let users = users.iter().cloned().collect();
            let new = RunningImage { digest, via: via.clone(), users, first_seen, gone_since: None };
            // Each CronJob run is a new workload, which does not justify rewriting the entries of all earlier builds.
            if old.is_none_or(|old| old != new && current == Some(digest)) {
                set.push(new);
            }
        }
    }
    for row in known.into_values().flat_map(BTreeMap::into_values) {
        match row.gone_since {
            None => set.push(RunningImage { gone_since: Some(time), ..row }),
            Some(since) if time.saturating_sub(since) > KEEP => remove.push(row),
            Some(_) => {}
        }
    }
    Ok((set, remove))
}

/// Returns the digests that a tag has pointed to since it was first seen. `known` has its existing entries.
fn previous_digests(
    view: &View,
    image: &ImageUse,
    known: &BTreeMap<Digest, RunningImage>,
) -> Result<BTreeSet<Digest>, StateError> {
    let ImageUse::Tag(repo, tag) = image else { return Ok(BTreeSet::new()) };
    let present = known.values().filter(|row| row.gone_since.is_none());
    let first_seen = present.clone().map(|row| row.first_seen).min().unwrap_or(u64::MAX);
    // The tag may have moved more than once since the last update.
    let former = view.former_tag(repo, tag)?.into_iter().filter(|former| former.change.index > first_seen);
    let earlier = present.map(|row| row.digest).chain(former.map(|former| former.tag.digest));
    Ok(earlier.collect())
}
