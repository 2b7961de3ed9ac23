//! The chart's scan worker, running images, and the `vulnerabilities` condition with Kubernetes' own controllers.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::kubernetes::{App, Kubernetes, Release, e2e};
use chaos_tests::scan::{Artifact, LOG4SHELL, OPENSSL, Scanner, finding, submit};
use chaos_tests::wait::until;
use chaos_tests::{require, timing};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use trow_raft_types::{Digest, clock};

const WAIT_LIMIT: Duration = Duration::from_secs(120);
const VALUES: &str = "mirror: { enabled: true }
scan: { enabled: true, database: tools/db:2, javaDatabase: tools/java:1, resources: { requests: { cpu: 10m, memory: 64Mi } } }";
/// The entries that earlier charts needed in the access policy.
const ISSUER: &str = r#"k8s: { kubernetes: true, audience: "trow" }"#;
const RULE: &str = r#"- { who: ["k8s:trow/trow-scan"], cluster: [scan] }"#;
const OPERATOR: &str = "system:serviceaccount:default:operator";
const POLICY: &str = "version: 1\ndefault: allow\nvulnerabilities: { severity: critical, grace: 0s }\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_charts_worker_finds_affected_workloads_and_a_denied_image_still_replaces_its_pods() {
    e2e(1, Duration::from_secs(900), worker_and_policy).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_of_a_thousand_running_images_names_all_that_are_affected() {
    e2e(1, Duration::from_secs(1500), large_search).await;
}

/// Loads a stand-in for Trivy's image.
pub async fn load_trivy(kubernetes: &Kubernetes, trivy: &std::path::Path) -> Result<()> {
    let root = kubernetes.scratch().join("trivy-image");
    for (from, to) in [(trivy, "usr/local/bin/trivy"), ("/bin/busybox".as_ref(), "bin/cp")] {
        std::fs::create_dir_all(root.join(to).parent().context("a directory")?)?;
        std::fs::copy(from, root.join(to))?;
    }
    kubernetes.load_files(&root, "ghcr.io/aquasecurity/trivy:0.76.1").await
}

/// Installs the chart. Its Pods have no route out of the test's cluster.
async fn install(kubernetes: &Kubernetes, trivy: &std::path::Path) -> Result<(Release, Client)> {
    load_trivy(kubernetes, trivy).await?;
    let trow = Release::new(kubernetes)?;
    trow.install(VALUES).await?;
    let client = trow.client().await?;
    Ok((trow, client))
}

async fn worker_and_policy(kubernetes: Kubernetes) -> Result<()> {
    let Some(scanner) = Scanner::real(&kubernetes.scratch())? else { return Ok(()) };
    let trivy = require::installed_tool("trivy", "cargo xtask setup").context("Trivy")?;
    let (trow, client) = install(&kubernetes, &trivy).await?;
    let access = format!(
        "version: 1\nissuers:\n  {ISSUER}\nrules:\n  {RULE}\n  - {{ who: [anyone], can: [pull], repos: ['**'] }}\n"
    );
    kubernetes
        .kubectl_with(
            &["--namespace=trow", "exec", "-i", "trow-0", "--", "trow", "access", "set", "-"],
            &access,
        )
        .await?;
    scanner.database(&[LOG4SHELL])?.push(&client, "tools/db", "2").await?;
    scanner.java_database()?.push(&client, "tools/java", "1").await?;

    Artifact::with_log4j()?.push(&client, "shop/legacy", "1").await?;
    kubernetes.kubectl("create deployment legacy --image=trow.internal/shop/legacy:1 --replicas=0").await?;
    trow.expect_output("exec trow-0 -- trow vulns CVE-2021-44228 --running", "ReplicaSet default/legacy")
        .await?;
    scanner.database(&[LOG4SHELL, OPENSSL])?.push(&client, "tools/db", "2").await?;
    trow.expect_output("exec trow-0 -- trow audit --type image.vulnerable --output json", OPENSSL.id).await?;
    ensure!(
        trow.trow("audit --type image.vulnerable --output json").await?.matches("image.vulnerable").count()
            == 1
    );

    // The running application has no packages, so its finding is submitted directly.
    let app = App::new(&kubernetes, 1000).await?;
    app.push(&trow, "shop/web").await?;
    let create = |name| {
        format!("create deployment {name} --image=trow.internal/shop/web:1 -- /bin/busybox sleep 36000")
    };
    kubernetes.kubectl(&create("web")).await?;
    let ready_pod = async || {
        anyhow::Ok(
            kubernetes.api.pods("default", "app=web").await?.into_iter().find(|pod| pod.ready && !pod.ending),
        )
    };
    until("the Deployment runs", WAIT_LIMIT, async || Ok(ready_pod().await?.is_some())).await?;
    trow.trow("scan image shop/web:1").await?;
    let digest = Digest::sha256(&client.manifest("shop/web", "1").await?.body);
    submit(&client, ("shop/web", digest), &[finding("CVE-2099-7", "critical", "Invented")], 1).await?;
    trow.expect_output("exec trow-0 -- trow vulns CVE-2099-7 --running", "Pod default/web-").await?;

    trow.set_policy(POLICY).await?;
    until("the webhook denies a new Deployment", WAIT_LIMIT, async || {
        Ok(kubernetes.expect_failure(&create("second --dry-run=server")).await?.contains("CVE-2099-7"))
    })
    .await?;
    let first = ready_pod().await?.context("a Pod")?;
    kubernetes.kubectl(&format!("delete pod {} --wait=false", first.name)).await?;
    until("the Pod is replaced", WAIT_LIMIT, async || {
        Ok(ready_pod().await?.is_some_and(|pod| pod.uid != first.uid))
    })
    .await?;
    kubernetes.kubectl("rollout restart deployment web").await?;
    kubernetes.kubectl("rollout status deployment web --timeout=120s").await?;

    // An operator creates Pods by itself, and may do so only with an image that has run in the namespace.
    kubernetes
        .kubectl("create clusterrolebinding operator --clusterrole=edit --serviceaccount=default:operator")
        .await?;
    kubernetes.kubectl("create namespace other").await?;
    let run = |namespace| {
        format!(
            "run db --namespace={namespace} --image=trow.internal/shop/web:1 --dry-run=server --as={OPERATOR}"
        )
    };
    until("the denial names the setting", WAIT_LIMIT, async || {
        Ok(kubernetes.expect_failure(&run("default")).await?.contains("add it to vulnerabilityControllers"))
    })
    .await?;
    trow.set_policy(&format!("{POLICY}vulnerabilityControllers: ['{OPERATOR}']\n")).await?;
    until("the operator may replace a Pod", WAIT_LIMIT, async || {
        Ok(kubernetes.kubectl(&run("default")).await.is_ok())
    })
    .await?;
    until("the operator may not start the image elsewhere", WAIT_LIMIT, async || {
        Ok(kubernetes.expect_failure(&run("other")).await?.contains("this one has not"))
    })
    .await?;
    trow.expect_output("exec trow-0 -- trow who-uses shop/web:1", "now, idle").await?;
    let worker = "exec trow-0 -- trow who-uses ghcr.io/aquasecurity/trivy:0.76.1";
    trow.expect_output(worker, "Pod trow/trow-scan-").await?;
    trow.expect_output("exec trow-0 -- trow vulns CVE-2099-7 --running", "(not in this registry), used by")
        .await?;

    let until = &clock::timestamp(clock::now() + 2 * 24 * 3_600_000)[..10];
    let exception =
        format!("{{ id: CVE-2099-7, image: trow.internal/shop/*, until: {until}, reason: SEC-412 }}");
    trow.set_policy(&format!("{POLICY}vulnerabilityExceptions: [{exception}]\n")).await?;
    kubernetes.kubectl(&create("second")).await?;
    kubernetes.log_step(trow.trow("vulns --running").await?);
    Ok(())
}

async fn large_search(kubernetes: Kubernetes) -> Result<()> {
    // The worker has no database here, so it never runs its scanner for an image.
    let Some(trivy) = require::installed_tool("trivy", "cargo xtask setup") else { return Ok(()) };
    let (trow, client) = install(&kubernetes, &trivy).await?;
    let name = |n: usize| (format!("shop/app{}", n / 10), (n % 10).to_string());
    let scanned = stream::iter(0..2000).map(async |n| {
        let (image, (repo, tag)) = (Artifact::image(&[])?, name(n));
        image.push(&client, &repo, &tag).await?;
        let others =
            (0..50).map(|other| finding(&format!("CVE-2020-{other}"), "medium", "Another vulnerability"));
        let findings: Vec<Value> =
            others.chain((n % 10 == 0).then(|| finding(LOG4SHELL.id, "critical", ""))).collect();
        submit(&client, (&repo, image.digest), &findings, 200).await
    });
    scanned.buffer_unordered(4).try_collect::<()>().await?;
    let pod = |pod: usize| {
        let container = |(repo, tag)| json!({ "name": format!("c{tag}"), "image": format!("trow.internal/{repo}:{tag}") });
        let containers: Vec<Value> = (pod * 10..pod * 10 + 10).map(name).map(container).collect();
        let spec = json!({ "containers": containers, "nodeSelector": { "absent": "true" } });
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": format!("app{pod}") }, "spec": spec })
    };
    kubernetes
        .apply(
            &json!({ "apiVersion": "v1", "kind": "List", "items": Vec::from_iter((0..100).map(pod)) })
                .to_string(),
        )
        .await?;
    // The cluster's own images are not in this registry.
    trow.expect_output("exec trow-0 -- trow vulns --running --limit 0", "Searched 1000 of 10").await?;

    let (admin, address, began) = (trow.admin().await?, trow.address().await?, Instant::now());
    let (_, output, error) = admin.run(&address, &["vulns", LOG4SHELL.id, "--running"]).await?;
    let took = began.elapsed();
    kubernetes.log_step(format_args!("the search took {took:.2?}"));
    ensure!((0..100).all(|pod| output.contains(&format!("Pod default/app{pod}\n"))), "{output}{error}");
    ensure!(
        output.matches(LOG4SHELL.id).count() == 100 && output.contains("Searched 1000 of 10"),
        "{output}"
    );
    timing::check("the search", took, Duration::from_secs(5))
}
