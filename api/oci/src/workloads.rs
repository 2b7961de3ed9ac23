//! Every image that Kubernetes workloads use, whether or not this registry has it.
//!
//! Retention's list protects whatever a workload may need. This one says what runs: the leader stores it as the
//! workloads name their images, and each node resolves those names when it reads the list.

pub mod placement;
mod record;
mod resolve;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trow_api_spec::repository_resolver::RepositoryResolver;
use trow_api_spec::{ImageName, Repository};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordClass, RecordKind, RecordName};

use crate::records::{Record, UnknownFields};
pub use record::{JOB, interrupt, update};
pub use resolve::{ImagesInUse, NamedUse, UsedImage, repository_of};

/// The complete list.
pub type Listing = BTreeMap<ImageUse, Users>;

/// The use of an image in one namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageUse {
    /// The namespace.
    pub namespace: String,
    /// The digest that the container runtime reports. `None` for a template, and until a container has started.
    pub reported: Option<Digest>,
    /// The reference as written, which may be invalid.
    pub image: String,
}

/// The workloads that use an image, each as its kind, namespace and name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Users {
    /// The workloads that run or will run.
    pub running: BTreeSet<String>,
    /// Rollback targets and finished workloads.
    pub idle: BTreeSet<String>,
    /// Whether either list is incomplete.
    pub has_more: bool,
    /// The platforms of the running workloads, as `os/architecture`. Empty if they are unknown.
    pub platforms: BTreeSet<String>,
    /// The running workloads that start Pods only at times, and accept the digest that a Kubernetes node has for the tag.
    pub reusing: BTreeSet<String>,
    /// When the oldest running Pod with the image as a volume was created, in milliseconds since the Unix epoch.
    pub mounted_since: Option<u64>,
}

/// The stored form of an [`ImageUse`], which is its key.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct StoredUse {
    users: Users,
    /// The cluster time at which the last workload was deleted.
    gone_since: Option<u64>,
    /// The log index at which the record was created.
    first_seen: u64,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for StoredUse {
    const KIND: RecordKind =
        RecordKind { name: RecordName::WorkloadImage, class: RecordClass::ClusterLocal, limit: 100_000 };
}

/// Exists once a whole list has been stored. The key is empty.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Listed {
    /// Whether some uses were omitted because of the limit.
    is_truncated: bool,
    /// Whether the leader has lost track of the workloads since it stored the list.
    is_interrupted: bool,
}

impl Record for Listed {
    const KIND: RecordKind =
        RecordKind { name: RecordName::WorkloadList, class: RecordClass::ClusterLocal, limit: 1 };
}

impl ImageUse {
    fn key(&self) -> String {
        let reported = self.reported.map_or("-".to_owned(), |digest| digest.to_string());
        let mut key = format!("{} {reported} {}", self.namespace, self.image);
        key.truncate(key.floor_char_boundary(trow_raft_types::limits::RECORD_KEY_MAX));
        key
    }

    fn from_key(key: &str) -> Option<ImageUse> {
        let (namespace, rest) = key.split_once(' ')?;
        let (reported, image) = rest.split_once(' ')?;
        Some(ImageUse {
            namespace: namespace.to_owned(),
            reported: reported.parse().ok(),
            image: image.to_owned(),
        })
    }
}

impl Users {
    /// Adds the workloads of `other`.
    pub fn add(&mut self, other: &Users) {
        self.running.extend(other.running.iter().cloned());
        self.idle.extend(other.idle.iter().cloned());
        self.platforms.extend(other.platforms.iter().cloned());
        self.has_more |= other.has_more;
    }

    /// Returns whether no workload uses the image.
    pub fn is_empty(&self) -> bool {
        self.running.is_empty() && self.idle.is_empty()
    }
}

/// Returns whether the leader has stored a list.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn are_recorded(view: &View) -> Result<bool, StateError> {
    Ok(Listed::get(view, "")?.is_some())
}

/// Returns whether the leader has reported that its stored list is not current.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn is_interrupted(view: &View) -> Result<bool, StateError> {
    Ok(Listed::get(view, "")?.is_some_and(|listed| listed.value.is_interrupted))
}

/// Returns the uses by workloads that run or will run, each with those workloads. Blocks.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn running(view: &View) -> Result<Vec<(ImageUse, BTreeSet<String>)>, StateError> {
    let mut uses = Vec::new();
    StoredUse::scan(view, |key, stored| {
        let users = Some(stored.value.users.running).filter(|users| !users.is_empty());
        uses.extend(ImageUse::from_key(key).zip(users));
    })?;
    Ok(uses)
}

/// Returns the digests with which containers have started in a namespace, if their Pods exist or did so within the
/// last 14 days. Returns `None` if workloads are not tracked.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn started_in(
    view: &View,
    names: &RepositoryResolver,
    namespace: &str,
) -> Result<Option<BTreeSet<Digest>>, StateError> {
    if !are_recorded(view)? {
        return Ok(None);
    }
    let (mut digests, mut uses) = (BTreeSet::new(), Vec::new());
    StoredUse::scan_prefix(view, &format!("{namespace} "), |key, stored| {
        uses.extend(ImageUse::from_key(key).zip(Some(stored.value.first_seen)));
    })?;
    for (ImageUse { reported, image, .. }, first_seen) in uses {
        let Some(reported) = reported else { continue };
        digests.insert(reported);
        let Ok(name) = image.parse::<ImageName>() else { continue };
        digests.extend(name.digest);
        // A runtime may report the manifest of its platform. The Pod got the index if the tag has not moved since.
        let Some(tag) = name.tag.as_ref().filter(|_| name.digest.is_none()) else { continue };
        let repos = match repository_of(names, &[], &name) {
            Some(Repository::Local(repo)) => [None, Some(repo)],
            Some(Repository::Upstream(name)) => [name.imported(), Some(name.as_stored().clone())],
            None => continue,
        };
        for repo in repos.into_iter().flatten() {
            if let Some(row) = view.tag(&repo, tag)?.filter(|row| row.revision <= first_seen)
                && view.parents(&repo, &reported)?.contains(&row.digest)
            {
                digests.insert(row.digest);
            }
        }
    }
    Ok(Some(digests))
}
