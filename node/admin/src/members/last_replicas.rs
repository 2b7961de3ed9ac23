//! Finds the images that would be lost with an unreachable member.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use trow_api_admin::text::pluralize;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Member, NodeId, PartitionId};

use crate::error::AdminError;
use crate::recovery::missing::images_using;
use crate::survey::{MemberReport, Members};

/// The maximum number of images that the error names.
const LISTED_MAX: usize = 100;
/// The number of partitions that are checked concurrently.
const CONCURRENCY: usize = 32;

/// Rejects removing `member` if an image needs a blob that it may store and that no reachable member has.
pub(super) async fn check(
    metadata: &Metadata,
    cluster: &dyn Members,
    answers: &[MemberReport],
    member: &Member,
) -> Result<(), AdminError> {
    let view = Arc::new(metadata.local());
    let reachable = answers.iter().filter(|answer| answer.latest_status().is_some());
    let reachable: Vec<NodeId> = reachable.map(|answer| answer.node).collect();
    let images: BTreeSet<String> = stream::iter(PartitionId::all())
        .map(|partition| at_risk(view.clone(), cluster, &reachable, member.id, partition))
        .buffer_unordered(CONCURRENCY)
        .try_concat()
        .await?;
    if images.is_empty() {
        return Ok(());
    }
    let mut listed: Vec<&str> = images.iter().map(String::as_str).take(LISTED_MAX).collect();
    let more = format!("and {} more", images.len() - listed.len());
    listed.extend((images.len() > LISTED_MAX).then_some(more.as_str()));
    Err(AdminError::Conflict(format!(
        "{0} may have the last replica of {1}: {2}. Start it, or replace it with its blobs. To accept the loss, run \
         `trow cluster remove {0} --force`",
        member.name,
        pluralize(images.len() as u64, "image"),
        listed.join(", "),
    )))
}

/// Returns the images that depend on `node` for a blob of `partition`.
async fn at_risk(
    view: Arc<View>,
    cluster: &dyn Members,
    reachable: &[NodeId],
    node: NodeId,
    partition: PartitionId,
) -> Result<BTreeSet<String>, StateError> {
    let stored = view.clone();
    let blobs = blocking(move || blobs_on(&stored, node, partition)).await?;
    if blobs.is_empty() {
        return Ok(BTreeSet::new());
    }
    let located = cluster.locate_blobs(reachable, &blobs).await;
    blocking(move || {
        let mut images = BTreeSet::new();
        for (position, blob) in blobs.iter().enumerate() {
            if !located.iter().any(|(_, has)| has.get(position) == Some(&true)) {
                images.extend(images_using(&view, blob)?);
            }
        }
        Ok(images)
    })
    .await
}

/// Returns the blobs of `partition` that `node` may store.
fn blobs_on(view: &View, node: NodeId, partition: PartitionId) -> Result<Vec<Digest>, StateError> {
    let placement = view.partition(partition)?;
    let has_all = placement.owned_by(node) || placement.sources.contains(&node);
    let blobs = view.blobs_in(partition, None, usize::MAX)?.into_iter();
    Ok(blobs
        .filter(|(_, row)| !row.lost && (has_all || row.away.contains(&node)))
        .map(|(blob, _)| blob)
        .collect())
}
