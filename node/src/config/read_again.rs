//! Reloads the configuration while the node runs.
//!
//! Only the upstream settings can be reloaded. All others require a restart.

use super::{Config, Sources};
use crate::proxy::upstream::UpstreamSettings;

/// Returns a function that rereads `sources` and returns the upstream settings. If the configuration is invalid,
/// the function logs that and returns `None`. `config` is the configuration read at startup.
pub fn upstream_settings(
    sources: Sources,
    mut config: Config,
) -> impl FnMut() -> Option<UpstreamSettings> + Send + 'static {
    move || match Config::load(sources.clone()) {
        Err(problems) => {
            tracing::error!(cause = %problems, "configuration is invalid, keeping the previous one");
            None
        }
        Ok(changed) => {
            let mut others = changed.clone();
            others.upstream = config.upstream.clone();
            if others != config {
                tracing::warn!("changed settings require a restart, only upstream settings were reloaded");
            }
            config = changed;
            Some(config.upstream.clone())
        }
    }
}
