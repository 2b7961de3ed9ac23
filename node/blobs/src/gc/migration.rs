//! Adds references to the foreign layers of manifests that were stored below feature level 10.
//!
//! Until that is done, a layer that an image uses may look unused, so garbage collection is paused.

use trow_api_spec::image::unreferenced_layers;
use trow_raft_state::{StateError, View};
use trow_raft_types::Command;
use trow_raft_types::command::{DATA_SAFETY_LEVEL, ForeignLayers, ScanProgress};
use trow_raft_types::limits::STEP;

use super::steps::{GcError, StepRunner};

/// One step reads at most this many manifests, and ends early after this many bytes.
const READ_MAX: (usize, usize) = (16 * STEP, 8 << 20);

/// Resumes the migration. Returns false if the time limit expires before it is complete.
///
/// # Errors
/// [`GcError::Paused`] below feature level 10.
pub async fn run(steps: &StepRunner) -> Result<bool, GcError> {
    steps.metadata.check_level(DATA_SAFETY_LEVEL).map_err(GcError::Paused)?;
    while let Some(step) = steps.read(next_step).await? {
        steps.commit(step).await?;
        if steps.metadata.local().are_layers_migrated()? {
            tracing::info!("metadata migration complete, garbage collection resumes");
        } else if steps.is_time_up() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The leader's task: runs the migration as soon as the feature level allows it.
pub async fn run_when_possible(steps: &StepRunner) -> Result<(), GcError> {
    if steps.metadata.check_level(DATA_SAFETY_LEVEL).is_ok()
        && !steps.metadata.local().are_layers_migrated()?
    {
        run(steps).await?;
    }
    Ok(())
}

fn next_step(view: &View) -> Result<Option<Command>, StateError> {
    if view.are_layers_migrated()? {
        return Ok(None);
    }
    let is_scanning = !view.is_layer_scan_complete()?;
    let candidates = match is_scanning {
        true => view.all_manifests(view.layer_scan_cursor()?.as_ref(), READ_MAX.0)?,
        false => view.late_manifests()?,
    };
    let (mut manifests, mut progress, mut bytes, mut layer_count) =
        (Vec::new(), ScanProgress::Complete, 0, 0);
    for (read, (repo, manifest)) in (1..).zip(candidates) {
        let stored = view.manifest_with_body(&repo, &manifest)?;
        bytes += stored.as_ref().map_or(0, |(_, body)| body.len());
        let layers = stored.map(|(row, body)| unreferenced_layers(manifest, &row, &body)).unwrap_or_default();
        layer_count += layers.len();
        // Naming a late manifest takes it off the queue, even if it has no foreign layers.
        if !layers.is_empty() || !is_scanning {
            manifests.push(ForeignLayers { repo: repo.clone(), manifest, layers });
        }
        if read == READ_MAX.0 || bytes >= READ_MAX.1 || manifests.len().max(layer_count) >= STEP {
            progress = ScanProgress::Through(repo, manifest);
            break;
        }
    }
    Ok(Some(Command::AddForeignLayers { manifests, progress }))
}

#[cfg(test)]
mod tests;
