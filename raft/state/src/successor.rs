//! The state of a cluster that takes another one's place, and that of a backup. `apply/successor.rs` has the changes.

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

/// The log index at which a cluster begins whose rows name indexes up to `last`. It is one at which hashes are compared.
pub fn first_index_after(last: u64) -> u64 {
    (last / EVERY).saturating_add(1).saturating_mul(EVERY)
}

/// Makes a copy of a survivor's state the first one of a new cluster, durably.
pub fn recover(copy: &State, beginning: &Beginning, losses: &Losses) -> Result<(), StateError> {
    edit(copy, |writer| successor::recover(writer, beginning, losses))
}

/// Makes the state of a backup the first one of a new cluster with the members of `nodes`, durably.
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

/// What a backup has of `view`. The state itself is not touched.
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
