//! Pods that pull private images with their service accounts, and Roles that grant permissions.

mod fixture;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::image::Image;
use chaos_tests::kubernetes::{App, CONTROL_PLANE_IP, Kubernetes, Release, e2e};
use chaos_tests::upstream::Upstream;
use chaos_tests::wait::until;

use crate::backup::run_job;
use crate::mirror::{is_set_up, mirrored};
use fixture::{AccessFixture, PLAIN, WAIT_LIMIT, WITH_PLUGIN};

const DOCUMENT: &str = "version: 1
issuers:
  k8s: { kubernetes: true, audience: trow }
rules:
  - { who: [anyone], can: [pull], repos: [f/**, public/**] }
  - { who: [robot+machines], can: [pull], repos: [team-a/**] }
";
const PRIVATE: &str = "trow.internal/team-a/app:1";
const BIND: &str =
    "-n team-a create rolebinding pullers --clusterrole=trow.trow.pull --serviceaccount=team-a:web";
const UNBIND: &str = "-n team-a delete rolebinding pullers";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_pull_by_their_service_accounts_as_roles_allow() {
    e2e(2, Duration::from_secs(1200), run).await;
}

async fn run(kubernetes: Kubernetes) -> Result<()> {
    let (trow, registry) = (Release::new(&kubernetes)?, Upstream::at(CONTROL_PLANE_IP).await?);
    // That machine is restarted, which is not to be Trow's concern.
    kubernetes.kubectl(&format!("cordon {WITH_PLUGIN}")).await?;
    trow.install(&format!("{}backup: {{ enabled: true, schedule: '@yearly' }}", mirrored(&registry))).await?;
    is_set_up(&kubernetes, &registry).await?;
    let fixture = AccessFixture { kubernetes: kubernetes.clone(), trow: trow.clone() };
    fixture.install_plugin().await?;
    for repo in ["team-a/app", "public/app"] {
        App::new(&kubernetes, 1 << 16).await?.push(&trow, repo).await?;
    }
    App::new(&kubernetes, 1 << 16).await?.publish(&registry, "library/web")?;
    for namespace in ["team-a", "team-b"] {
        kubernetes.kubectl(&format!("create namespace {namespace}")).await?;
        kubernetes.kubectl(&format!("-n {namespace} create serviceaccount web")).await?;
    }
    let secret = trow.trow("robot create machines --expires 30d").await?;
    let set = ["-n", "trow", "exec", "-i", "trow-0", "--", "trow", "access", "set", "-"];
    kubernetes.log_step(kubernetes.kubectl_with(&set, DOCUMENT).await?);

    // No part needs what another did, so one run tells of all that fail.
    let parts = [
        ("bindings", bindings(&fixture).await),
        ("the plugin", plugin(&fixture).await),
        ("a pull secret", pull_secret(&fixture, secret.trim()).await),
        ("the rest of the chart", rest_of_the_chart(&fixture, &registry).await),
        ("without rights", without_rights(&fixture).await),
        ("without the API", without_api(&fixture).await),
    ];
    let failed = parts.into_iter().filter_map(|(part, told)| Some(format!("{part}: {:#}\n", told.err()?)));
    let failed: String = failed.collect();
    ensure!(failed.is_empty(), "{failed}");
    Ok(())
}

/// Rights come and go with bindings. `team-a/pullers` is there afterwards.
async fn bindings(fixture: &AccessFixture) -> Result<()> {
    let (kubernetes, trow) = (&fixture.kubernetes, &fixture.trow);
    let (own, other) = (fixture.token("team-a", "trow").await?, fixture.token("team-b", "trow").await?);
    fixture.until_status("an account without a binding", &own, 403).await?;
    kubernetes.kubectl(BIND).await?;
    fixture.until_status("with a binding", &own, 200).await?;
    fixture.until_status("an account of another namespace", &other, 403).await?;
    let for_api = fixture.token("team-a", "https://kubernetes.default.svc").await?;
    fixture.until_status("a token for the API server", &for_api, 401).await?;
    let explained = trow.trow("access explain k8s:team-a/web team-a/app").await?;
    kubernetes.log_step(format_args!("trow access explain\n{explained}"));
    ensure!(explained.contains("RoleBinding team-a/pullers"), "explain does not name the binding");

    let role = "apiVersion: rbac.authorization.k8s.io/v1\nkind: Role\nmetadata: {name: build, namespace: team-a}\n\
                rules: [{apiGroups: [trow.io], resources: [repositories], resourceNames: [built], verbs: [push]}]";
    kubernetes.apply(role).await?;
    kubernetes
        .kubectl("-n team-a create rolebinding build --role=build --group=system:serviceaccounts:team-b")
        .await?;
    let (client, image) = (trow.client().await?.authorized(&other), Image::random(&[1000]));
    let push = async |repo| Ok::<_, anyhow::Error>(image.push(&client, repo, "1").await?.status);
    until("the other namespace pushes what the Role names", WAIT_LIMIT, async || {
        Ok(push("team-a/built").await? == 201)
    })
    .await?;
    ensure!(push("team-a/app").await? == 403, "it pushes what the Role does not name");
    kubernetes.kubectl("-n team-a delete rolebinding build").await?;

    kubernetes.kubectl(UNBIND).await?;
    fixture.until_status("after the binding is deleted", &own, 403).await?;
    fixture.expect_pull_failure("team-a/unbound", WITH_PLUGIN, "403").await?;
    kubernetes.kubectl(BIND).await?;
    fixture.until_status("with the binding again", &own, 200).await
}

async fn plugin(fixture: &AccessFixture) -> Result<()> {
    fixture.runs("team-a/private", WITH_PLUGIN, PRIVATE, "").await?;
    fixture.expect_pull_failure("team-b/private", WITH_PLUGIN, "403").await?;
    fixture.runs("team-b/public", WITH_PLUGIN, "trow.internal/public/app:1", "").await
}

async fn pull_secret(fixture: &AccessFixture, secret: &str) -> Result<()> {
    fixture.expect_pull_failure("team-a/no-secret", PLAIN, "authorization failed").await?;
    let login =
        format!("--docker-server=trow.internal --docker-username=robot+machines --docker-password={secret}");
    fixture.kubernetes.kubectl(&format!("-n team-a create secret docker-registry machines {login}")).await?;
    fixture.runs("team-a/with-secret", PLAIN, PRIVATE, "imagePullSecrets: [{name: machines}]").await
}

async fn rest_of_the_chart(fixture: &AccessFixture, registry: &Upstream) -> Result<()> {
    let trow = &fixture.trow;
    let asked = chaos_tests::client::http(WAIT_LIMIT)
        .get(format!("http://{}/v2/", trow.address().await?))
        .send()
        .await?;
    ensure!(asked.status() == 401, "/v2/ is answered {}", asked.status());
    fixture.runs("team-b/mirrored", WITH_PLUGIN, &format!("{}/library/web:1", registry.address), "").await?;
    let cached = trow.trow("cache list").await?;
    ensure!(cached.contains("library/web"), "it did not come through Trow: {cached}");
    trow.helm("test trow").await?;
    run_job(trow, "backup", "trow-backup").await
}

/// The chart's ClusterRoles are what it takes.
async fn without_rights(fixture: &AccessFixture) -> Result<()> {
    fixture.kubernetes.kubectl("delete clusterrolebinding trow.trow.audience").await?;
    // The API server learns of it a moment later.
    let ask = "auth can-i request-serviceaccounts-token-audience trow --as=kubelet --as-group=system:nodes";
    until("kubelets have lost the right", WAIT_LIMIT, async || {
        Ok(fixture.kubernetes.kubectl(ask).await.is_err())
    })
    .await?;
    fixture.expect_pull_failure("team-a/no-token", WITH_PLUGIN, "authorization failed").await
}

/// The API server stands still, and the leader is killed: its successor has never read the Roles.
async fn without_api(fixture: &AccessFixture) -> Result<()> {
    let (kubernetes, trow) = (&fixture.kubernetes, &fixture.trow);
    let (own, other) = (fixture.token("team-a", "trow").await?, fixture.token("team-b", "trow").await?);
    let (nodes, pods) = (trow.nodes().await?, trow.pods().await?);
    let status = trow.status().await?;
    let leader = status["leader"].as_str().with_context(|| format!("nobody leads: {status}"))?;
    let id = trow
        .kubectl(&format!("get pod {leader} -o jsonpath={{.status.containerStatuses[0].containerID}}"))
        .await?;
    let server = kubernetes.exec_on("", &["pidof", "kube-apiserver"]).await?;

    kubernetes.exec_on("", &["kill", "-STOP", server.trim()]).await?;
    let meanwhile = async {
        let id = id.trim().trim_start_matches("containerd://");
        kubernetes.exec_on(PLAIN, &["ctr", "-n", "k8s.io", "tasks", "kill", "-s", "KILL", id]).await?;
        kubernetes.log_step(format_args!("the API server stands still, and {leader} is killed"));
        let others: Vec<_> = nodes.iter().filter(|node| node.node != leader).cloned().collect();
        fixture.until_status_on(&others, "the other nodes", &own, 200).await?;
        let logs = "grep -rh 'failed to read Kubernetes Roles' /var/log/pods/trow_trow-[0-9]*";
        let said = async || kubernetes.exec_on(PLAIN, &["sh", "-c", logs]).await;
        until("the new leader says that it cannot read the Roles", WAIT_LIMIT, async || {
            Ok(said().await.is_ok())
        })
        .await?;
        fixture.until_status_on(&nodes, "all nodes, the one that was killed too", &own, 200).await?;
        fixture.until_status_on(&nodes, "an account of another namespace", &other, 403).await?;
        kubernetes.log_step(said().await?);
        Ok::<_, anyhow::Error>(())
    };
    let meanwhile = meanwhile.await;
    kubernetes.exec_on("", &["kill", "-CONT", server.trim()]).await?;
    meanwhile?;

    let restarted =
        async || Ok(trow.pods().await?.iter().zip(&pods).any(|(now, was)| now.restarts > was.restarts));
    until("Kubernetes tells of the kill", WAIT_LIMIT, restarted).await?;
    kubernetes.kubectl(UNBIND).await?;
    fixture.until_status("the API server is back, and the binding deleted", &own, 403).await
}
