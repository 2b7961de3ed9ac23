//! Tracks the images in use in Kubernetes. The leader watches Pods, the objects that create them, and Nodes.
//!
//! **Invariant:** a kind counts as known only after a complete list, and only while its watch continues.

mod images;
mod lifecycle;
mod platforms;

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use futures::future::join_all;
use kube::api::DynamicObject;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};
use trow_api_oci::workloads::{ImageUse, Listing};
use trow_blobs::gc::in_use::{NamedImages, USERS_MAX, Workloads};
use trow_raft_consensus::Metadata;

use super::Kubernetes;
use super::failure_log::FailureLog;
use super::watcher::WatchUpdate;
use images::Container;
use lifecycle::Lifecycle;
use platforms::{NodePlatform, Placement};

/// Group and kind. Deployments keep their templates in ReplicaSets, StatefulSets and DaemonSets in ControllerRevisions.
const KINDS: [(&str, &str); 5] = [
    ("", "Pod"),
    ("apps", "ReplicaSet"),
    ("apps", "ControllerRevision"),
    ("batch", "Job"),
    ("batch", "CronJob"),
];
/// The delay before a retry.
const RETRY: Duration = Duration::from_secs(5);

/// The objects of one kind.
struct Objects<T> {
    by_name: HashMap<String, T>,
    known_until: Option<Instant>,
}

/// A Pod, or an object with a Pod template.
struct Workload {
    namespace: String,
    containers: Vec<Container>,
    placement: Placement,
    lifecycle: Lifecycle,
    /// For a Pod, the end of the second in which it was created, in milliseconds since the Unix epoch.
    created: Option<u64>,
}

/// Watches the workloads.
pub struct WorkloadWatch {
    kubernetes: Kubernetes,
    kinds: [Mutex<Objects<Workload>>; KINDS.len()],
    nodes: Mutex<Objects<Option<NodePlatform>>>,
}

impl WorkloadWatch {
    /// Creates the watcher, which has no data until [`WorkloadWatch::run`].
    pub fn new(kubernetes: Kubernetes) -> WorkloadWatch {
        WorkloadWatch { kubernetes, kinds: Default::default(), nodes: Mutex::default() }
    }

    /// Returns the images in use, or `None` unless all kinds of workloads are known.
    pub fn list(&self) -> Option<Workloads> {
        let mut workloads = Workloads::new();
        for kind in &self.kinds {
            for (name, workload) in &current(kind)?.by_name {
                for image in workload.containers.iter().flat_map(Container::uses) {
                    add_user(workloads.entry(image).or_default(), name);
                }
            }
        }
        Some(workloads)
    }

    /// Like [`WorkloadWatch::list`], with full names and platforms.
    pub fn named_images(&self) -> Option<NamedImages> {
        let nodes = current(&self.nodes).map(|nodes| nodes.by_name.clone());
        let mut named = NamedImages { are_platforms_known: nodes.is_some(), ..NamedImages::default() };
        let nodes = platforms::Nodes::new(nodes.unwrap_or_default());
        for kind in &self.kinds {
            let objects = current(kind)?;
            let newest = lifecycle::newest_revisions(objects.by_name.values().map(|it| &it.lifecycle));
            for (name, Workload { namespace, containers, placement, lifecycle, .. }) in &objects.by_name {
                let may_start = lifecycle.may_start(&newest);
                let platforms = if may_start { placement.platforms(&nodes) } else { Vec::new() };
                for container in containers {
                    let Some(image) = &container.image else { continue };
                    let used = named.images.entry(image.clone()).or_default();
                    used.digests.extend(container.runs);
                    used.own_digests.extend(container.runs.filter(|_| !container.runs_elsewhere));
                    if may_start {
                        used.running.entry(namespace.clone()).or_default().extend(container.runs);
                    } else if let Some(digest) = container.runs {
                        used.finished.entry(namespace.clone()).or_default().insert(digest);
                    }
                    if container.may_pull && !platforms.is_empty() {
                        used.platforms.extend(platforms.iter().cloned());
                        used.namespaces.insert(namespace.clone());
                        add_user(&mut used.users, name);
                    }
                }
            }
        }
        Some(named)
    }

    /// Returns all workloads of every image, or `None` unless all kinds of workloads are known.
    pub fn listing(&self) -> Option<Listing> {
        let nodes = current(&self.nodes).map(|nodes| platforms::Nodes::new(nodes.by_name.clone()));
        let mut listing = Listing::new();
        for ((group, _), kind) in KINDS.iter().zip(&self.kinds) {
            let objects = current(kind)?;
            let newest = lifecycle::newest_revisions(objects.by_name.values().map(|it| &it.lifecycle));
            for (name, Workload { namespace, containers, placement, lifecycle, created }) in &objects.by_name
            {
                let will_start = lifecycle.will_start(&newest);
                let platforms = nodes.as_ref().filter(|_| will_start).map(|nodes| placement.platforms(nodes));
                for Container { written, reported, may_reuse, is_volume, .. } in
                    containers.iter().filter(|it| !it.written.is_empty())
                {
                    let image = ImageUse {
                        namespace: namespace.clone(),
                        reported: *reported,
                        image: written.clone(),
                    };
                    let users = listing.entry(image).or_default();
                    if will_start { &mut users.running } else { &mut users.idle }.insert(name.clone());
                    users.platforms.extend(platforms.iter().flatten().cloned());
                    let is_occasional = *group == "batch" || lifecycle.has_no_replicas();
                    users.reusing.extend((will_start && *may_reuse && is_occasional).then(|| name.clone()));
                    let mounted = created.filter(|_| will_start && *is_volume);
                    users.mounted_since = users.mounted_since.into_iter().chain(mounted).min();
                }
            }
        }
        Some(listing)
    }

    /// Watches while this node is the leader. Never returns.
    pub async fn run(&self, metadata: &Metadata) {
        let workloads = KINDS.iter().zip(&self.kinds).map(|(kind, objects)| {
            let read = |object: &DynamicObject| Workload {
                namespace: object.metadata.namespace.clone().unwrap_or_default(),
                containers: images::extract(&object.data),
                placement: Placement::of(&object.data),
                lifecycle: Lifecycle::of(object),
                created: (kind.1 == "Pod").then(|| {
                    let seconds =
                        object.metadata.creation_timestamp.as_ref().map_or(0, |it| it.0.as_second());
                    (seconds.unsigned_abs() + 1) * 1000
                }),
            };
            self.watch(*kind, objects, read, "track images in use, for retention.running", metadata)
        });
        let purpose = "list the platforms of the Kubernetes nodes, for trow cache check";
        tokio::join!(
            join_all(workloads),
            self.watch(("", "Node"), &self.nodes, NodePlatform::of, purpose, metadata)
        );
    }

    async fn watch<T: Send>(
        &self,
        kind: (&str, &str),
        objects: &Mutex<Objects<T>>,
        read: impl Fn(&DynamicObject) -> T + Sync,
        purpose: &'static str,
        metadata: &Metadata,
    ) {
        let apply = |update: WatchUpdate| {
            let mut objects = objects.lock();
            match update {
                WatchUpdate::Applied(object) => {
                    drop(objects.by_name.insert(display_name(kind.1, &object), read(&object)))
                }
                WatchUpdate::Deleted(object) => drop(objects.by_name.remove(&display_name(kind.1, &object))),
                WatchUpdate::SyncedUntil(end) => objects.known_until = Some(end),
                WatchUpdate::Interrupted(_) => objects.known_until = None,
            }
        };
        let mut trouble = FailureLog::default();
        loop {
            if metadata.is_leader() {
                let ended = self.kubernetes.watch_all(kind, metadata, &apply).await;
                *objects.lock() = Objects::default();
                trouble.record(purpose, &ended);
            }
            sleep(RETRY).await;
        }
    }
}

impl<T> Default for Objects<T> {
    fn default() -> Self {
        Objects { by_name: HashMap::new(), known_until: None }
    }
}

/// Returns the objects if they are known.
fn current<T>(objects: &Mutex<Objects<T>>) -> Option<MutexGuard<'_, Objects<T>>> {
    Some(objects.lock()).filter(|objects| objects.known_until.is_some_and(|until| until > Instant::now()))
}

fn add_user(users: &mut BTreeSet<String>, name: &str) {
    users.insert(name.to_owned());
    if users.len() > USERS_MAX {
        users.pop_last();
    }
}

/// Returns the name of a Node, or the kind, namespace and name of a workload.
fn display_name(kind: &str, object: &DynamicObject) -> String {
    let (namespace, name) =
        (object.metadata.namespace.as_deref(), object.metadata.name.as_deref().unwrap_or_default());
    if kind == "Node" { name.to_owned() } else { format!("{kind} {}/{name}", namespace.unwrap_or_default()) }
}
