//! A Helm release of Trow, with its nodes and clients for them.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use super::{Kubernetes, Pod, tool};
use crate::admin::Admin;
use crate::binary;
use crate::client::Client;
use crate::image::Image;
use crate::keep_alive_client::Target;
use crate::load::Acked;
use crate::require;
use crate::tool::Tool;
use crate::wait::until;

const HELM_4: &str = "helm.sh/helm/v4/cmd/helm@v4.3.1";
/// The label selector for the Pods of Trow nodes.
const NODES: &str = "app.kubernetes.io/component=node";

/// A release of the chart, and its namespace, which has the same name.
#[derive(Clone, Debug)]
pub struct Release {
    kubernetes: Kubernetes,
    helm: Tool,
    /// The release's name.
    pub name: String,
}

impl Release {
    /// Returns a handle to the release `trow`, using the cluster's Helm 3.
    pub fn new(kubernetes: &Kubernetes) -> Result<Self> {
        Release::named(kubernetes, "trow")
    }

    /// Like [`Self::new`], for the release `name`.
    pub fn named(kubernetes: &Kubernetes, name: &str) -> Result<Self> {
        let helm = tool("helm", &kubernetes.scratch())?;
        Ok(Release { kubernetes: kubernetes.clone(), helm, name: name.to_owned() })
    }

    /// Switches to Helm 4. Reports `not run` if that is not installed.
    pub async fn with_helm_4(mut self) -> Result<Option<Self>> {
        let Some(program) = require::go_tool("helm", HELM_4) else { return Ok(None) };
        self.helm = self.helm.program(&program);
        // Helm 3 comes with the cluster, and may be the only one.
        if !self.helm("version --short").await?.starts_with("v4.") {
            require::not_run(&format!("helm 4 is not installed (go install {HELM_4})"));
            return Ok(None);
        }
        Ok(Some(self))
    }

    /// Returns the Kubernetes cluster.
    pub fn kubernetes(&self) -> &Kubernetes {
        &self.kubernetes
    }

    /// Runs `helm` in the release's namespace with whitespace-separated arguments, and returns its standard output.
    pub async fn helm(&self, words: &str) -> Result<String> {
        let words: Vec<&str> = words.split_whitespace().chain(["--namespace", &self.name]).collect();
        self.helm.run(&words).await
    }

    /// Runs `helm install` with these YAML values, and waits until the release is ready.
    pub async fn install(&self, values: &str) -> Result<String> {
        self.install_with(values, "--wait --timeout 3m").await
    }

    /// Like [`Self::install`], with `flags` instead of the flags that wait.
    pub async fn install_with(&self, values: &str, flags: &str) -> Result<String> {
        let (name, chart, values) = (&self.name, chart(), self.file(values)?);
        self.helm(&format!("install {name} {chart} --create-namespace --values {values} {flags}")).await
    }

    /// Renders the chart with these values, without hooks and tests.
    pub async fn render(&self, values: &str) -> Result<String> {
        let (name, chart, values) = (&self.name, chart(), self.file(values)?);
        self.helm(&format!("template {name} {chart} --values {values} --no-hooks")).await
    }

    /// Runs `helm upgrade` with these YAML values on top of the previous ones, and waits until the release is ready.
    pub async fn upgrade(&self, values: &str) -> Result<String> {
        self.upgrade_with(values, "").await
    }

    /// Like [`Self::upgrade`], with extra flags.
    pub async fn upgrade_with(&self, values: &str, flags: &str) -> Result<String> {
        let (name, chart, values) = (&self.name, chart(), self.file(values)?);
        let keep = "--reset-then-reuse-values --wait --timeout 40m";
        self.helm(&format!("upgrade {name} {chart} --values {values} {keep} {flags}")).await
    }

    /// Runs `helm uninstall`, and checks that the webhooks and the files on Kubernetes nodes are removed.
    pub async fn uninstall(&self) -> Result<()> {
        self.helm(&format!("uninstall {} --wait --timeout 5m", self.name)).await?;
        let kubernetes = &self.kubernetes;
        for kind in ["validatingwebhookconfigurations", "mutatingwebhookconfigurations"] {
            let path = format!("/apis/admissionregistration.k8s.io/v1/{kind}/{0}.{0}", self.name);
            ensure!(kubernetes.api.find(&path).await?.is_none(), "{path} is left");
        }
        for machine in kubernetes.node_names()? {
            let files = ["find", "/etc/containerd", "-path", "*/certs.d/*", "-type", "f"];
            let none = async || Ok(kubernetes.exec_on(&machine, &files).await?.is_empty());
            until(&format!("no hosts.toml is left on {machine}"), Duration::from_secs(60), none).await?;
        }
        kubernetes.log_step("uninstalled: no webhook and no hosts.toml is left");
        Ok(())
    }

    fn file(&self, values: &str) -> Result<String> {
        let file = self.helm.home().join(format!("{:08x}.yaml", rand::random::<u32>()));
        std::fs::write(&file, values)?;
        Ok(file.display().to_string())
    }

    /// Runs `kubectl` in the release's namespace.
    pub async fn kubectl(&self, words: &str) -> Result<String> {
        self.kubernetes.kubectl(&format!("--namespace {} {words}", self.name)).await
    }

    /// Runs `trow` in the first Trow node's Pod, as the manual describes, and returns its standard output.
    pub async fn trow(&self, words: &str) -> Result<String> {
        self.kubectl(&format!("exec {}-0 -- trow {words}", self.name)).await
    }

    /// Sets the image policy, as the manual describes.
    pub async fn set_policy(&self, policy: &str) -> Result<String> {
        let pod = format!("{}-0", self.name);
        let words = ["--namespace", &self.name, "exec", "-i", &pod, "--", "trow", "policy", "set", "-"];
        self.kubernetes.kubectl_with(&words, policy).await
    }

    /// Waits up to 90 s until `kubectl` with these arguments prints a line that contains `text`, and logs that line.
    pub async fn expect_output(&self, words: &str, text: &str) -> Result<()> {
        let said = async || {
            let printed = self.kubectl(words).await?;
            let line = printed.lines().find(|line| line.contains(text)).with_context(|| printed.clone())?;
            self.kubernetes.log_step(format_args!("kubectl {words}: {line}"));
            Ok(true)
        };
        until(&format!("`kubectl {words}` says {text:?}"), Duration::from_secs(90), said).await.map(drop)
    }

    /// Returns the Pods of the Trow nodes, sorted by name.
    pub async fn pods(&self) -> Result<Vec<Pod>> {
        self.kubernetes.api.pods(&self.name, NODES).await
    }

    /// Returns the administrator's password.
    ///
    /// # Errors
    /// No node has generated it yet.
    pub async fn password(&self) -> Result<String> {
        let path = format!("/api/v1/namespaces/{0}/secrets/{0}-cluster", self.name);
        let secret = self.kubernetes.api.get(&path).await?;
        let token = secret["data"]["admin.token"].as_str().context("the Secret has no admin.token")?;
        Ok(String::from_utf8(BASE64_STANDARD.decode(token)?)?.trim().to_owned())
    }

    async fn authorization(&self) -> Result<String> {
        Ok(format!("Basic {}", BASE64_STANDARD.encode(format!("admin:{}", self.password().await?))))
    }

    /// Returns the client Service's address, `host:port`.
    pub async fn address(&self) -> Result<String> {
        let service =
            self.kubernetes.api.get(&format!("/api/v1/namespaces/{0}/services/{0}", self.name)).await?;
        let spec = &service["spec"];
        let address = spec["clusterIP"].as_str().context("the Service has no address")?;
        Ok(format!("{address}:{}", spec["ports"][0]["port"]))
    }

    /// Returns a client of the Service, authenticated as the administrator.
    pub async fn client(&self) -> Result<Client> {
        Ok(Client::new("service", &self.address().await?).authorized(&self.authorization().await?))
    }

    /// Pushes `count` images with two layers each, as the administrator.
    pub async fn push_images(&self, count: usize) -> Result<Vec<Acked>> {
        let (client, mut acked) = (self.client().await?, Vec::new());
        for tag in 0..count {
            let image = Image::random(&[300_000, 5_000]);
            let response = image.push(&client, "data/app", &tag.to_string()).await?;
            ensure!(response.status == 201, "a push is answered {response}");
            acked.extend(image.blobs.iter().map(|(digest, _)| Acked::Blob("data/app".to_owned(), *digest)));
            acked.push(Acked::Manifest("data/app".to_owned(), image));
        }
        Ok(acked)
    }

    /// Returns the Service as a workload target, with the administrator's credentials.
    pub async fn target(&self) -> Result<Target> {
        let authorization = Some(self.authorization().await?);
        Ok(Target { name: "service".to_owned(), address: self.address().await?, authorization })
    }

    /// Returns a client for each ready Trow node, authenticated as the administrator.
    pub async fn nodes(&self) -> Result<Vec<Client>> {
        let authorization = self.authorization().await?;
        let ready = self.pods().await?.into_iter().filter(|pod| pod.ready);
        let client = |pod: Pod| Client::new(&pod.name, &format!("{}:5000", pod.address));
        Ok(ready.map(|pod| client(pod).authorized(&authorization)).collect())
    }

    /// Returns an admin client that runs the CLI outside the Kubernetes nodes.
    pub async fn admin(&self) -> Result<Admin> {
        let token_file = self.kubernetes.scratch().join(format!("{}.token", self.name));
        std::fs::write(&token_file, self.password().await?)?;
        Ok(Admin { program: binary::trow(), token_file })
    }

    /// Returns the cluster status that `trow cluster status` shows.
    pub async fn status(&self) -> Result<Value> {
        self.admin().await?.status(&Client::new("service", &self.address().await?)).await
    }

    /// Waits until the cluster has exactly `members` members, all up and with ready Pods. Returns the time taken.
    pub async fn wait_for_members(&self, members: usize, limit: Duration) -> Result<Duration> {
        let so_many = async || {
            let (status, pods) = (self.status().await?, self.pods().await?);
            let found = status["members"].as_array().context("the status has members")?;
            let up = found.iter().filter(|member| member["state"] == "up").count();
            let ready = pods.iter().filter(|pod| pod.ready && !pod.ending).count();
            Ok([found.len(), up, pods.len(), ready] == [members; 4])
        };
        until(&format!("{members} nodes are up and ready"), limit, so_many).await
    }

    /// Like [`Self::wait_for_members`], but also waits until the cluster is settled, with every blob on its assigned nodes.
    pub async fn wait_until_settled(&self, members: usize, limit: Duration) -> Result<Duration> {
        let began = Instant::now();
        self.wait_for_members(members, limit).await?;
        self.admin().await?.wait(&self.address().await?, "settled", limit).await?;
        Ok(began.elapsed())
    }

    /// Checks that no Pod in `before` was replaced or had a container restart.
    pub async fn expect_no_restarts(&self, before: &[Pod]) -> Result<()> {
        let now = self.pods().await?;
        for pod in before {
            let same = now
                .iter()
                .find(|other| other.uid == pod.uid)
                .is_some_and(|other| other.restarts == pod.restarts);
            ensure!(same, "{} did not go on running: before {pod:?}, now {now:?}", pod.name);
        }
        Ok(())
    }
}

/// Returns the chart's directory.
fn chart() -> String {
    let chart = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../charts/trow");
    chart.canonicalize().unwrap_or(chart).display().to_string()
}
