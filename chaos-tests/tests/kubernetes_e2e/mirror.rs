//! Kubernetes nodes pull every image through Trow, and fall back to the upstream registry when it is down.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::kubernetes::{App, CONTROL_PLANE_IP, Kubernetes, Release, e2e};
use chaos_tests::upstream::{Kind, Upstream};
use chaos_tests::wait::until;

const WAIT_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machines_pull_through_trow_and_a_registry_is_asked_once() {
    e2e(2, Duration::from_secs(400), through_trow).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_while_no_node_runs_takes_at_most_a_second_longer() {
    e2e(1, Duration::from_secs(400), without_trow).await;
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

async fn without_trow(kubernetes: Kubernetes) -> Result<()> {
    let (trow, registry) = (Release::new(&kubernetes)?, Upstream::at(CONTROL_PLANE_IP).await?);
    trow.install(&mirrored(&registry)).await?;
    is_set_up(&kubernetes, &registry).await?;
    trow.kubectl("scale statefulset/trow --replicas=0").await?;
    until("no node runs", WAIT_LIMIT, async || Ok(trow.pods().await?.is_empty())).await?;

    // What a machine has that knows of no mirror, only that this registry has no TLS.
    let plain = format!(
        "cd /etc/containerd && mv certs.d away && mkdir -p certs.d/{0} && \
         echo '[host.\"http://{0}\"]' > certs.d/{0}/hosts.toml",
        registry.address
    );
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
