//! Gives the client commands access to a node's files.

use std::path::Path;

use trow_api_spec::Prefixes;
use trow_cli::LocalNode;
use trow_server::config::{Config, Sources};

pub(super) struct NodeFiles;

impl LocalNode for NodeFiles {
    fn create_cluster_dir(&self, dir: &Path) -> anyhow::Result<()> {
        trow_cluster::directory::create(dir)?;
        Ok(())
    }

    fn registry_names(&self, config: &Path) -> Result<(Vec<String>, Prefixes), String> {
        Config::load_names(Sources::with_process_env(Vec::new(), Some(config.to_owned())))
            .map_err(|errors| errors.to_string())
    }
}
