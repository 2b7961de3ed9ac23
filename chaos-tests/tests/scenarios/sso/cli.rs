//! `trow login` through the browser, with Docker and crane.

use anyhow::{Result, ensure};
use chaos_tests::content::Content;
use chaos_tests::docker::Docker;
use chaos_tests::layout::Layout;
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::test_cluster::LIMIT;
use chaos_tests::tool::Tool;

use super::fixture::{Registry, fails, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn docker_and_crane_push_after_trow_login() {
    if require::tools(&["docker", "dockerd", "unshare", "crane"]) {
        scenario("sso-clients", LIMIT, clients()).await;
    }
}

async fn clients() -> Result<()> {
    let registry = Registry::start(3, "").await?;
    let (dir, host) = (registry.dir.path(), &registry.fixture.cluster.nodes[0].client);
    let daemon = Docker::start(dir)?;
    // Both programs have the same home directory.
    let [docker, trow] =
        [Tool::new("docker", dir)?, registry.trow("docker")?].map(|it| it.env("DOCKER_HOST", &daemon.host));
    daemon.ready(&docker).await?;
    let layout = Layout::create(&dir.join("layout"))?;
    let (layer, image) =
        (layout.file(&layout.layer(Content::random(1000))?.digest), format!("{host}/team-a/web:v1"));
    docker.run(&["import", &layer.display().to_string(), &image]).await?;
    docker.expect_failure(&["push", &image]).await?;

    let mut alice = registry.session("alice").await?;
    let output =
        trow.converse(&["login"], async |address| alice.post_for(&address, "", "trow_code_").await).await?;
    let (out, err) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
    ensure!(
        out.contains("as corp:alice@example.com for 1") && err.contains("logged Docker in"),
        "{out}{err}"
    );
    docker.run(&["push", &image]).await?;
    run(&trow, "logout").await?;
    docker.expect_failure(&["push", &image]).await?;

    let ((_, token), crane) = (registry.cli("alice").await?, Tool::new("crane", dir)?);
    crane.run_with(&["auth", "login", host, "--username", "anything", "--password-stdin"], &token).await?;
    crane.run(&["copy", &image, &format!("{host}/team-a/copy:v1")]).await?;
    crane.expect_failure(&["copy", &image, &format!("{host}/team-b/copy:v1")]).await?;
    registry.fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_code_works_only_for_its_own_command_and_passwords_still_work() {
    scenario("sso-codes", LIMIT, async {
        let registry = Registry::start(1, "").await?;
        let (trow, mut alice) = (registry.trow("cli")?, registry.session("alice").await?);
        let foreign = alice.post_for(&format!("cli?challenge={}", "a".repeat(43)), "", "trow_code_").await?;
        let output = trow.converse(&["login", "--no-docker"], async |_| Ok(foreign)).await?;
        ensure!(
            output.status.code() == Some(1)
                && String::from_utf8(output.stderr)?.contains("belongs to another login")
        );
        fails(&trow, "login", "expected the code").await?;

        let revoke_first = async |address: String| {
            let code = alice.post_for(&address, "", "trow_code_").await?;
            registry.fixture.expect_exit(0, "sso block alice@example.com").await.map(|_| code)
        };
        ensure!(!trow.converse(&["login", "--no-docker"], revoke_first).await?.status.success());

        for (arguments, input) in
            [(&["login"][..], "lu\nwonderland\n"), (&["login", "--user", "lu"], "wonderland\n")]
        {
            ensure!(trow.run_with(arguments, input).await?.contains("as lu"));
        }
        registry.fixture.done()
    })
    .await;
}
