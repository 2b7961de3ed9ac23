//! The environment of the laptop tutorial: Docker, `trow` on the `PATH` and a local registry in place of Docker Hub.

use std::time::Duration;

use anyhow::Result;

use crate::binary;
use crate::docker::Docker;
use crate::kubernetes::{App, CONTROL_PLANE_IP};
use crate::ports::Ports;
use crate::tool::Tool;
use crate::upstream::Upstream;
use crate::wait::until;

/// The programs that [`follow`] needs.
pub const TOOLS: &[&str] = &["docker", "dockerd", "unshare", "busybox", "htpasswd"];

/// Runs the steps of `page`, with `ports` in place of the default ports.
///
/// # Errors
/// A step's exit code or output differs from the page, or the nodes do not exit afterwards.
pub async fn follow(page: &str, ports: &Ports) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let (dir, hub) = (scratch.path(), Upstream::start().await?);
    for (repo, tag) in [("library/busybox", "1.37"), ("library/alpine", "3.22")] {
        App::in_dir(dir, 1024).await?.publish_as(&hub, repo, tag)?;
    }
    let daemon = Docker::start(dir)?;
    daemon.ready(&Tool::new("docker", dir)?.env("DOCKER_HOST", &daemon.host)).await?;

    let bin = dir.join("bin");
    std::fs::create_dir(&bin)?;
    std::os::unix::fs::symlink(binary::trow(), bin.join("trow"))?;
    // In memory, because a disk that is nearly full or slow would make the cluster report itself as degraded.
    let home = tempfile::tempdir_in("/dev/shm")?;
    let bash = Tool::new("bash", home.path())?
        .env("PATH", &format!("{}:{}", bin.display(), std::env::var("PATH")?))
        .env("DOCKER_HOST", &daemon.host)
        .env("NO_PROXY", &format!("127.0.0.1,{CONTROL_PLANE_IP}"))
        .env("TROW_SERVER", &format!("http://127.0.0.1:{}", ports.base()));
    // `trow dev` keeps an existing file, and the tutorial appends to it.
    std::fs::create_dir(bash.home().join("trow-dev"))?;
    std::fs::write(bash.home().join("trow-dev/trow.toml"), hub.settings("docker.io"))?;

    let mut page = page.replace("trow dev\n", &format!("trow dev --base-port {}\n", ports.base()));
    for (port, node, listener) in [(":5000", 0, 0), (":5003", 0, 3), (":5010", 1, 0), (":5020", 2, 0)] {
        page = page.replace(port, &format!(":{}", ports.of(node, listener)));
    }
    super::follow(&page, &bash).await?;

    // The nodes write to their directories while they shut down.
    let home = home.path().display().to_string();
    let have_exited = async || {
        let processes = std::fs::read_dir("/proc")?.flatten();
        let mut commands =
            processes.flat_map(|process| std::fs::read_to_string(process.path().join("cmdline")));
        Ok(!commands.any(|command| command.contains(&home)))
    };
    until("the nodes exit", Duration::from_secs(60), have_exited).await.map(drop)
}
