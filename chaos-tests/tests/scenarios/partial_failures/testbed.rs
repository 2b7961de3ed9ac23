//! Nodes behind a load balancer. Each has its own links, files and, if the fault needs it, disk and clock.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use chaos_tests::clock;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::disk::{Disk, MountNamespace};
use chaos_tests::health_checks::CheckingBalancer;
use chaos_tests::link::Link;
use chaos_tests::process::Node;
use chaos_tests::upstream::Upstream;
use rustix::process::Pid;
use trow_kubernetes::testing::FakeApi;

use super::fault::Fault;
use crate::admission::fixture::webhook_address;
use crate::pull_through::private::WONDERLAND;

/// The upstream registry's name.
pub const HOST: &str = "registry.test";
const DISK: u64 = 400 << 20;
/// Credentials for another registry, so that the images of [`HOST`] are public.
const CREDENTIALS: &str = r#"{"auths": {"private.test": {"username": "mirror", "password": "secret"}}}"#;

pub struct Testbed {
    /// Declared first, so that the nodes are killed before their disks are removed.
    pub cluster: Cluster,
    pub machines: Vec<Machine>,
    pub namespace: Option<MountNamespace>,
    pub upstream: Upstream,
    pub kubernetes: Option<FakeApi>,
    pub balancer: CheckingBalancer,
}

/// The parts of a node's environment that can break.
pub struct Machine {
    /// The link to each other node, by its index.
    pub links: BTreeMap<usize, Link>,
    pub egress: Link,
    pub kubernetes: Option<Link>,
    pub auth_file: PathBuf,
    pub clock: PathBuf,
    pub disk: Option<Disk>,
    pid: Option<Pid>,
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.pid.into_iter().for_each(clock::clean_up_after);
    }
}

impl Testbed {
    /// Starts a cluster in which `fault` can be injected.
    pub async fn start(fault: Fault) -> Result<Testbed> {
        let (mut cluster, upstream) =
            (Cluster::prepare(Plan::of(fault.nodes())).await?, Upstream::start().await?);
        let has_disks = matches!(fault, Fault::FullDisk | Fault::ReadOnlyDisk);
        let namespace = has_disks.then(MountNamespace::new).transpose()?;
        let has_api = matches!(fault, Fault::KubernetesApi | Fault::KubernetesToken);
        let kubernetes = if has_api { Some(FakeApi::start().await) } else { None };
        let root = cluster.root().to_owned();
        std::fs::write(root.join("users"), format!("{WONDERLAND}\n"))?;
        let peers: Vec<_> = cluster.nodes.iter().map(|node| (node.name.clone(), node.peer.clone())).collect();
        let mut machines = Vec::new();
        for (index, node) in cluster.nodes.iter_mut().enumerate() {
            let file = |extension| root.join(format!("n{}.{extension}", index + 1));
            let mut machine = Machine {
                links: node.link_to_peers(&peers).await?,
                egress: Link::to(&upstream.address).await?,
                kubernetes: None,
                auth_file: file("json"),
                clock: file("clock"),
                disk: None,
                pid: None,
            };
            configure(node, &machine, &root, &file("toml"))?;
            if let Some(api) = &kubernetes {
                machine.kubernetes = Some(connect_to_api(node, index, api, &file("kubeconfig")).await?);
            }
            if let Fault::Clock { .. } = fault {
                node.command = [clock::prefix(&machine.clock)?, std::mem::take(&mut node.command)].concat();
            }
            if let Some(namespace) = &namespace {
                machine.disk = Some(Disk::new(namespace, &file("img"), DISK, &node.data_dir)?);
                node.command = [namespace.enter(), std::mem::take(&mut node.command)].concat();
                node.data_dir = namespace.host_path(&node.data_dir);
            }
            node.start()?;
            machine.pid = node.pid();
            machines.push(machine);
        }
        cluster.start_all().await?;
        let balancer = CheckingBalancer::start(&cluster.nodes).await?;
        Ok(Testbed { cluster, machines, namespace, upstream, kubernetes, balancer })
    }
}

/// Gives the node its own configuration `file`.
fn configure(node: &mut Node, machine: &Machine, root: &Path, file: &Path) -> Result<()> {
    std::fs::write(&machine.auth_file, CREDENTIALS)?;
    let (users, webhook) = (root.join("users"), webhook_address(&node.client)?);
    let (auth_file, egress) = (&machine.auth_file, &machine.egress.address);
    let settings = format!(
        "auth.htpasswd = {users:?}\nwebhook.listen = {webhook:?}\n[upstream]\nauth_file = {auth_file:?}\n\
         [upstream.{HOST:?}]\nendpoint = \"http://{egress}\"\ninsecure = true\nallow_private = true\n"
    );
    std::fs::write(file, settings)?;
    let flag = node.command.iter().position(|word| word == "--config").context("no --config")?;
    node.command[flag + 1] = file.display().to_string();
    Ok(())
}

/// Makes the node a Pod of the StatefulSet in `api`, and returns its link to that API.
async fn connect_to_api(node: &mut Node, ordinal: usize, api: &FakeApi, file: &Path) -> Result<Link> {
    api.scale(0, 3);
    let link =
        Link::to(api.config().cluster_url.authority().context("the API has no address")?.as_str()).await?;
    node.make_pod(ordinal, &link.address, file)?;
    Ok(link)
}
