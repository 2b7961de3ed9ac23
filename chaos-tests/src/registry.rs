//! Debian's docker-registry, as a source of images and a reference for comparisons.

mod token_proxy;

use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::client::Client;
pub use token_proxy::TokenProxy;

/// A running docker-registry, initially empty. It is killed on drop.
#[derive(Debug)]
pub struct Registry {
    /// The address that it listens on, `host:port`.
    pub address: String,
    process: Child,
}

impl Registry {
    /// Starts a registry with its data below `dir`, and waits until it responds.
    pub async fn start(dir: &Path) -> Result<Self> {
        std::fs::create_dir_all(dir)?;
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let address = format!("127.0.0.1:{port}");
        let config = format!(
            "version: 0.1\nlog: {{level: error}}\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: '{address}'}}\n",
            dir.join("data").display()
        );
        let file = dir.join("config.yml");
        std::fs::write(&file, config)?;
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(&file).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let process =
            command.process_group(crate::cleanup::group()).spawn().context("start docker-registry")?;
        let registry = Registry { address, process };
        let until = Instant::now() + Duration::from_secs(20);
        while registry.client().tags("any").await.is_err() {
            ensure!(Instant::now() < until, "docker-registry does not start");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(registry)
    }

    /// Returns a client of the registry.
    pub fn client(&self) -> Client {
        Client::new("registry", &self.address)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
