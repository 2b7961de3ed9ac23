//! Starts and stops a test's Kubernetes cluster, and keeps its logs if the test fails.

use std::env;
use std::os::linux::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::binary;
use crate::cleanup::{self, Cleanup};

/// The chart's default image.
pub const IMAGE: &str = concat!("docker.io/library/trow:", env!("CARGO_PKG_VERSION"));

/// A running cluster. It stops when it is dropped or the test is killed.
#[derive(Debug)]
pub struct LocalCluster {
    /// The directory with all of the cluster's files.
    pub dir: PathBuf,
    _down: Cleanup,
}

fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("kubernetes")
}

/// Returns the directory where `build.sh` installs the Kubernetes binaries.
pub fn bin_dir() -> PathBuf {
    env::var_os("TROW_KUBERNETES_BIN").map_or_else(|| PathBuf::from("/tmp/k8s-bin"), PathBuf::from)
}

/// Runs a script in `chaos-tests/kubernetes` and returns its standard output.
pub async fn script(name: &str, words: &[&str]) -> Result<String> {
    finished(Command::new(scripts().join(name)).args(words)).await
}

async fn finished(command: &mut Command) -> Result<String> {
    let output =
        command.stdin(Stdio::null()).kill_on_drop(true).process_group(cleanup::group()).output().await;
    let called = format!("{:?}", command.as_std());
    let output = output.with_context(|| called.clone())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    ensure!(output.status.success(), "{called}: {}{}", text(&output.stdout), text(&output.stderr));
    Ok(text(&output.stdout))
}

/// Builds the image `name` from a Trow binary into `archive`, with the same script that users run.
pub async fn make_image(program: &Path, archive: &Path, name: &str) -> Result<()> {
    let script = scripts().join("../../node/image/archive.sh");
    finished(Command::new(script).arg(program).arg(archive).arg(name)).await.map(drop)
}

impl LocalCluster {
    /// Starts a cluster with `machines` Kubernetes nodes, each with Trow's image loaded.
    pub async fn start(machines: usize) -> Result<Self> {
        // The directory is fixed per checkout, so that leftovers of an earlier run are removed.
        let clone = hex(env!("CARGO_MANIFEST_DIR"));
        let dir = env::temp_dir().join(format!("trow-kubernetes-{clone}")).display().to_string();
        let down = scripts().join("down.sh").display().to_string();
        let cluster =
            LocalCluster { dir: PathBuf::from(&dir), _down: Cleanup::new(r#""$1" "$2""#, &[&down, &dir])? };
        script("down.sh", &[&dir]).await?;
        let bin_dir = bin_dir().display().to_string();
        script("up.sh", &["0", &dir, &bin_dir]).await.context("start the control plane")?;
        // Kubernetes nodes import the images in that directory when they start.
        make_image(&binary::trow(), &cluster.dir.join("images/trow.tar"), IMAGE).await?;
        script("up.sh", &[&machines.to_string(), &dir, &bin_dir]).await.context("start the machines")?;
        Ok(cluster)
    }

    /// Returns a command that runs `program` in the cluster's network namespace. It enters no other namespace.
    pub fn command(&self, program: &Path) -> Result<Command> {
        let pid = std::fs::read_to_string(self.dir.join("pid")).context("the cluster does not run")?;
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", pid.trim())).arg(program);
        command.env("KUBECONFIG", self.dir.join("etc/kubernetes/admin.conf"));
        let path = env::var_os("PATH").unwrap_or_default();
        let path = std::iter::once(bin_dir()).chain(env::split_paths(&path));
        command.env("PATH", env::join_paths(path).context("PATH")?);
        Ok(command)
    }

    /// Hard-links the current Pod logs, so that they survive when the kubelet deletes them with their Pod.
    pub fn link_logs(&self) {
        let links = self.dir.join("logs-of-pods");
        let _ = std::fs::create_dir_all(&links);
        let list = |dir: &Path| std::fs::read_dir(dir).into_iter().flatten().flatten().collect::<Vec<_>>();
        let machines = list(&self.dir).into_iter().map(|entry| entry.path().join("var/log/pods"));
        for pod in machines.flat_map(|pods| list(&pods)) {
            for log in list(&pod.path()).into_iter().flat_map(|container| list(&container.path())) {
                let Ok(meta) = log.metadata() else { continue };
                let name = format!("{}-{}.log", pod.file_name().display(), meta.st_ino());
                // Most links already exist.
                let _ = std::fs::hard_link(log.path(), links.join(name));
            }
        }
    }

    /// Saves the logs of Kubernetes nodes and Pods, and prints their location.
    pub async fn keep_logs(&self, test_name: &str) {
        let reports = env::var_os("TROW_REPORT_DIR").map_or_else(env::temp_dir, PathBuf::from);
        let kept = reports.join(format!("kubernetes-{test_name}"));
        let _ = std::fs::remove_dir_all(&kept);
        if std::fs::create_dir_all(&kept).is_err() {
            return;
        }
        for (name, words) in [
            (
                "objects",
                "get all,pvc,pv,pdb,secrets,configmaps,nodes,validatingwebhookconfigurations -A -o wide",
            ),
            ("events", "get events -A --sort-by=.metadata.creationTimestamp"),
            ("pods", "describe pods -A"),
        ] {
            let Ok(mut command) = self.command(&bin_dir().join("kubectl")) else { continue };
            let said = finished(command.args(words.split(' '))).await;
            let said = said.unwrap_or_else(|why| format!("{why:#}"));
            let _ = std::fs::write(kept.join(name).with_extension("txt"), said);
        }
        self.link_logs();
        let _ =
            finished(Command::new("cp").arg("-r").arg(self.dir.join("logs-of-pods")).arg(kept.join("pods")))
                .await;
        // The logs of the control plane and of each Kubernetes node.
        for from in std::fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let (name, from) = (from.file_name(), from.path());
            let logs = if name == "var" { from.join("log") } else { from.join("var/log") };
            if logs.is_dir() {
                let to = kept.join(if name == "var" { "control".into() } else { name });
                let _ = finished(Command::new("cp").arg("-r").arg(logs).arg(to)).await;
            }
        }
        eprintln!("{test_name}: the logs of machines and Pods are kept in {}", kept.display());
    }
}

fn hex(text: &str) -> String {
    trow_raft_types::Digest::sha256(text.as_bytes()).hex()[..8].to_owned()
}
