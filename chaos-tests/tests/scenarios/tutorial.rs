//! The laptop tutorial, and the container steps of the install guide. The `kubernetes` suite adds the k3s steps.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::docker::Docker;
use chaos_tests::ports::Ports;
use chaos_tests::report::scenario;
use chaos_tests::tool::Tool;
use chaos_tests::tutorial::laptop;
use chaos_tests::wait::until;
use chaos_tests::{binary, require, tutorial};

const LAPTOP_PAGE: &str = include_str!("../../../docs/get-started/laptop.md");
const INSTALL_PAGE: &str = include_str!("../../../docs/guides/install.md");
const ARCHIVE_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/image/archive.sh");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_laptop_tutorial_works_as_written() {
    if require::tools(laptop::TOOLS) {
        let run = async { laptop::follow(LAPTOP_PAGE, &Ports::take()).await };
        scenario("laptop tutorial", Duration::from_secs(420), run).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_container_of_the_install_guide_accepts_a_push() {
    if require::tools(&["buildah", "docker", "dockerd", "unshare"]) {
        scenario("install in a container", Duration::from_secs(420), in_a_container()).await;
    }
}

async fn in_a_container() -> Result<()> {
    let (scratch, ports) = (tempfile::tempdir()?, Ports::take());
    let daemon = Docker::start(scratch.path())?;
    let docker = Tool::new("docker", scratch.path())?.env("DOCKER_HOST", &daemon.host);
    daemon.ready(&docker).await?;
    let bash = Tool::new("bash", scratch.path())?
        .env("DOCKER_HOST", &daemon.host)
        .with_timeout(Duration::from_secs(240));

    let (_, section) = INSTALL_PAGE.split_once("## Run in a container").context("the section is missing")?;
    let section = section.split_once("\n## ").map_or(section, |(section, _)| section);
    let [client, peer, ops] = [0, 1, 2].map(|listener| format!("127.0.0.1:{}", ports.of(0, listener)));
    let mut section = section.to_owned();
    for (written, replacement) in [
        // The same image, from the binary under test. buildah rejects an auth file that does not exist.
        (
            "docker build -f node/image/Dockerfile -t trow:local .",
            format!(
                "echo '{{}}' > auth.json\n'{ARCHIVE_SCRIPT}' '{}' trow.tar\ndocker load --input trow.tar",
                binary::trow().display()
            ),
        ),
        // The daemon has no bridge network, so it cannot publish ports.
        (
            "-p 127.0.0.1:5000:5000",
            format!(
                "--network host -e TROW_SERVER=http://{client} -e TROW_SERVER_LISTEN={client} \
                 -e TROW_CLUSTER_PEER_LISTEN={peer} -e TROW_OPS_LISTEN={ops}"
            ),
        ),
        ("127.0.0.1:5000", client.clone()),
    ] {
        ensure!(section.contains(written), "the guide no longer has {written:?}");
        section = section.replace(written, &replacement);
    }

    let (start, rest) =
        section.split_once("Check that the node is ready.").context("the check is missing")?;
    tutorial::follow(start, &bash).await?;
    // The CLI needs the admin token, which the node creates before a reader can type the next command.
    let responds = async || docker.run(&["exec", "trow", "trow", "cluster", "status"]).await.map(|_| true);
    if let Err(error) = until("the node responds", Duration::from_secs(60), responds).await {
        return Err(error.context(bash.run(&["-c", "docker logs trow 2>&1"]).await?));
    }
    tutorial::follow(rest, &bash).await?;

    // The variables above replace the guide's listen address, which has stricter requirements than loopback.
    let check = "docker run --rm -v \"$PWD/trow-config:/etc/trow:ro\" \
                 trow:local serve --check --config /etc/trow/trow.toml";
    bash.run(&["-c", check]).await?;
    docker.run(&["rm", "--force", "trow"]).await.map(drop)
}
