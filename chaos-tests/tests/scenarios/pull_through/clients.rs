//! Real clients, configured by `trow node-config`, pull through the nodes, also when the upstream registry is down. They
//! cannot reach it directly.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use chaos_tests::containerd::Containerd;
use chaos_tests::layout::{Layout, blobs};
use chaos_tests::tool::Tool;
use chaos_tests::upstream::Kind;
use chaos_tests::{binary, require};
use trow_raft_types::Digest;

use super::fixture::{CacheFixture, REPO, through_three_nodes};

const IMAGE: &str = "docker.io/library/app";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn podman_and_skopeo_pull_by_what_node_config_writes_also_without_the_registry() {
    if require::tools(&["podman", "skopeo"]) {
        through_three_nodes("podman and skopeo through a mirror", "", containers).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containerd_pulls_by_what_node_config_writes_also_without_the_registry() {
    if !rustix::process::geteuid().is_root() {
        require::not_run("containerd takes root");
    } else if require::tools(&["containerd", "ctr", "unshare"]) {
        through_three_nodes("containerd through a mirror", "", containerd).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containerd_and_skopeo_accept_the_files_for_unusual_mirror_addresses() {
    if !rustix::process::geteuid().is_root() {
        require::not_run("containerd takes root");
    } else if require::tools(&["containerd", "ctr", "skopeo", "unshare"]) {
        through_three_nodes("unusual mirror addresses", "", unusual_addresses).await;
    }
}

async fn unusual_addresses(fixture: &mut CacheFixture) -> Result<()> {
    image(fixture)?;
    let tagged = format!("{IMAGE}:v1");
    // An IPv4-mapped address has the syntax of IPv6, and also works on a machine without IPv6.
    let ipv6 = format!("http://::ffff:{}", fixture.cluster.nodes[1].client);
    let hosts = written(fixture, "containerd", &[ipv6.clone(), ipv6.clone()])?.display().to_string();
    let containerd = Containerd::start(fixture.cluster.root())?;
    let ctr = Tool::new("ctr", fixture.cluster.root())?
        .with(&["--address", &containerd.socket.display().to_string()]);
    containerd.ready(&ctr).await?;
    ctr.run(&["content", "fetch", "--hosts-dir", &hosts, &tagged]).await?;

    let why =
        written(fixture, "crio", &[ipv6]).err().context("an IPv6 mirror was accepted for CRI-O")?.to_string();
    ensure!(why.contains("IPv6") && !fixture.cluster.root().join("crio").exists(), "{why}");
    // The first mirror has neither a dot nor a port. It is unreachable, so skopeo must try the second.
    let mirrors = ["http://trow".to_owned(), format!("http://{}", fixture.cluster.nodes[1].client)];
    let conf =
        written(fixture, "crio", &mirrors)?.join("registries.conf.d/50-trow.conf").display().to_string();
    let skopeo = Tool::new("skopeo", fixture.cluster.root())?.with(&["--registries-conf", &conf]);
    skopeo.run(&["inspect", "--no-creds", "--raw", &format!("docker://{tagged}")]).await.map(drop)
}

/// Lets `trow node-config` write the files for a machine whose mirrors are the second node and the third.
fn configured(fixture: &CacheFixture, runtime: &str) -> Result<PathBuf> {
    let mirrors: Vec<_> =
        fixture.cluster.nodes[1..].iter().map(|node| format!("http://{}", node.client)).collect();
    written(fixture, runtime, &mirrors)
}

fn written(fixture: &CacheFixture, runtime: &str, mirrors: &[String]) -> Result<PathBuf> {
    let dir = fixture.cluster.root().join(runtime);
    let mut command = Command::new(binary::trow());
    command.args(["node-config", runtime, "--upstream", "docker.io", "--write"]).arg(&dir);
    command.args(["--mirror", &mirrors.join(",")]);
    let output = command.output().context("run trow node-config")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(dir)
}

/// A multi-architecture image that the registry has under two tags.
fn image(fixture: &CacheFixture) -> Result<(Layout, Digest)> {
    let (layout, index) = Layout::multi(&fixture.cluster.root().join("layout"), "multi")?;
    let digest = Digest::sha256(&index);
    fixture.upstream.add_layout(REPO, "v1", &layout.dir, &digest)?;
    Ok((layout, digest))
}

fn fetched(fixture: &CacheFixture) -> (usize, usize) {
    (fixture.upstream.count("GET", Kind::Manifest), fixture.upstream.count("GET", Kind::Blob))
}

async fn containers(fixture: &mut CacheFixture) -> Result<()> {
    let (layout, index) = image(fixture)?;
    let conf = configured(fixture, "crio")?.join("registries.conf.d/50-trow.conf").display().to_string();
    let tool = |name: &str| {
        Ok::<_, anyhow::Error>(
            Tool::new(name, fixture.cluster.root())?.env("CONTAINERS_REGISTRIES_CONF", &conf),
        )
    };
    // skopeo takes the file by a flag, podman by a variable.
    let skopeo = tool("skopeo")?.with(&["--registries-conf", &conf]);
    let podman = tool("podman")?;
    for tool in [&skopeo, &podman] {
        // Where credentials would be must be a file.
        std::fs::write(tool.home().join("auth.json"), "{}")?;
    }
    skopeo.version(&["--version"]).await?;
    podman.version(&["--version"]).await?;
    let (root, run) = (podman.home().join("root"), podman.home().join("run"));
    let (root, run) = (root.display().to_string(), run.display().to_string());
    let podman = podman.with(&["--root", &root, "--runroot", &run, "--storage-driver", "vfs"]);
    let (tagged, by_digest) = (format!("{IMAGE}:v1"), format!("{IMAGE}@{index}"));

    // One architecture first.
    podman.run(&["pull", &tagged]).await?;
    let found = podman.run(&["images", "--no-trunc", "--digests"]).await?;
    ensure!(found.contains(IMAGE), "{found}");
    ensure!(
        fetched(fixture) == (2, 3),
        "manifests and blobs of one architecture: {:?}\n{}",
        fetched(fixture),
        fixture.asked()
    );
    let copy = async |to: &str| {
        let back = skopeo.home().join(to);
        let to = format!("oci:{}:v1", back.display());
        skopeo.run(&["copy", "--all", "--preserve-digests", &format!("docker://{tagged}"), &to]).await?;
        ensure!(blobs(&back)? == blobs(&layout.dir)?, "{to} has other blobs");
        anyhow::Ok(())
    };
    copy("first").await?;
    let all = blobs(&layout.dir)?.len();
    ensure!(
        fetched(fixture) == (4, all - 4),
        "each once: {:?} of {all}\n{}",
        fetched(fixture),
        fixture.asked()
    );

    fixture.upstream.down().await;
    podman.run(&["rmi", "--all", "--force"]).await?;
    podman.run(&["pull", &tagged]).await?;
    podman.run(&["rmi", "--all", "--force"]).await?;
    podman.run(&["pull", &by_digest]).await?;
    copy("second").await?;
    // The first mirror dies too.
    fixture.cluster.nodes[1].kill();
    copy("third").await?;
    podman.expect_failure(&["pull", "docker.io/library/other:v1"]).await.map(drop)
}

async fn containerd(fixture: &mut CacheFixture) -> Result<()> {
    let (layout, index) = image(fixture)?;
    let hosts = configured(fixture, "containerd")?.display().to_string();
    Tool::new("containerd", fixture.cluster.root())?.version(&["--version"]).await?;
    let containerd = Containerd::start(fixture.cluster.root())?;
    let address = containerd.socket.display().to_string();
    let ctr = Tool::new("ctr", fixture.cluster.root())?.with(&["--address", &address]);
    containerd.ready(&ctr).await?;
    let (tagged, by_digest) = (format!("{IMAGE}:v1"), format!("{IMAGE}@{index}"));
    let pull = async |image: &str| {
        ctr.run(&["images", "pull", "--hosts-dir", &hosts, "--snapshotter", "native", image]).await
    };
    let fetch = async |image: &str| {
        ctr.run(&["content", "fetch", "--hosts-dir", &hosts, "--all-platforms", image]).await?;
        ensure!(containerd.blobs()? == blobs(&layout.dir)?, "{image} came with other blobs");
        anyhow::Ok(())
    };
    let forget = async || {
        for image in [&tagged, &by_digest] {
            ctr.run(&["images", "rm", "--sync", image]).await?;
        }
        ensure!(containerd.blobs()?.is_empty(), "containerd keeps blobs that no image names");
        anyhow::Ok(())
    };
    pull(&tagged).await?;
    ensure!(
        fetched(fixture) == (2, 3),
        "manifests and blobs of one architecture: {:?}\n{}",
        fetched(fixture),
        fixture.asked()
    );
    fetch(&tagged).await?;
    let all = blobs(&layout.dir)?.len();
    ensure!(
        fetched(fixture) == (4, all - 4),
        "each once: {:?} of {all}\n{}",
        fetched(fixture),
        fixture.asked()
    );

    fixture.upstream.down().await;
    forget().await?;
    pull(&tagged).await?;
    forget().await?;
    fetch(&by_digest).await?;
    forget().await?;
    // The first mirror dies too.
    fixture.cluster.nodes[1].kill();
    pull(&tagged).await?;
    let refused =
        ctr.expect_failure(&["images", "pull", "--hosts-dir", &hosts, "docker.io/library/other:v1"]).await?;
    ensure!(!refused.is_empty());
    parsed(Path::new(&hosts))
}

/// What was written is what was read: containerd passes by a file with an error in it without a word.
fn parsed(hosts: &Path) -> Result<()> {
    let text = std::fs::read_to_string(hosts.join("docker.io/hosts.toml"))?;
    ensure!(text.matches("[host.\"http://127.0.0.1:").count() == 2, "{text}");
    Ok(())
}
