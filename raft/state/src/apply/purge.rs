//! `Purge`: removes manifests and blobs immediately and permanently, and tracks which members have yet to
//! delete the files.

use std::collections::BTreeSet;

use trow_raft_types::{Digest, NodeId, Rejection, RepoName};

use super::{Context, Effect, links, manifests, replication, undo};
use crate::key::{self, Table};
use crate::row::DeletedManifest;
use crate::rows::Rows;
use crate::writer::Writer;

pub(super) fn purge(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    manifests: &[(RepoName, Digest)],
    blobs: &[Digest],
) -> Effect {
    let named: BTreeSet<_> = manifests.iter().collect();
    for blob in blobs {
        if !writer.manifests_referencing(blob)?.iter().all(|user| named.contains(user)) {
            return Ok(Err(Rejection::InUse));
        }
    }
    for (repo, digest) in manifests {
        manifests::remove(writer, cx, repo, digest)?;
        if let Some(deleted) =
            writer.row::<DeletedManifest>(Table::Deleted, &key::repo_digest(repo, digest))?
        {
            writer.entry_changes.image(repo, None, digest);
            writer.entry_changes.describe(repo, digest, &deleted.manifest);
        }
        undo::discard_manifest(writer, repo, digest)?;
    }
    manifests::record_deletions(writer, cx, manifests.iter().map(|(repo, digest)| (repo, digest)))?;
    replication::record::purge(writer, cx, manifests.iter().map(|(_, digest)| digest).chain(blobs))?;
    // Running backups also contain the purged content. They restart when they find their hold cancelled.
    writer.remove_prefix(Table::Backup, &[])?;
    let members = writer.members()?;
    for blob in blobs {
        for repo in writer.collect(Table::LinkedIn, &key::digest(blob), |name, _| key::repo_name(name))? {
            links::unlink(writer, cx, &repo, blob, cx.time)?;
        }
        writer.set_blob(blob, None)?;
        let purged = key::numbered(cx.index, &key::digest(blob));
        for member in &members {
            writer.mark(Table::Purged, &key::numbered(member.id.0, &purged))?;
        }
    }
    Ok(Ok(cx.index))
}

/// Applies `PurgeDone`.
pub(super) fn done(writer: &mut Writer<'_>, cx: &Context<'_>, node: NodeId, index: u64) -> Effect {
    writer.remove_prefix(Table::Purged, &key::numbered(node.0, &key::index(index)))?;
    Ok(Ok(cx.index))
}
