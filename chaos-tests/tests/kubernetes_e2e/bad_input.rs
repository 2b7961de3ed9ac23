//! Configuration mistakes are reported where users look for them.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::kubernetes::{App, Kubernetes, Release, e2e};

use crate::install::USERS;
use crate::way_out::BY_LABELS;

const WAIT_LIMIT: Duration = Duration::from_secs(120);
const VALUES: &str = "
replicas: 1
auth: { existingSecret: users, anonymousPull: false }
mirror: { enabled: true, existingSecret: machines }
webhook: { managed: false }
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_key_a_missing_right_and_lost_volumes_are_named() {
    e2e(1, Duration::from_secs(600), run).await;
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    kubernetes.kubectl("create namespace trow").await?;
    trow.kubectl(
        "create secret generic machines --from-literal=username=alice --from-literal=password=wonderland",
    )
    .await?;
    trow.kubectl(&format!("create secret generic users --from-literal=passwords={USERS}")).await?;
    trow.install_with(VALUES, "").await?;
    trow.expect_output("events --for pod/trow-0", "htpasswd").await?;
    trow.kubectl(&format!("patch secret users -p {{\"stringData\":{{\"htpasswd\":\"{USERS}\"}}}}")).await?;
    trow.wait_for_members(1, WAIT_LIMIT).await?;
    App::new(&kubernetes, 1000).await?.push(&trow, "app").await?;
    kubernetes.run_app("own", "trow.internal/app:1", None).await?;
    kubernetes.pod_is_ready("default", "own", WAIT_LIMIT).await?;
    kubernetes.log_step("with the key it starts, and the machine pulls as a user");

    trow.set_policy(BY_LABELS).await?;
    trow.expect_output("exec trow-0 -- trow policy get --output json", "lacks permission").await?;

    trow.kubectl("delete pvc data-trow-0 --wait=false").await?;
    trow.kubectl("delete pod trow-0").await?;
    trow.expect_output("logs trow-0", "a cluster was already bootstrapped here").await?;
    trow.kubectl(r#"patch secret trow-cluster --type=json -p [{"op":"remove","path":"/data/birth"}]"#)
        .await?;
    trow.wait_for_members(1, WAIT_LIMIT).await?;

    trow.kubectl("delete rolebinding trow").await?;
    trow.expect_output("logs trow-0", "cannot get resource \\\"statefulsets").await?;
    trow.push_images(1).await?;
    let pods = trow.pods().await?;
    ensure!(pods.iter().all(|pod| pod.ready && pod.restarts == 0), "{pods:?}");
    Ok(())
}
