//! A real local Kubernetes cluster, with kubectl, Helm and failures of Kubernetes nodes.
//!
//! The scripts in `chaos-tests/kubernetes` start it. Each [`e2e()`] has its own cluster, and runs in that cluster's
//! network, from which it reaches only Services, node ports and Pods. Every wait has a timeout, and names its
//! condition.

mod api;
mod app;
mod disaster;
mod e2e;
mod local_cluster;
mod release;
mod reviews;
mod slow;
mod users;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

pub use api::{Api, Pod};
pub use app::App;
pub use e2e::e2e;
pub use release::Release;
pub use reviews::{ReviewResults, Reviews};
pub use slow::{SlowLayers, TransferResults, slow_layer_time};
pub use users::Workloads;

use crate::tool::Tool;
use crate::wait::until;

/// The address of the control plane and of servers that a test starts, as seen from Kubernetes nodes and Pods.
pub const CONTROL_PLANE_IP: &str = "172.30.0.10";

/// The Kubernetes cluster of an end-to-end test, accessed from its network.
#[derive(Clone, Debug)]
pub struct Kubernetes {
    /// The directory with all of the cluster's files.
    pub dir: PathBuf,
    /// A direct client of the API server.
    pub api: Api,
    test_name: String,
    began: Instant,
    kubectl: Tool,
}

impl Kubernetes {
    fn of(dir: &Path, test_name: &str) -> Result<Self> {
        let kubectl = tool("kubectl", &dir.join("scratch"))?;
        let (dir, test_name) = (dir.to_owned(), test_name.to_owned());
        Ok(Kubernetes { api: Api::of(&dir)?, dir, test_name, began: Instant::now(), kubectl })
    }

    /// Logs a test step with the elapsed time.
    pub fn log_step(&self, what: impl Display) {
        eprintln!("at {:>3} s: {what}", self.began.elapsed().as_secs());
    }

    /// Returns the test's name.
    pub fn test_name(&self) -> &str {
        &self.test_name
    }

    /// Returns the directory for the test's temporary files.
    pub fn scratch(&self) -> PathBuf {
        self.dir.join("scratch")
    }

    /// Runs `kubectl` with whitespace-separated arguments and returns its standard output.
    pub async fn kubectl(&self, words: &str) -> Result<String> {
        self.kubectl.run(&words.split_whitespace().collect::<Vec<_>>()).await
    }

    /// Runs `kubectl` with these arguments and standard input, and returns its standard output.
    pub async fn kubectl_with(&self, words: &[&str], input: &str) -> Result<String> {
        self.kubectl.run_with(words, input).await
    }

    /// Runs `kubectl`, checks that it fails, and returns its error output.
    pub async fn expect_failure(&self, words: &str) -> Result<String> {
        self.kubectl.expect_failure(&words.split_whitespace().collect::<Vec<_>>()).await
    }

    /// Runs `kubectl apply` on these objects.
    pub async fn apply(&self, objects: &str) -> Result<String> {
        self.kubectl_with(&["apply", "-f", "-"], objects).await
    }

    /// Runs `machine.sh` commands on a Kubernetes node, for example `machine("node-2", "stop wipe start")`.
    pub async fn control_node(&self, name: &str, commands: &str) -> Result<()> {
        self.log_step(format_args!("{name}: {commands}"));
        let machine = self.dir.join(name).display().to_string();
        let words: Vec<&str> = std::iter::once(machine.as_str()).chain(commands.split(' ')).collect();
        local_cluster::script("machine.sh", &words).await.map(drop)
    }

    /// Returns the names of all Kubernetes nodes created so far, including stopped ones.
    pub fn node_names(&self) -> Result<Vec<String>> {
        let names = std::fs::read_dir(&self.dir)?.flatten().map(|entry| entry.file_name().into_string());
        let mut names: Vec<_> = names.flatten().filter(|name| name.starts_with("node-")).collect();
        names.sort();
        Ok(names)
    }

    /// Runs a cluster script with the cluster's directory as its argument, and returns its standard output.
    pub async fn script(&self, name: &str) -> Result<String> {
        local_cluster::script(name, &[&self.dir.display().to_string()]).await
    }

    /// Runs a command on a Kubernetes node, or on the control plane if `machine` is empty. Returns its standard output.
    pub async fn exec_on(&self, machine: &str, words: &[&str]) -> Result<String> {
        let output = Command::new(self.dir.join(machine).join("in")).args(words).output().await?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        ensure!(
            output.status.success(),
            "{} on {machine:?}: {}{}",
            words.join(" "),
            text(&output.stdout),
            text(&output.stderr)
        );
        Ok(text(&output.stdout))
    }

    /// Builds the image `name` from a Trow binary, and loads it on every Kubernetes node.
    pub async fn load_trow(&self, program: &Path, name: &str) -> Result<()> {
        let archive = self.scratch().join("image.tar");
        local_cluster::make_image(program, &archive, name).await?;
        let words = [&self.dir.display().to_string(), name, &archive.display().to_string()];
        local_cluster::script("load-image.sh", &words).await?;
        Ok(std::fs::remove_file(archive)?)
    }

    /// Loads an image whose file system is the directory `root` on every Kubernetes node.
    pub async fn load_files(&self, root: &Path, name: &str) -> Result<()> {
        local_cluster::script(
            "load-image.sh",
            &[&self.dir.display().to_string(), name, &root.display().to_string()],
        )
        .await
        .map(drop)
    }

    /// Routes this process's Service traffic through a Kubernetes node. Initially that is `node-1`.
    pub async fn route_services_via(&self, machine: &str) -> Result<()> {
        let number = machine.strip_prefix("node-").context("machines are called node-1 to node-9")?;
        let way = ["route", "replace", "10.96.0.0/16", "via", &format!("172.30.0.{number}")];
        let done = Command::new("ip").args(way).status().await?;
        ensure!(done.success(), "ip {}: {done}", way.join(" "));
        Ok(())
    }

    /// Waits until a Pod is ready, and returns the time taken.
    pub async fn pod_is_ready(&self, namespace: &str, name: &str, limit: Duration) -> Result<Duration> {
        let ready = async || Ok(self.api.pod(namespace, name).await?.is_some_and(|pod| pod.ready));
        match until(&format!("{name} is ready"), limit, ready).await {
            Ok(took) => Ok(took),
            Err(error) => {
                let why = self.kubectl(&format!("-n {namespace} describe pod {name}")).await;
                Err(error.context(why.unwrap_or_default()))
            }
        }
    }
}

/// Returns one of the cluster's tools, configured to bypass proxies.
fn tool(name: &str, scratch: &Path) -> Result<Tool> {
    // Helm's default timeout is five minutes, but an upgrade with slow transfers may take longer.
    Ok(Tool::new(name, scratch)?.env("NO_PROXY", "*").with_timeout(Duration::from_secs(2400)))
}
