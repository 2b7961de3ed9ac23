//! Two Kubernetes nodes, one with the credential provider, and Pods and tokens of the service account `web`.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::binary;
use chaos_tests::client::Client;
use chaos_tests::kubernetes::{Kubernetes, Release};
use chaos_tests::wait::until;

use super::PRIVATE;

pub const WAIT_LIMIT: Duration = Duration::from_secs(90);
/// The Kubernetes node that runs Trow. Its kubelet has no credential provider.
pub const PLAIN: &str = "node-1";
pub const WITH_PLUGIN: &str = "node-2";

pub struct AccessFixture {
    pub kubernetes: Kubernetes,
    pub trow: Release,
}

impl AccessFixture {
    /// Installs the credential provider as documented. Also replaces that kubelet's admin credentials, with which it
    /// could request any token.
    pub async fn install_plugin(&self) -> Result<()> {
        let (control, machine) =
            (self.kubernetes.dir.join("etc/kubernetes"), self.kubernetes.dir.join(WITH_PLUGIN));
        let (etc, login) = (machine.join("etc/kubernetes"), control.join("kubelet.conf"));
        let admin = fs::read_to_string(control.join("admin.conf"))?;
        fs::write(&login, admin.replace("token: admin", &format!("token: {WITH_PLUGIN}")))?;
        let config =
            self.trow.kubectl(r"get configmap trow -o jsonpath={.data.credential-provider\.yaml}").await?;
        fs::write(etc.join("credential-provider.yaml"), config)?;
        fs::create_dir(etc.join("plugins"))?;
        std::os::unix::fs::symlink(binary::trow(), etc.join("plugins/trow"))?;
        let flags = format!(
            "--kubeconfig={}\n--image-credential-provider-config=/etc/kubernetes/credential-provider.yaml\n\
             --image-credential-provider-bin-dir=/etc/kubernetes/plugins\n",
            login.display()
        );
        fs::write(etc.join("kubelet.flags"), flags)?;
        self.kubernetes.control_node(WITH_PLUGIN, "stop start").await
    }

    /// Returns an `Authorization` header value with a service account token from the API server.
    pub async fn token(&self, namespace: &str, audience: &str) -> Result<String> {
        let token = self
            .kubernetes
            .kubectl(&format!("-n {namespace} create token web --audience={audience}"))
            .await?;
        Ok(format!("Bearer {}", token.trim()))
    }

    /// Waits until a pull of the private image returns `status` on all three nodes.
    pub async fn until_status(&self, what: &str, token: &str, status: u16) -> Result<()> {
        self.trow.wait_for_members(3, WAIT_LIMIT).await?;
        self.until_status_on(&self.trow.nodes().await?, what, token, status).await
    }

    /// Waits until that pull returns `status` on `nodes`, without contacting the API server.
    pub async fn until_status_on(
        &self,
        nodes: &[Client],
        what: &str,
        token: &str,
        status: u16,
    ) -> Result<()> {
        let all = async || {
            for node in nodes {
                let response = node.clone().authorized(token).manifest("team-a/app", "1").await?;
                ensure!(response.status == status, "{} answers {response}", node.node);
            }
            Ok(true)
        };
        let took = until(&format!("{what}: {status}"), WAIT_LIMIT, all).await?;
        self.kubernetes
            .log_step(format_args!("{what}: {status} from {} nodes after {took:.1?}", nodes.len()));
        Ok(())
    }

    /// Checks that the Pod `namespace/name` runs with this image. `more` is an extra line of its `spec`.
    pub async fn runs(&self, pod: &str, machine: &str, image: &str, more: &str) -> Result<()> {
        let (namespace, name) = self.make(pod, machine, image, more).await?;
        let took = self.kubernetes.pod_is_ready(namespace, name, WAIT_LIMIT).await?;
        self.kubernetes.log_step(format_args!("{pod} runs {image} on {machine} after {took:.1?}"));
        Ok(())
    }

    /// Checks that the Pod fails to pull the private image, and that the kubelet reports `reason`.
    pub async fn expect_pull_failure(&self, pod: &str, machine: &str, reason: &str) -> Result<()> {
        let (namespace, name) = self.make(pod, machine, PRIVATE, "").await?;
        let events = format!("-n {namespace} events --for pod/{name}");
        let told = async || {
            let events = self.kubernetes.kubectl(&events).await?;
            let line = events.lines().find(|line| line.contains("Failed to pull") && line.contains(reason));
            self.kubernetes.log_step(line.with_context(|| events.clone())?);
            Ok(true)
        };
        until(&format!("{pod} is refused: {reason}"), WAIT_LIMIT, told).await?;
        self.kubernetes.kubectl(&format!("-n {namespace} delete pod {name} --wait=false")).await.map(drop)
    }

    async fn make<'p>(
        &self,
        pod: &'p str,
        machine: &str,
        image: &str,
        more: &str,
    ) -> Result<(&'p str, &'p str)> {
        let (namespace, name) = pod.split_once('/').context("a Pod is namespace/name")?;
        // With `Always`, an image that another Pod brought to the machine is asked for again.
        let pod = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, namespace: {namespace}}}\nspec:\n  nodeName: {machine}\n  \
             serviceAccountName: web\n  terminationGracePeriodSeconds: 0\n  {more}\n  containers:\n    \
             - {{name: app, image: '{image}', imagePullPolicy: Always, command: [/bin/busybox, sleep, '36000']}}\n"
        );
        self.kubernetes.apply(&pod).await?;
        Ok((namespace, name))
    }
}
