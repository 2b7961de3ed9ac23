//! Node-local, in-memory statistics: disk usage, upstream traffic and the images seen by the admission webhook.
//! They are collected from the members only when an administrator requests them.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router, middleware};
use futures::future::join_all;
use http::Request;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trow_api_admin::clock::now;
use trow_api_admission::{SeenImages, SeenList};
use trow_api_spec::UpstreamName;
use trow_blobs::ClusterBlobs;
use trow_blobs::peers::PeerBlobs;
use trow_blobs::peers::answer::only_peers;
use trow_blobs::store::{Store, blocking};
use trow_cache::upstream::tally::{HostReport, Tally, WEEK};
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::NodeId;

/// The size limit for a member's response, in bytes. The list of images is the largest.
const ANSWER_MAX: usize = 32 << 20;

/// Reads this node's statistics and queries the other members for theirs. Cheap to clone.
#[derive(Clone)]
pub struct Observer {
    pub metadata: Metadata,
    pub peers: PeerBlobs,
    pub store: Store,
    pub blobs: ClusterBlobs,
    pub tally: Tally,
    pub seen: SeenImages,
    /// This node's start time, in milliseconds since the Unix epoch.
    pub started: u64,
}

/// A kind of node-local statistics.
pub trait Observation: Serialize + DeserializeOwned + Send + 'static {
    /// The path on the peer listener that serves these statistics.
    const PATH: &str;
    /// The timeout for a member's response.
    const PATIENCE: Duration = Duration::from_secs(1);

    /// Reads this node's statistics. Blocks.
    fn of(observer: &Observer) -> Self;
}

/// The statistics collected from all members.
pub struct Answers<T> {
    /// The responses, sorted by member name.
    pub told: Vec<(String, T)>,
    /// The members that are unreachable or whose version does not support the request.
    pub silent: Vec<String>,
    /// The start of the period that all responses cover, in milliseconds since the Unix epoch. At most a week ago.
    pub since: u64,
}

#[derive(Serialize, Deserialize)]
struct Answer<T> {
    started: u64,
    observed: T,
}

impl Observer {
    /// Queries every member, including this node.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub async fn ask_all<T: Observation>(&self) -> Result<Answers<T>, StateError> {
        let mut members = self.metadata.local().members()?;
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let answered = join_all(members.iter().map(|member| self.ask::<T>(member.id))).await;
        let mut answers = Answers { told: Vec::new(), silent: Vec::new(), since: now().saturating_sub(WEEK) };
        for (member, answer) in members.into_iter().zip(answered) {
            match answer {
                Some(Answer { started, observed }) => {
                    answers.since = answers.since.max(started);
                    answers.told.push((member.name, observed));
                }
                None => answers.silent.push(member.name),
            }
        }
        Ok(answers)
    }

    async fn ask<T: Observation>(&self, node: NodeId) -> Option<Answer<T>> {
        if node == self.metadata.id() {
            return Some(answer(State(self.clone())).await.0);
        }
        let read = async {
            let reply =
                self.peers.send(node, T::PATIENCE, Request::get(T::PATH), Body::empty()).await.ok()?;
            to_bytes(reply.into_body(), ANSWER_MAX).await.ok()
        };
        serde_json::from_slice(&tokio::time::timeout(T::PATIENCE, read).await.ok()??).ok()
    }

    /// Returns the routes for the peer listener.
    pub fn peer_router(&self) -> Router {
        Router::new()
            .route(Disk::PATH, get(answer::<Disk>))
            .route(Traffic::PATH, get(answer::<Traffic>))
            .route(SeenList::PATH, get(answer::<SeenList>))
            .route_layer(middleware::from_fn(only_peers))
            .with_state(self.clone())
    }
}

async fn answer<T: Observation>(State(observer): State<Observer>) -> Json<Answer<T>> {
    Json(blocking(move || Answer { started: observer.started, observed: T::of(&observer) }).await)
}

/// A node's disk usage, in bytes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    /// The size of the file system.
    pub total: u64,
    pub free: u64,
    /// Blobs pushed to the cluster.
    pub pushed: u64,
    /// Blobs cached from upstream registries.
    pub cached: u64,
    /// Incomplete uploads.
    pub uploads: u64,
    /// Blob files that the metadata does not list.
    pub unknown: u64,
}

impl Observation for Disk {
    const PATH: &str = "/observed/disk";

    fn of(observer: &Observer) -> Disk {
        let (disk, cached) = (observer.store.disk(), observer.store.cached().totals().bytes);
        let unknown = observer.store.count_unknown().0.bytes;
        let (pushed, uploads) =
            (disk.blobs.saturating_sub(cached).saturating_sub(unknown), observer.blobs.stats().bytes);
        Disk { total: disk.total, free: disk.free, pushed, cached, uploads, unknown }
    }
}

/// A node's traffic with upstream registries, by host.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    pub hosts: HashMap<String, HostReport>,
    /// The number of bytes cached on the node's disk.
    pub kept: HashMap<String, u64>,
}

impl Observation for Traffic {
    const PATH: &str = "/observed/traffic";

    fn of(observer: &Observer) -> Traffic {
        let mut kept: HashMap<String, u64> = HashMap::new();
        for (origin, bytes) in observer.store.cached().bytes_by_origin() {
            if let Some(name) = UpstreamName::from_stored(&origin) {
                *kept.entry(name.host().to_string()).or_default() += bytes;
            }
        }
        Traffic { hosts: observer.tally.report(), kept }
    }
}

impl Observation for SeenList {
    const PATH: &str = "/observed/images";
    const PATIENCE: Duration = Duration::from_secs(3);

    fn of(observer: &Observer) -> SeenList {
        observer.seen.list(Instant::now())
    }
}
