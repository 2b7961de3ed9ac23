//! Comparing what this node should hold with what it holds. Everything here blocks.

use trow_raft_state::{BlobRow, StateError, View};
use trow_raft_types::{Digest, NodeId, PartitionId};

use crate::blobs::store::Store;

/// How many rows are read at once.
const PAGE: usize = 512;

/// What comparing found.
#[derive(Debug, Default)]
pub(super) struct Differences {
    /// Owned and not here.
    pub missing: Vec<Digest>,
    /// Owned and here, though the state still has it as away or lost: to be settled.
    pub unsettled: Vec<Digest>,
    /// Partitions compared in full in which this node is not ready yet, with the index of their
    /// last change, which was applied before the comparison began.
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
        row_of(store, digest, &row, found);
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
    each_row(view, id, |digest, row| row_of(store, digest, row, found))?;
    if !mine.ready {
        found.unready.push((id, mine.added_at));
    }
    Ok(())
}

/// How many blobs, and how many bytes, are missing here of the partitions that this node owns and that are
/// not complete.
pub fn missing(store: &Store, view: &View, me: NodeId) -> Result<(u64, u64), StateError> {
    let (mut blobs, mut bytes) = (0, 0);
    for (id, partition) in PartitionId::all().zip(view.partitions()?) {
        if !partition.owners.iter().any(|owner| owner.node == me && !owner.ready) {
            continue;
        }
        each_row(view, id, |digest, row| {
            if !row.lost && store.has(digest) != Some(row.size) {
                (blobs, bytes) = (blobs + 1, bytes + row.size);
            }
        })?;
    }
    Ok((blobs, bytes))
}

/// The blobs without a file in a partition that this node has reported complete.
pub fn vanished(store: &Store, view: &View, me: NodeId, id: PartitionId) -> Result<Vec<Digest>, StateError> {
    let mut found = Differences::default();
    partition(store, view, me, id, &mut found)?;
    found.missing.retain(|digest| found.unready.is_empty() && !store.unreadable().contains(digest));
    Ok(found.missing)
}

/// Shows `see` each blob of a partition.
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

fn row_of(store: &Store, digest: &Digest, row: &BlobRow, found: &mut Differences) {
    match store.present(digest).filter(|_| !store.unreadable().is_persistent(digest)) {
        // A file that is unreadable or has the wrong length is replaced by fetching it again.
        Some(size) if size == row.size => {
            if row.lost || !row.away.is_empty() {
                found.unsettled.push(*digest);
            }
        }
        // Nobody has a lost blob; it is looked for again when evidence of it appears.
        _ if row.lost => {}
        _ => found.missing.push(*digest),
    }
}
