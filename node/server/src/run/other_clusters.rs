//! Handles the discovery of another cluster of the same origin: the node reports it, rejects writes, stops, or
//! joins it.
//!
//! **Invariant:** a node leaves its cluster only if a recovery included it or declared it lost, or if the
//! operator requests it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use http::Method;
use trow_api_oci::http::middleware::{RejectedRequest, mark_rejected};
use trow_api_spec::Problem;
use trow_cluster::origin::{Relation, Replacement, Role};
use trow_cluster::peers::{Peers, Sighting};
use trow_cluster::problems::Problems;
use trow_raft_types::ClusterId;

use super::cluster::Cluster;

const SECOND_CLUSTER: &str = "second_cluster";
const OVERLOOKED_NODE: &str = "overlooked_node";
/// How often the sightings are evaluated.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MANUAL: &str = "docs/operations/lost-quorum.md";
const READ_ONLY: &str = "this cluster is read-only, because a second cluster was recovered from the same one and \
    has precedence; see `trow cluster status`";

/// Evaluates the sightings until this node has to stop, and returns why. `join` is the setting `cluster.join_recovered`.
pub(super) async fn watch(cluster: &Cluster, join: Option<ClusterId>) -> anyhow::Error {
    let mut logged = BTreeSet::new();
    loop {
        let sightings = cluster.peers.sightings();
        for seen in sightings.iter().filter(|seen| logged.insert(seen.node.id)) {
            tracing::warn!(cluster = %seen.cluster, node = seen.node.name, address = seen.node.peer, relation = ?seen.relation, "found another cluster of the same origin");
        }
        let chosen = sightings
            .iter()
            .find(|seen| Some(seen.cluster) == join && seen.relation != Relation::Predecessor);
        if let Some(chosen) = chosen {
            cluster.peers.set_replaced(Replacement { cluster: chosen.cluster, role: Role::Lost });
        } else if let Some(successor) = sightings.iter().find(|seen| seen.relation == Relation::Successor) {
            return overlooked(successor);
        }
        report(&cluster.problems, &sightings);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn overlooked(Sighting { node, cluster, .. }: &Sighting) -> anyhow::Error {
    anyhow::anyhow!(
        "this node's cluster was replaced by the cluster {cluster} ({} at {}), in a recovery that neither reached this node nor \
         declared it lost. This node may have changes that the new cluster lacks, so it stops; nothing was deleted. To join \
         that cluster, start this node with `--join-recovered {cluster} --join {1}`: it keeps its metadata in raft.before, and \
         `trow salvage` gets the images back. See {MANUAL}#rejoin-a-node-that-the-recovery-missed",
        node.name,
        node.peer
    )
}

fn report(problems: &Problems, sightings: &[Sighting]) {
    let nodes = |cluster| {
        let of_it = sightings.iter().filter(|seen| seen.cluster == cluster);
        of_it.map(|seen| format!("{} at {}", seen.node.name, seen.node.peer)).collect::<Vec<_>>().join(", ")
    };
    let find = |relation| sightings.iter().find(|seen| seen.relation == relation).map(|seen| seen.cluster);
    let rival = |has_precedence| find(Relation::Rival { has_precedence });
    let second = |other| {
        format!("sees a second cluster, {other} ({}), that was recovered from the same one", nodes(other))
    };
    match (rival(true), rival(false)) {
        (Some(other), _) => problems.set(
            SECOND_CLUSTER,
            format!("{}; that one has precedence, so this cluster rejects writes", second(other)),
            format!(
                "restart the nodes of this cluster with `--join-recovered {other}`, then get their images back with \
                 `trow salvage`; see {MANUAL}#two-clusters"
            ),
        ),
        (None, Some(other)) => problems.set(
            SECOND_CLUSTER,
            format!("{}; that one rejects writes, but may have images that this cluster lacks", second(other)),
            format!("merge it into this cluster, and do not delete its data before; see {MANUAL}#two-clusters"),
        ),
        (None, None) => problems.clear(SECOND_CLUSTER),
    }
    match find(Relation::Predecessor) {
        Some(old) => problems.set(
            OVERLOOKED_NODE,
            format!(
                "found {} of the replaced cluster {old}, which the recovery did not know and which may have later changes",
                nodes(old)
            ),
            format!("keep its data directory, and see {MANUAL}#rejoin-a-node-that-the-recovery-missed"),
        ),
        None => problems.clear(OVERLOOKED_NODE),
    }
}

/// Makes `router` respond to writes with 503 while a second cluster has precedence.
pub(super) fn reject_writes(peers: &Peers, router: Router) -> Router {
    let peers = peers.clone();
    mark_rejected(
        router,
        Arc::new(move |request| {
            let is_rejected = is_write(request.method(), request.uri().path()) && peers.is_read_only();
            is_rejected.then_some(RejectedRequest(Problem::Unavailable, READ_ONLY))
        }),
    )
}

/// Returns whether a request is a write. Logins, backups and queries do not count, because the operator needs
/// them to save this cluster's images.
fn is_write(method: &Method, path: &str) -> bool {
    if method.is_safe() || path == "/v2/token" {
        return false;
    }
    if let Some(path) = path.strip_prefix("/-/trow/v1/") {
        let first = path.split('/').next();
        let is_query = matches!(path, "policy/explain" | "access/explain" | "usage");
        return !is_query && !matches!(first, Some("backups" | "recovery" | "scrub"));
    }
    path.starts_with("/v2/")
        || path.strip_prefix("/ui/").is_some_and(|page| !matches!(page, "login" | "logout"))
}
