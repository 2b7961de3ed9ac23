//! Compares the blobs that this node should store with its files. All functions block.

use trow_raft_state::{BlobRow, StateError, View};
use trow_raft_types::{Digest, NodeId, PartitionId};

use crate::store::Store;

/// The number of rows read at a time.
const PAGE: usize = 512;

/// The result of a comparison.
#[derive(Debug, Default)]
pub(super) struct Differences {
    /// Blobs that this node owns but does not store.
    pub missing: Vec<Digest>,
    /// Blobs that this node owns and stores, but that the metadata still marks as away or lost.
    pub unsettled: Vec<Digest>,
    /// Fully compared partitions for which this node is not ready yet, with the log index of their last change,
    /// which was applied before the comparison began.
    pub unready: Vec<(PartitionId, u64)>,
}

/// Compares one blob.
pub(super) fn blob(
    store: &Store,
    view: &View,
    me: NodeId,
    digest: &Digest,
    found: &mut Differences,
) -> Result<(), StateError> {
    if let Some(row) = view.blob(digest)?
        && view.partition(digest.partition())?.owned_by(me)
    {
        compare_row(store, digest, &row, found);
    }
    Ok(())
}

/// Compares a whole partition.
pub(super) fn partition(
    store: &Store,
    view: &View,
    me: NodeId,
    id: PartitionId,
    found: &mut Differences,
) -> Result<(), StateError> {
    let partition = view.partition(id)?;
    let Some(mine) = partition.owners.iter().find(|owner| owner.node == me) else { return Ok(()) };
    each_row(view, id, |digest, row| compare_row(store, digest, row, found))?;
    if !mine.ready {
        found.unready.push((id, mine.added_at));
    }
    Ok(())
}

/// Returns the number and total size of the missing blobs in this node's incomplete partitions.
pub fn missing(store: &Store, view: &View, me: NodeId) -> Result<(u64, u64), StateError> {
    let (mut blobs, mut bytes) = (0, 0);
    for (id, partition) in PartitionId::all().zip(view.partitions()?) {
        if !partition.owners.iter().any(|owner| owner.node == me && !owner.ready) {
            continue;
        }
        each_row(view, id, |digest, row| {
            if !row.lost && store.size_of(digest) != Some(row.size) {
                (blobs, bytes) = (blobs + 1, bytes + row.size);
            }
        })?;
    }
    Ok((blobs, bytes))
}

/// Returns the blobs without a file in a partition that this node has reported complete.
pub fn vanished(store: &Store, view: &View, me: NodeId, id: PartitionId) -> Result<Vec<Digest>, StateError> {
    let mut found = Differences::default();
    partition(store, view, me, id, &mut found)?;
    found.missing.retain(|digest| found.unready.is_empty() && !store.unreadable().contains(digest));
    Ok(found.missing)
}

/// Calls `see` for each blob of a partition.
fn each_row(view: &View, id: PartitionId, mut see: impl FnMut(&Digest, &BlobRow)) -> Result<(), StateError> {
    let mut after = None;
    loop {
        let page = view.blobs_in(id, after, PAGE)?;
        page.iter().for_each(|(digest, row)| see(digest, row));
        after = page.last().map(|(digest, _)| *digest);
        if page.len() < PAGE {
            return Ok(());
        }
    }
}

fn compare_row(store: &Store, digest: &Digest, row: &BlobRow, found: &mut Differences) {
    match store.size_of_locked(digest).filter(|_| !store.unreadable().is_persistent(digest)) {
        // A file that is unreadable or has the wrong length is replaced by fetching it again.
        Some(size) if size == row.size => {
            if row.lost || !row.away.is_empty() {
                found.unsettled.push(*digest);
            }
        }
        // No node has a lost blob. It is fetched again once there is evidence for it.
        _ if row.lost => {}
        _ => found.missing.push(*digest),
    }
}
