//! A cluster without upstream registries runs imported images under their unchanged names.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chaos_tests::kubernetes::{App, Kubernetes, Release, e2e};
use chaos_tests::wait::until;

const WAIT_LIMIT: Duration = Duration::from_secs(60);
const VALUES: &str = "mirror: { enabled: true }\nconfig: 'upstream.offline = true'\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_runs_an_imported_image_under_its_unchanged_name() {
    e2e(2, Duration::from_secs(400), run).await;
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install(VALUES).await?;
    for machine in kubernetes.node_names()? {
        let has_mirror = async || {
            let files = kubernetes
                .exec_on(&machine, &["find", "/etc/containerd/certs.d", "-name", "hosts.toml"])
                .await?;
            Ok(files.contains("docker.io") || files.contains("_default"))
        };
        until(&format!("{machine} has its hosts.toml"), WAIT_LIMIT, has_mirror).await?;
    }
    let import = async |name: &str, flags: &str| {
        let archive = App::new(&kubernetes, 4 << 20).await?.save(name).await?;
        let exec = format!("kubectl -n {0} exec -i {0}-0 -- trow import - --upstream {flags}", trow.name);
        let said =
            kubernetes.exec_on("", &["sh", "-c", &format!("gzip < {} | {exec}", archive.display())]).await?;
        kubernetes.log_step(format_args!("{exec}\n{said}"));
        anyhow::Ok(said)
    };

    ensure!(import("nginx:1", "--public").await?.contains("need no login"));
    kubernetes.run_app("web", "nginx:1", Some("node-2")).await?;
    kubernetes.pod_is_ready("default", "web", WAIT_LIMIT).await?;

    let manual = include_str!("../../../docs/kubernetes/air-gap.md");
    let (_, rest) = manual.split_once("```sh\n").context("the manual's first command")?;
    let (list, _) = rest.split_once("```").context("the end of that command")?;
    let listed = kubernetes
        .exec_on("", &["sh", "-ec", &format!("cd {}\n{list}", kubernetes.scratch().display())])
        .await?;
    ensure!(listed.lines().any(|line| line == "nginx:1"), "the manual's command lists {listed}");

    // A private image needs credentials that Trow accepts, in a pull secret for the image's own registry.
    ensure!(import("quay.io/shop/cart:1", "--private").await?.contains("require a login"));
    kubernetes.run_app("denied", "quay.io/shop/cart:1", Some("node-1")).await?;
    let has_failed = async || Ok(kubernetes.kubectl("describe pod denied").await?.contains("ErrImagePull"));
    until("the pull without a login fails", WAIT_LIMIT, has_failed).await?;
    let login = format!(
        "--docker-server=quay.io --docker-username=admin --docker-password={}",
        trow.password().await?
    );
    kubernetes.kubectl(&format!("create secret docker-registry quay {login}")).await?;
    kubernetes.kubectl(r#"patch serviceaccount default -p {"imagePullSecrets":[{"name":"quay"}]}"#).await?;
    kubernetes.run_app("cart", "quay.io/shop/cart:1", Some("node-1")).await?;
    kubernetes.pod_is_ready("default", "cart", WAIT_LIMIT).await.map(drop)
}
