//! A cluster of real processes, started with `trow serve` or `trow dev`.
//!
//! All files are in one temporary directory. If the test does not reach [`Cluster::done`], the directory is kept and
//! its path is printed, so that the nodes' logs can be read.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::future::try_join_all;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::admin::Admin;
use crate::binary;
use crate::client::Client;
use crate::ports::Ports;
use crate::process::{Node, PROXIES};

/// A cluster's configuration.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The number of nodes.
    pub nodes: usize,
    /// The binary to run.
    pub program: PathBuf,
    /// Settings of every node, as TOML.
    pub config: String,
    /// Added to every node's environment.
    pub env: Vec<(String, String)>,
    /// The parent directory of the cluster's files.
    pub below: PathBuf,
}

impl Plan {
    /// Creates a plan for `nodes` nodes with the default settings. Anyone can push, unless its settings have users or
    /// mention anonymous clients.
    pub fn of(nodes: usize) -> Self {
        Plan {
            nodes,
            program: binary::trow(),
            config: String::new(),
            env: Vec::new(),
            below: std::env::temp_dir(),
        }
    }

    /// Sets the nodes' settings, as TOML.
    pub fn config(mut self, toml: &str) -> Self {
        self.config = toml.to_owned();
        self
    }

    /// Uses another binary, such as [`binary::planted`].
    pub fn program(mut self, program: PathBuf) -> Self {
        self.program = program;
        self
    }

    /// Sets the parent directory of the cluster's files.
    pub fn below(mut self, dir: PathBuf) -> Self {
        self.below = dir;
        self
    }

    fn is_open(&self) -> bool {
        let names = self.env.iter().map(|(name, _)| name.to_lowercase());
        let settings = names.chain([self.config.clone()]).collect::<String>();
        !["htpasswd", "client_secret_file", "anonymous_"].iter().any(|name| settings.contains(name))
    }

    /// Adds a variable to every node's environment.
    pub fn env(mut self, key: &str, value: &str) -> Self {
        self.env.push((key.to_owned(), value.to_owned()));
        self
    }
}

/// A running cluster.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes, `n1` first. Declared first, so that they are killed before their files are removed.
    pub nodes: Vec<Node>,
    /// The admin client.
    pub admin: Admin,
    dev: Option<Child>,
    plan: Plan,
    ports: Ports,
    root: Option<TempDir>,
    done: bool,
}

impl Cluster {
    /// Creates the cluster directory and the planned nodes, without starting them.
    pub async fn prepare(plan: Plan) -> Result<Self> {
        let (root, ports) = (tempdir(&plan.below)?, Ports::take());
        let cluster_dir = root.path().join("cluster");
        let output = Command::new(&plan.program)
            .args(["cluster", "init", "--out"])
            .arg(&cluster_dir)
            .output()
            .await
            .context("run trow cluster init")?;
        if !output.status.success() {
            bail!("trow cluster init fails: {}", String::from_utf8_lossy(&output.stderr));
        }
        let admin = Admin { program: plan.program.clone(), token_file: cluster_dir.join("admin.token") };
        let mut cluster =
            Cluster { nodes: Vec::new(), admin, dev: None, plan, ports, root: Some(root), done: false };
        let founders = cluster.plan.nodes;
        for index in 0..founders {
            let node = cluster.node(index, Some(founders))?;
            cluster.nodes.push(node);
        }
        Ok(cluster)
    }

    /// Creates and starts a cluster, and waits until it is healthy.
    pub async fn start(plan: Plan) -> Result<Self> {
        let mut cluster = Cluster::prepare(plan).await?;
        cluster.start_all().await?;
        Ok(cluster)
    }

    /// Starts every stopped node, and waits until the cluster is healthy.
    pub async fn start_all(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            if !node.is_running() {
                node.start()?;
            }
        }
        self.healthy(Duration::from_secs(120)).await
    }

    /// Starts a cluster with `trow dev`. Its nodes can be killed and restarted individually.
    pub async fn dev(plan: Plan) -> Result<Self> {
        let (cluster, _) = Cluster::start_dev(plan, false).await?;
        cluster.wait("healthy", Duration::from_secs(120)).await?;
        Ok(cluster)
    }

    /// Starts a cluster with `trow dev --demo`, which ignores the plan's settings. Also returns its login link.
    pub async fn demo(plan: Plan) -> Result<(Self, String)> {
        let (cluster, printed) = Cluster::start_dev(plan, true).await?;
        Ok((cluster, printed["demo"]["login_url"].as_str().context("a login link")?.to_owned()))
    }

    async fn start_dev(plan: Plan, is_demo: bool) -> Result<(Self, Value)> {
        let (root, ports) = (tempdir(&plan.below)?, Ports::take());
        let data_dir = root.path().join("dev");
        let config = root.path().join("trow.toml");
        std::fs::write(&config, &plan.config)?;
        let log = std::fs::File::create(root.path().join("dev.log"))?;
        let mut command = Command::new(&plan.program);
        for name in PROXIES {
            command.env_remove(name);
        }
        let mut dev = command
            .args(["dev", "--output", "json", "--nodes", &plan.nodes.to_string()])
            .args(["--base-port", &ports.base().to_string(), "--data-dir"])
            .arg(&data_dir)
            .arg(if is_demo { "--demo".to_owned() } else { format!("--config={}", config.display()) })
            .envs(plan.env.iter().map(|(k, v)| (k, v)))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .process_group(crate::cleanup::group())
            .spawn()
            .context("start trow dev")?;
        let mut lines = BufReader::new(dev.stdout.take().context("dev's output")?).lines();
        let line = tokio::time::timeout(Duration::from_secs(150), lines.next_line()).await;
        let line = line.context("trow dev is not ready after 150 s")??.context("trow dev ended")?;
        // Keep draining the output, or `trow dev` would block on a full pipe.
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        let table: Value = serde_json::from_str(&line).context("dev prints one line of JSON")?;
        let admin = Admin { program: plan.program.clone(), token_file: data_dir.join("cluster/admin.token") };
        let mut nodes = Vec::new();
        for row in table["nodes"].as_array().context("dev lists its nodes")? {
            nodes.push(adopted(row, root.path())?);
        }
        let cluster = Cluster { nodes, admin, dev: Some(dev), plan, ports, root: Some(root), done: false };
        Ok((cluster, table))
    }

    /// Adds a joining node, without starting it.
    pub fn add(&mut self) -> Result<&mut Node> {
        let index = self.nodes.len();
        let node = self.node(index, None)?;
        self.nodes.push(node);
        self.nodes.last_mut().context("a node")
    }

    fn node(&self, index: usize, founders: Option<usize>) -> Result<Node> {
        let name = format!("n{}", index + 1);
        let [client, peer, ops] =
            [0, 1, 2].map(|offset| format!("127.0.0.1:{}", self.ports.of(index, offset)));
        let data_dir = self.root().join(&name);
        let config = self.root().join("trow.toml");
        std::fs::write(&config, &self.plan.config)?;
        let text = |path: &Path| path.display().to_string();
        let mut command = vec![text(&self.plan.program), "serve".to_owned()];
        for (flag, value) in [
            ("--config", text(&config)),
            ("--data-dir", text(&data_dir)),
            ("--name", name.clone()),
            ("--listen", client.clone()),
            ("--peer-listen", peer.clone()),
            ("--ops-listen", ops.clone()),
            ("--cluster-dir", text(&self.root().join("cluster"))),
        ] {
            command.extend([flag.to_owned(), value]);
        }
        for other in 0..founders.unwrap_or(index) {
            command.extend(["--join".to_owned(), format!("127.0.0.1:{}", self.ports.of(other, 1))]);
        }
        if let Some(founders) = founders {
            command.extend(["--bootstrap-expect".to_owned(), founders.to_string()]);
        }
        let log = self.root().join(format!("{name}.log"));
        let mut node = Node::new(&name, [client, peer, ops], data_dir, command, log);
        node.env = self.plan.env.clone();
        if self.plan.is_open() {
            node.env.push(("TROW_AUTH_ANONYMOUS_PUSH".to_owned(), "true".to_owned()));
        }
        Ok(node)
    }

    /// Returns the directory with all of the cluster's files.
    pub fn root(&self) -> &Path {
        self.root.as_ref().expect("kept until the cluster is dropped").path()
    }

    /// Returns a client for each running node.
    pub fn clients(&mut self) -> Vec<Client> {
        self.nodes.iter_mut().filter_map(|node| node.is_running().then(|| node.client())).collect()
    }

    /// Waits until every running node is ready and the cluster is healthy.
    pub async fn healthy(&mut self, limit: Duration) -> Result<()> {
        let running = self.nodes.iter_mut().filter(|node| node.pid().is_some());
        try_join_all(running.map(|node| node.ready(limit))).await?;
        self.wait("healthy", limit).await
    }

    /// Waits until the cluster is settled.
    pub async fn settled(&self, limit: Duration) -> Result<()> {
        self.wait("settled", limit).await
    }

    async fn wait(&self, state: &str, limit: Duration) -> Result<()> {
        let asked = self.nodes.iter().find(|node| node.pid().is_some()).context("no node runs")?;
        self.admin.wait(&asked.client, state, limit).await
    }

    /// Returns the index of the running leader, as reported by a node that has a quorum.
    pub async fn leader(&mut self, limit: Duration) -> Result<usize> {
        let until = tokio::time::Instant::now() + limit;
        loop {
            for client in self.clients() {
                let client = client.with_timeout(Duration::from_secs(2));
                let Ok(status) = self.admin.status(&client).await else { continue };
                let leader = status["leader"].as_str().map(str::to_owned);
                let index = leader.and_then(|name| self.nodes.iter().position(|node| node.name == name));
                if let Some(index) = index.filter(|_| status["quorum"] == true)
                    && self.nodes[index].is_running()
                {
                    return Ok(index);
                }
            }
            if tokio::time::Instant::now() > until {
                bail!("no leader after {limit:?}");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Returns the node called `name`.
    pub fn named(&mut self, name: &str) -> Result<&mut Node> {
        self.nodes
            .iter_mut()
            .find(|node| node.name == name)
            .with_context(|| format!("no node is called {name}"))
    }

    /// Marks the scenario as passed, so that its files are removed.
    pub fn done(mut self) {
        self.done = true;
    }

    /// Returns the `trow dev` process, if that started the cluster.
    pub fn dev_process(&mut self) -> Option<&mut Child> {
        self.dev.as_mut()
    }
}

fn tempdir(below: &Path) -> Result<TempDir> {
    tempfile::Builder::new().prefix("trow-chaos-").tempdir_in(below).context("make a temporary directory")
}

/// Adopts a node from its row in the output of `trow dev`.
fn adopted(row: &Value, root: &Path) -> Result<Node> {
    let text = |key: &str| row[key].as_str().map(str::to_owned).with_context(|| format!("dev's {key}"));
    let words = row["serve_command"].as_array().context("dev's serve_command")?;
    let command = words.iter().filter_map(|word| word.as_str().map(str::to_owned)).collect();
    let name = text("name")?;
    let addresses = [text("client")?, text("peer")?, text("ops")?];
    let log = root.join(format!("{name}.log"));
    let mut node = Node::new(&name, addresses, text("data_dir")?.into(), command, log);
    node.adopt(row["pid"].as_u64().context("dev's pid")? as u32);
    Ok(node)
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(dev) = &mut self.dev {
            let _ = dev.start_kill();
        }
        self.nodes.clear();
        if !self.done
            && let Some(root) = self.root.take()
        {
            let root = root.keep();
            drop_big_blobs(&root);
            eprintln!("logs and data are kept in {}", root.display());
        }
    }
}

/// Deletes large blobs from a failed scenario's directory, which is only kept for inspection.
fn drop_big_blobs(dir: &Path) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let big = entry.metadata().is_ok_and(|meta| meta.is_file() && meta.len() > (16 << 20));
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => drop_big_blobs(&entry.path()),
            Ok(_) if big && entry.path().extension().is_none() => drop(std::fs::remove_file(entry.path())),
            _ => (),
        }
    }
}
