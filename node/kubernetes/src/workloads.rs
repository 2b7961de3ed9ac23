//! Tracks the images in use in Kubernetes. The leader watches Pods and the objects that create them.
//!
//! **Invariant:** a kind counts as known only after a complete list, and only while its watch continues.

mod images;

use std::collections::HashMap;
use std::time::Duration;

use futures::future::join_all;
use kube::api::DynamicObject;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};
use trow_blobs::gc::in_use::{ImageUse, USERS_MAX, Workloads};
use trow_raft_consensus::Metadata;

use super::Kubernetes;
use super::failure_log::FailureLog;
use super::watcher::WatchUpdate;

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
#[derive(Default)]
struct Objects {
    /// The images of each object, by its display name.
    images: HashMap<String, Vec<ImageUse>>,
    known_until: Option<Instant>,
}

/// Watches the workloads.
pub struct WorkloadWatch {
    kubernetes: Kubernetes,
    kinds: [Mutex<Objects>; KINDS.len()],
}

impl WorkloadWatch {
    /// Creates the watcher, which has no data until [`WorkloadWatch::run`].
    pub fn new(kubernetes: Kubernetes) -> WorkloadWatch {
        WorkloadWatch { kubernetes, kinds: Default::default() }
    }

    /// Returns the images in use, or `None` unless all kinds are known.
    pub fn list(&self) -> Option<Workloads> {
        let mut workloads = Workloads::new();
        for kind in 0..KINDS.len() {
            let objects = self.objects(kind);
            objects.known_until.filter(|until| *until > Instant::now())?;
            for (name, image) in
                objects.images.iter().flat_map(|(name, all)| all.iter().map(move |one| (name, one)))
            {
                let users = workloads.entry(image.clone()).or_default();
                users.insert(name.clone());
                if users.len() > USERS_MAX {
                    users.pop_last();
                }
            }
        }
        Some(workloads)
    }

    /// Watches workloads while this node is the leader. Never returns.
    pub async fn run(&self, metadata: &Metadata) {
        join_all((0..KINDS.len()).map(|kind| async move {
            let mut trouble = FailureLog::default();
            loop {
                if metadata.is_leader() {
                    let note = |seen: WatchUpdate| self.apply(kind, seen);
                    let ended = self.kubernetes.watch_all(KINDS[kind], metadata, &note).await;
                    *self.objects(kind) = Objects::default();
                    trouble.record("track images in use, for retention.running", &ended);
                }
                sleep(RETRY).await;
            }
        }))
        .await;
    }

    fn objects(&self, kind: usize) -> MutexGuard<'_, Objects> {
        self.kinds[kind].lock()
    }

    fn apply(&self, kind: usize, seen: WatchUpdate) {
        let mut objects = self.objects(kind);
        match seen {
            WatchUpdate::Applied(object) => {
                drop(objects.images.insert(display_name(kind, &object), images::extract(&object.data)))
            }
            WatchUpdate::Deleted(object) => drop(objects.images.remove(&display_name(kind, &object))),
            WatchUpdate::SyncedUntil(end) => objects.known_until = Some(end),
            WatchUpdate::Interrupted(_) => objects.known_until = None,
        }
    }
}

fn display_name(kind: usize, object: &DynamicObject) -> String {
    let (namespace, name) = (object.metadata.namespace.as_deref(), object.metadata.name.as_deref());
    format!("{} {}/{}", KINDS[kind].1, namespace.unwrap_or_default(), name.unwrap_or_default())
}
