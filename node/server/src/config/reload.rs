//! Reloads the configuration while the node runs.
//!
//! Only the upstream settings can be reloaded. All others require a restart.

use trow_cache::upstream::UpstreamSettings;

use super::{Config, Sources};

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
            let changed = Config { demo_login: config.demo_login.clone(), ..changed };
            let mut others = changed.clone();
            (others.upstream, others.warnings) = (config.upstream.clone(), config.warnings.clone());
            if others != config {
                tracing::warn!("changed settings require a restart, only upstream settings were reloaded");
            }
            if changed.warnings != config.warnings {
                changed.log_warnings();
            }
            config = changed;
            Some(config.upstream.clone())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_file_gives_new_upstream_settings_unless_it_is_invalid() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let sources = Sources { file: Some(file.path().to_owned()), ..Sources::default() };
        let mut reload = upstream_settings(sources.clone(), Config::load(sources).unwrap());
        std::fs::write(&file, "[upstream.\"registry.test\"]\nconcurrency = 0").unwrap();
        assert_eq!(reload(), None);
        std::fs::write(&file, "[prefixes]\nhub = \"docker.io\"").unwrap();
        assert!(reload().unwrap().prefixes["hub"].is_docker());
    }
}
