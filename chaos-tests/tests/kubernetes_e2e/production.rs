//! A registry that `values-production.yaml` describes completely.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chaos_tests::chart::chart;
use chaos_tests::client::Client;
use chaos_tests::kubernetes::{Kubernetes, Release, e2e};
use chaos_tests::scan::{Artifact, LOG4SHELL, Scanner};
use chaos_tests::wait::until;
use chaos_tests::{require, timing};
use serde_json::{Value, json};
use trow_api_policy::access::robot::format_secret;

use crate::backup::{WAIT_LIMIT, run_job};
use crate::ingress::certificates;
use crate::scan::load_trivy;

const HOST: &str = "registry.example.com";
/// What the test's cluster lacks: a load balancer, the Prometheus Operator, S3 and the internet.
const OVERRIDES: &str = "
image: { repository: docker.io/library/trow }
service: { type: ClusterIP, loadBalancerSourceRanges: [] }
metrics: { serviceMonitor: false, rules: false }
backup: { url: '', existingSecret: '', env: null, schedule: '@yearly' }
scan: { database: team-a/db:2, javaDatabase: team-a/java:1, resources: { requests: { cpu: 10m, memory: 64Mi } } }
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_install_gives_a_closed_registry_that_scans_and_survives_a_rollback_and_a_restore() {
    e2e(1, Duration::from_secs(1200), production).await;
}

/// The release, with the credentials of its CI.
struct Registry {
    trow: Release,
    ca: Vec<u8>,
    secret: String,
}

impl Registry {
    async fn create_secrets(kubernetes: &Kubernetes) -> Result<Registry> {
        let (trow, secret) = (Release::new(kubernetes)?, format_secret(rand::random()));
        let tls = certificates(&kubernetes.scratch(), &[HOST])?;
        kubernetes.kubectl("create namespace trow").await?;
        for arguments in [
            format!("tls trow-tls --cert={tls}/tls.crt --key={tls}/tls.key"),
            "generic trow-sso --from-literal=client-secret=unused".to_owned(),
            format!("generic trow-robot-team-a-ci --from-literal=password={secret}"),
            format!(
                "generic trow-robot-nodes --from-literal=username=robot+nodes --from-literal=password={}",
                format_secret(rand::random())
            ),
        ] {
            trow.kubectl(&format!("create secret {arguments}")).await?;
        }
        Ok(Registry { trow, ca: std::fs::read(format!("{tls}/trusted/ca.crt"))?, secret })
    }

    /// Returns the production values, with an account that does not expire soon.
    fn values() -> Result<Value> {
        let mut values: Value =
            serde_saphyr::from_str(&std::fs::read_to_string(chart().join("values-production.yaml"))?)?;
        values["robots"][0]["expires"] = json!("2999-01-01");
        // No test may contact a host that it has not set up.
        values["policies"]["access"]["issuers"]["corp"]["url"] = json!("https://127.0.0.1:1");
        Ok(values)
    }

    /// Installs the chart, and checks that no Pod serves a team's image anonymously at any time.
    async fn install(&self) -> Result<()> {
        let file = self.trow.kubernetes().scratch().join("overrides.yaml");
        std::fs::write(&file, OVERRIDES)?;
        let (values, flags) =
            (Self::values()?.to_string(), format!("--values {} --wait --timeout 5m", file.display()));
        let mut statuses = BTreeSet::new();
        let probe = async {
            loop {
                for pod in self.trow.pods().await?.iter().filter(|pod| !pod.address.is_empty()) {
                    let client =
                        Client::new(&pod.name, &format!("{}:5000", pod.address)).with_tls(HOST, &self.ca)?;
                    statuses.extend(client.manifest("team-a/app", "1").await.map(|response| response.status));
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::select! {
            failed = probe => return failed,
            installed = self.trow.install_with(&values, &flags) => installed?,
        };
        ensure!(
            statuses.iter().any(|it| *it == 401) && statuses.iter().all(|it| *it == 401 || *it == 503),
            "{statuses:?}"
        );
        Ok(())
    }

    async fn ci(&self) -> Result<Client> {
        let authorization =
            format!("Basic {}", BASE64_STANDARD.encode(format!("robot+team-a-ci:{}", self.secret)));
        Ok(Client::new("service", &self.trow.address().await?)
            .with_tls(HOST, &self.ca)?
            .authorized(&authorization))
    }

    async fn until_upload(&self, repo: &str, status: u16) -> Result<Duration> {
        let has_status = async || Ok(self.ci().await?.start_upload(repo).await?.status == status);
        until(&format!("an upload to {repo} gets {status}"), WAIT_LIMIT, has_status).await
    }

    /// Kills the leader's process, and returns its name.
    async fn kill_leader(&self) -> Result<String> {
        let status: Value = serde_json::from_str(&self.trow.trow("cluster status --output json").await?)?;
        let leader = status["leader"].as_str().context("there is no leader")?;
        let field = async |path| self.trow.kubectl(&format!("get pod {leader} -o jsonpath={{{path}}}")).await;
        let (machine, id) =
            (field(".spec.nodeName").await?, field(".status.containerStatuses[0].containerID").await?);
        let kill = [
            "ctr",
            "-n",
            "k8s.io",
            "tasks",
            "kill",
            "-s",
            "KILL",
            id.trim().trim_start_matches("containerd://"),
        ];
        self.trow.kubernetes().exec_on(machine.trim(), &kill).await?;
        Ok(leader.to_owned())
    }
}

async fn production(kubernetes: Kubernetes) -> Result<()> {
    let Some(scanner) = Scanner::real(&kubernetes.scratch())? else { return Ok(()) };
    load_trivy(&kubernetes, &require::installed_tool("trivy", "cargo xtask setup").context("Trivy")?).await?;
    let registry = Registry::create_secrets(&kubernetes).await?;
    let trow = &registry.trow;
    registry.install().await?;

    registry.until_upload("team-a/app", 202).await?;
    let ci = registry.ci().await?;
    scanner.database(&[LOG4SHELL])?.push(&ci, "team-a/db", "2").await?;
    scanner.java_database()?.push(&ci, "team-a/java", "1").await?;
    Artifact::with_log4j()?.push(&ci, "team-a/app", "1").await?;
    trow.expect_output(&format!("exec trow-0 -- trow vulns {}", LOG4SHELL.id), "log4j-core").await?;
    trow.expect_output("exec trow-0 -- trow access who-can team-a/app", "Kubernetes:trow/trow-scan").await?;
    trow.expect_output("get events", "DeclarationApplied").await?;
    let anyone = trow.trow("access explain anonymous f/docker.io/library/nginx --output json").await?;
    let pull = &serde_json::from_str::<Value>(&anyone)?["caller"]["verbs"][0];
    ensure!(pull["allowed"] == true, "Docker cannot use the mirror: {anyone}");

    let mut values = Registry::values()?;
    let rules = values["policies"]["access"]["rules"].as_array_mut().context("the policy has rules")?;
    rules.push(json!({ "who": ["robot+team-a-ci"], "can": ["shove"], "repos": ["shared/**"] }));
    let invalid = json!({ "policies": values["policies"] }).to_string();
    ensure!(trow.upgrade(&invalid).await.is_err(), "the configuration check accepted an invalid policy");
    trow.expect_output("logs job/trow-config-check --container=declaration", "\"shove\" is not one of")
        .await?;

    // Without the hook, the ConfigMap changes before another node is elected.
    let (mut pods, valid) = (trow.pods().await?, invalid.replace("shove", "push"));
    let leader = registry.kill_leader().await?;
    let (_, took) =
        tokio::try_join!(trow.upgrade_with(&valid, "--no-hooks"), registry.until_upload("shared/app", 202))?;
    kubernetes.log_step(format_args!("the changed rule took effect after {took:.1?}"));
    timing::check("a changed rule", took, Duration::from_secs(30))?;
    pods.retain(|pod| pod.name != leader);
    let emergency =
        ["--namespace=trow", "exec", "-i", "trow-0", "--", "trow", "retention", "set", "-", "--override"];
    kubernetes.kubectl_with(&emergency, "version: 1\n# Emergency.\n").await?;
    run_job(trow, "backup", "trow-backup").await?;
    trow.helm("rollback trow 1 --wait --timeout 5m").await?;
    registry.until_upload("shared/app", 403).await?;
    trow.expect_no_restarts(&pods).await?;

    // The backup's policy has the rule that the values no longer have.
    trow.uninstall().await?;
    trow.kubectl("delete pvc -l app.kubernetes.io/instance=trow").await?;
    trow.kubectl("delete secret trow-cluster").await?;
    registry.install().await?;
    run_job(trow, "restore", "trow-restore").await?;
    until("the image is back", WAIT_LIMIT, async || {
        Ok(registry.ci().await?.manifest("team-a/app", "1").await?.ok())
    })
    .await?;
    let history: Value = serde_json::from_str(&trow.trow("access history --output json").await?)?;
    ensure!(
        history["revisions"][0]["by"] != "ConfigMap trow/trow-policies",
        "the restore did not keep the policy: {history}"
    );
    ensure!(registry.ci().await?.start_upload("shared/app").await?.status == 403);
    let status = trow.trow("cluster status --output json").await?;
    ensure!(!status.contains("declaration_") && !status.contains("policy_replaced"), "{status}");
    ensure!(
        status.contains("policy_overridden") && trow.trow("retention get").await?.contains("Emergency"),
        "{status}"
    );
    Ok(())
}
