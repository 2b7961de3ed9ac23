//! `GET blobs/<digest>`: a blob's owners and the nodes that store a replica.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trow_api_admin::endpoints::cluster::LocateBlob;
use trow_api_admin::types::status::{BlobLocation, BlobReplica};
use trow_blobs::ClusterBlobs;
use trow_raft_types::{Digest, NodeId};

use super::error::AdminError;
use super::metadata::READ_TIMEOUT;
use super::request::Request;
use super::router::Scope;

pub(crate) fn routes(routes: &mut Scope<'_, ClusterBlobs>) {
    routes.add(locate);
}

async fn locate(r: Request<LocateBlob, ClusterBlobs>) -> Result<BlobLocation, AdminError> {
    let metadata = &r.metadata;
    let blobs = &*r.state;
    let digest = &r.parameters()?.digest;
    let digest: Digest = digest
        .parse()
        .map_err(|error| AdminError::BadRequest(format!("{digest:?} is not a digest: {error}")))?;
    let mut view = metadata.digest_view(READ_TIMEOUT).await?;
    if view.blob(&digest)?.is_none() {
        // A quorum must confirm that the blob is unknown.
        view = metadata.read(READ_TIMEOUT).await?;
    }
    let row = view.blob(&digest)?.ok_or_else(|| AdminError::NotFound(format!("blob {digest} not found")))?;
    let (holders, silent) = blobs.locate(&digest).await?;
    let members = view.members()?;
    let name = |id: NodeId| members.iter().find(|member| member.id == id).map(|member| member.name.clone());
    let partition = view.partition(digest.partition())?;
    Ok(BlobLocation {
        digest: digest.to_string(),
        size: row.size,
        durable: !row.lost,
        repos: view.repos_of(&digest)?.iter().map(ToString::to_string).collect(),
        owners: partition.owners.iter().map(|owner| name(owner.node)).collect(),
        sources: partition.sources.iter().map(|node| name(*node)).collect(),
        away: row.away.iter().map(|node| name(*node)).collect(),
        holders: holders
            .iter()
            .map(|holder| BlobReplica {
                node: name(holder.node),
                verified_at: holder.verified_at.and_then(rfc3339),
            })
            .collect(),
        silent: silent.iter().map(|node| name(*node)).collect(),
    })
}

/// Formats Unix milliseconds as RFC 3339, truncated to seconds.
pub(super) fn rfc3339(ms: u64) -> Option<String> {
    let seconds = i64::try_from(ms / 1000).ok()?;
    OffsetDateTime::from_unix_timestamp(seconds).ok()?.format(&Rfc3339).ok()
}
