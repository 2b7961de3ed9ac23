//! Kubernetes nodes pull every image through Trow, and fall back to the upstream registry when it is down.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::kubernetes::{App, CONTROL_PLANE_IP, Kubernetes, Release, e2e};
use chaos_tests::upstream::{Effect, Kind, Rule, Upstream};
use chaos_tests::wait::until;
use reqwest::Method;

const WAIT_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machines_pull_through_trow_and_a_registry_is_asked_once() {
    e2e(2, Duration::from_secs(400), through_trow).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_while_no_node_runs_takes_at_most_a_second_longer() {
    e2e(1, Duration::from_secs(400), without_trow).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_node_starts_every_workload_during_an_outage_once_the_check_has_passed() {
    e2e(2, Duration::from_secs(500), during_an_outage).await;
}

/// Returns chart values that configure Trow as a mirror of `registry` on the Kubernetes nodes.
pub fn mirrored(registry: &Upstream) -> String {
    let settings = registry.settings(&registry.address).replace('\n', "\n  ");
    format!(
        "mirror: {{ enabled: true, upstreams: ['http://{}'] }}\nconfig: |\n  {settings}\n",
        registry.address
    )
}

/// Waits until the mirror is configured on every Kubernetes node.
pub async fn is_set_up(kubernetes: &Kubernetes, registry: &Upstream) -> Result<()> {
    for machine in kubernetes.node_names()? {
        let there = async || {
            let files = kubernetes
                .exec_on(&machine, &["find", "/etc/containerd/certs.d", "-name", "hosts.toml"])
                .await?;
            Ok(files.contains(&registry.address) && files.contains("trow.internal"))
        };
        until(&format!("{machine} has its hosts.toml"), WAIT_LIMIT, there).await?;
    }
    Ok(())
}

async fn through_trow(kubernetes: Kubernetes) -> Result<()> {
    let (trow, registry) = (Release::new(&kubernetes)?, Upstream::at(CONTROL_PLANE_IP).await?);
    trow.install(&mirrored(&registry)).await?;
    is_set_up(&kubernetes, &registry).await?;
    let (own, public) = (App::new(&kubernetes, 1 << 20).await?, App::new(&kubernetes, 4 << 20).await?);
    own.push(&trow, "app").await?;
    public.publish(&registry, "library/web")?;
    let web = format!("{}/library/web:1", registry.address);
    for (pod, image, machine) in [
        ("own-1", "trow.internal/app:1", "node-1"),
        ("own-2", "trow.internal/app:1", "node-2"),
        ("web-1", web.as_str(), "node-1"),
        ("web-2", web.as_str(), "node-2"),
    ] {
        kubernetes.run_app(pod, image, Some(machine)).await?;
        let took = kubernetes.pod_is_ready("default", pod, WAIT_LIMIT).await?;
        kubernetes.log_step(format_args!("{pod} runs {image} after {took:.1?}"));
    }
    let listed = trow.trow("cache list").await?;
    ensure!(listed.contains("library/web"), "trow cache list: {listed}");
    kubernetes.log_step(format_args!("trow cache list\n{listed}"));

    let mut asked: BTreeMap<String, usize> = BTreeMap::new();
    for seen in registry.requests() {
        kubernetes.log_step(format_args!("the registry was asked {seen}"));
        let is_machine = seen.agent.as_deref().is_some_and(|agent| agent.starts_with("containerd"));
        ensure!(!is_machine, "a machine asked the registry itself");
        if seen.method == "GET" && [Kind::Manifest, Kind::Blob].contains(&seen.kind) {
            *asked.entry(seen.path().to_owned()).or_default() += 1;
        }
    }
    ensure!(asked.len() >= 3 && asked.values().all(|times| *times == 1), "not once each: {asked:?}");
    Ok(())
}

async fn during_an_outage(kubernetes: Kubernetes) -> Result<()> {
    let (trow, registry) = (Release::new(&kubernetes)?, Upstream::at(CONTROL_PLANE_IP).await?);
    let image = |name: &str| format!("{}/team/{name}:1", registry.address);
    for name in ["web", "api", "report"] {
        App::new(&kubernetes, 1 << 20).await?.publish(&registry, &format!("team/{name}"))?;
    }
    kubernetes.exec_on("node-1", &["sh", "-c", &without_tls(&registry)]).await?;
    for name in ["web", "api"] {
        kubernetes.run_app(name, &image(name), Some("node-1")).await?;
        kubernetes.pod_is_ready("default", name, WAIT_LIMIT).await?;
    }
    let monthly = ["create", "cronjob", "report", "--schedule=0 0 1 1 *", "--image", &image("report")];
    kubernetes.kubectl_with(&monthly, "").await?;
    kubernetes
        .exec_on("node-1", &["rm", "-r", &format!("/etc/containerd/certs.d/{}", registry.address)])
        .await?;

    // The test cluster's own images are loaded into its nodes, and are in no registry.
    let ignored =
        "cache: { checkIgnore: ['docker.io/**', 'registry.k8s.io/**', 'ghcr.io/**', 'localhost/**'] }\n";
    let values = mirrored(&registry)
        .replace("enabled: true", &format!("enabled: true, strict: ['{}']", registry.address))
        .replace(
            "config: |\n",
            "config: |\n  upstream.tag_ttl = \"1s\"\n  upstream.deny = [\"*/denied/**\"]\n",
        );
    trow.install(&format!("{ignored}{values}")).await?;
    is_set_up(&kubernetes, &registry).await?;
    let lists_all = async || {
        Ok(trow.trow("cache check").await.is_err_and(|error| format!("{error:#}").contains("3 of 3")))
    };
    until("the check lists the three images", WAIT_LIMIT, lists_all).await?;
    kubernetes.log_step(format_args!("trow warm --running\n{}", trow.trow("warm --running").await?));
    trow.trow("cache check").await?;

    // A client that only resolves the tag moves it. The upstream fails before the new image is complete.
    App::new(&kubernetes, 1 << 20).await?.publish(&registry, "team/web")?;
    registry.rule(Rule::new(Effect::Response(502)).kind(Kind::Blob));
    let client = trow.client().await?;
    let is_moved = async || {
        let path = format!("/v2/team/web/manifests/1?ns={}", registry.address);
        client.send("HEAD", client.request(Method::HEAD, &path)).await?;
        Ok(trow.trow("cache check").await.is_err())
    };
    until("the tag has moved to an incomplete image", WAIT_LIMIT, is_moved).await?;
    let mut registry = registry;
    let images = ["web", "api", "report"].map(|name| (name, format!("{}/team/{name}:1", registry.address)));
    registry.down().await;
    for (name, image) in images {
        kubernetes.run_app(&format!("{name}-2"), &image, Some("node-2")).await?;
        kubernetes.pod_is_ready("default", &format!("{name}-2"), WAIT_LIMIT).await?;
    }

    // A strict mirror leaves no way around Trow.
    registry.clear_rules();
    registry.up().await?;
    App::new(&kubernetes, 1 << 20).await?.publish(&registry, "denied/app")?;
    kubernetes.run_app("denied", &format!("{}/denied/app:1", registry.address), Some("node-2")).await?;
    let is_rejected =
        async || Ok(kubernetes.kubectl("get pod denied --output json").await?.contains("403 Forbidden"));
    until("the pull is denied", WAIT_LIMIT, is_rejected).await?;
    ensure!(registry.requests().iter().all(|seen| !seen.path().contains("denied")), "containerd fell back");
    Ok(())
}

/// Returns the shell command that makes containerd pull from `registry` directly, without TLS.
fn without_tls(registry: &Upstream) -> String {
    let dir = format!("/etc/containerd/certs.d/{}", registry.address);
    format!("mkdir -p {dir} && echo '[host.\"http://{}\"]' > {dir}/hosts.toml", registry.address)
}

async fn without_trow(kubernetes: Kubernetes) -> Result<()> {
    let (trow, registry) = (Release::new(&kubernetes)?, Upstream::at(CONTROL_PLANE_IP).await?);
    trow.install(&mirrored(&registry)).await?;
    is_set_up(&kubernetes, &registry).await?;
    trow.kubectl("scale statefulset/trow --replicas=0").await?;
    until("no node runs", WAIT_LIMIT, async || Ok(trow.pods().await?.is_empty())).await?;

    // What a machine has that knows of no mirror, only that this registry has no TLS.
    let plain = format!("cd /etc/containerd && mv certs.d away && {}", without_tls(&registry));
    let back = "cd /etc/containerd && rm -r certs.d && mv away certs.d";
    let mut times = [Vec::new(), Vec::new()];
    for turn in 0..5 {
        // With the files that name the mirror, and without it.
        for (way, times) in times.iter_mut().enumerate() {
            let name = format!("web-{turn}-{way}");
            App::new(&kubernetes, 4 << 20).await?.publish(&registry, &name)?;
            if way == 1 {
                kubernetes.exec_on("node-1", &["sh", "-c", &plain]).await?;
            }
            let image = format!("{}/{name}:1", registry.address);
            let pulled = async {
                kubernetes.run_app(&name, &image, None).await?;
                kubernetes.pod_is_ready("default", &name, WAIT_LIMIT).await?;
                pull_time(&kubernetes, &name).await
            };
            let pulled = pulled.await;
            if way == 1 {
                kubernetes.exec_on("node-1", &["sh", "-c", back]).await?;
            }
            times.push(pulled?);
        }
    }
    let [with, without] = times.map(|mut times| {
        times.sort();
        times[times.len() / 2]
    });
    kubernetes.log_step(format_args!(
        "a pull takes {with:.2?} with a mirror that is away, and {without:.2?} without one"
    ));
    ensure!(with <= without + Duration::from_secs(1), "the mirror costs more than a second");
    Ok(())
}

/// How long the image of a Pod took, as the kubelet says in an event.
async fn pull_time(kubernetes: &Kubernetes, pod: &str) -> Result<Duration> {
    let path = format!(
        "/api/v1/namespaces/default/events?fieldSelector=involvedObject.name%3D{pod},reason%3DPulled"
    );
    let events = kubernetes.api.get(&path).await?;
    let message = events["items"][0]["message"].as_str().context("the kubelet tells of no pull")?;
    let (_, rest) = message.split_once("\" in ").with_context(|| message.to_owned())?;
    let text = rest.split([' ', '(']).next().unwrap_or_default();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let seconds = number.parse::<f64>()? * if unit == "ms" { 0.001 } else { 1.0 };
    ensure!(["ms", "s"].contains(&unit), "{message}");
    Ok(Duration::from_secs_f64(seconds))
}
