//! Sets up the upstream registries of the pull-through cache.

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use trow_cache::upstream::{Registries, ViaName};
use trow_tls::watch;

use crate::config::{Config, Sources, reload};

/// Creates the upstream client, and a task that reloads its settings and their files until `closing`.
pub(super) fn open(
    config: &Config,
    sources: &Sources,
    closing: &CancellationToken,
    tasks: &mut JoinSet<()>,
) -> Registries {
    let registries = Registries::new(config.upstream.clone());
    registries.credential_history().persist_in(&config.data_dir);
    // This file is common to all nodes and unique to the cluster. The name derived from it lets a node detect
    // its own cluster's requests when they loop back from an upstream.
    match watch::read(&config.cluster.dir.join("ca.crt")) {
        Ok(authority) => registries.set_via_name(ViaName::derive(&hex::encode(authority))),
        Err(why) => {
            tracing::warn!(cause = why, "failed to read ca.crt, upstream loop detection is disabled")
        }
    }
    let (file, closing) = (sources.file.clone(), closing.clone());
    let read_settings = reload::upstream_settings(sources.clone(), config.clone());
    tasks.spawn(registries.clone().reload_on_change(file, read_settings, closing));
    registries
}
