//! Derives the metadata of a successor cluster or a backup. The row changes are in `apply/successor.rs`.

use std::sync::Arc;

pub use super::apply::successor::Losses;
pub use super::apply::successor::SuccessorBootstrap;
use crate::apply::successor;
use trow_raft_types::{BackupId, Command, Digest, Rejection};

use crate::hash::COMPARE_INTERVAL;
use crate::overlay::Overlay;
use crate::versions::Versions;
use crate::writer::Writer;
use crate::{State, StateError, View};

/// Returns the first log index of a cluster whose rows refer to indexes up to `last`. It is always an index
/// at which state hashes are compared.
pub fn first_index_after(last: u64) -> u64 {
    (last / COMPARE_INTERVAL).saturating_add(1).saturating_mul(COMPARE_INTERVAL)
}

/// Durably converts a copy of a survivor's metadata into a new cluster's initial metadata.
pub fn recover(copy: &State, beginning: &SuccessorBootstrap, losses: &Losses) -> Result<(), StateError> {
    edit(copy, |writer| successor::recover(writer, beginning, losses))
}

/// Durably converts a backup's metadata into the initial metadata of a new cluster with the members of `nodes`.
/// If one of the additional `changes` is rejected, it returns why, and the copy is unusable.
pub fn restore(
    copy: &State,
    beginning: &SuccessorBootstrap,
    backup: BackupId,
    nodes: &View,
    lost: &[Digest],
    changes: &[Command],
) -> Result<Option<Rejection>, StateError> {
    edit(copy, |writer| successor::restore(writer, beginning, backup, nodes, lost, changes))
}

fn edit<T>(
    copy: &State,
    change: impl FnOnce(&mut Writer<'_>) -> Result<T, StateError>,
) -> Result<T, StateError> {
    let mut writer = Writer::open(copy.overlay(), &copy.versions, 0)?;
    let result = change(&mut writer)?;
    copy.publish(writer.finish()?);
    copy.checkpoint().map(|_| result)
}

/// Returns a view with only the rows of `view` that belong in a backup. The store is not modified.
pub(super) fn for_backup(view: &View) -> Result<View, StateError> {
    let Overlay { layers, batch, base } = view.rows();
    let rows = || Overlay { layers: layers.clone(), batch: *batch, base: base.clone() };
    let versions = Arc::<Versions>::default();
    let mut writer = Writer::detached(rows(), &versions, 0)?;
    successor::strip_node_state(&mut writer)?;
    let mut edited = rows();
    edited.layers.insert(0, Arc::new(writer.finish()?));
    Ok(View::new(edited, versions))
}
