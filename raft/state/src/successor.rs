//! Derives the metadata of a successor cluster or a backup. The row changes are in `apply/successor.rs`.

use std::sync::Arc;

use super::apply::successor;
pub use super::apply::successor::Beginning;
pub use super::apply::successor::Losses;
use trow_raft_types::{BackupId, Digest};

use super::hash::EVERY;
use super::overlay::Overlay;
use super::versions::Versions;
use super::writer::Writer;
use super::{State, StateError, View};

/// Returns the first log index of a cluster whose rows refer to indexes up to `last`. It is always an index
/// at which state hashes are compared.
pub fn first_index_after(last: u64) -> u64 {
    (last / EVERY).saturating_add(1).saturating_mul(EVERY)
}

/// Durably converts a copy of a survivor's metadata into a new cluster's initial metadata.
pub fn recover(copy: &State, beginning: &Beginning, losses: &Losses) -> Result<(), StateError> {
    edit(copy, |writer| successor::recover(writer, beginning, losses))
}

/// Durably converts a backup's metadata into the initial metadata of a new cluster with the members of `nodes`.
pub fn restore(
    copy: &State,
    beginning: &Beginning,
    backup: BackupId,
    nodes: &View,
    lost: &[Digest],
) -> Result<(), StateError> {
    edit(copy, |writer| successor::restore(writer, beginning, backup, nodes, lost))
}

fn edit(
    copy: &State,
    change: impl FnOnce(&mut Writer<'_>) -> Result<(), StateError>,
) -> Result<(), StateError> {
    let mut writer = Writer::open(copy.overlay(), &copy.versions, 0)?;
    change(&mut writer)?;
    copy.publish(writer.finish()?);
    copy.checkpoint().map(drop)
}

/// Returns a view with only the rows of `view` that belong in a backup. The store is not modified.
pub(super) fn for_backup(view: &View) -> Result<View, StateError> {
    let Overlay { layers, batch, base } = view.rows();
    let rows = || Overlay { layers: layers.clone(), batch: *batch, base: base.clone() };
    let versions = Arc::<Versions>::default();
    let mut writer = Writer::beside(rows(), &versions, 0)?;
    successor::without_nodes(&mut writer)?;
    let mut edited = rows();
    edited.layers.insert(0, Arc::new(writer.finish()?));
    Ok(View::new(edited, versions))
}
