//! The upstream registries that images are pulled through from.

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::config::{Config, Sources, read_again};
use crate::proxy::upstream::{Registries, ViaName};
use crate::watch;

/// Opens them as they are configured. A task watches their settings, and the files that these name, until `closing`.
pub(super) fn open(
    config: &Config,
    sources: &Sources,
    closing: &CancellationToken,
    tasks: &mut JoinSet<()>,
) -> Registries {
    let registries = Registries::new(config.upstream.clone());
    registries.login_history().keep_in(&config.data_dir);
    // All nodes of a cluster have this file, and no other cluster has it. By the mark a node notices a request of its own
    // cluster that comes back from an upstream.
    match watch::read(&config.cluster.dir.join("ca.crt")) {
        Ok(authority) => registries.mark_requests(ViaName::of(&hex::encode(authority))),
        Err(why) => {
            tracing::warn!(cause = why, "failed to read ca.crt, upstream loop detection is disabled")
        }
    }
    let (file, closing) = (sources.file.clone(), closing.clone());
    let read_settings = read_again::upstream_settings(sources.clone(), config.clone());
    tasks.spawn(registries.clone().reload_on_change(file, read_settings, closing));
    registries
}
