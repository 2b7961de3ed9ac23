//! Starts and stops a test's Kubernetes cluster, and keeps its logs if the test fails.

use std::env;
use std::os::linux::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::binary;
use crate::cleanup::{self, Cleanup};

/// The image that the chart names where no value says another.
pub const IMAGE: &str = concat!("ghcr.io/trow-registry/trow:", env!("CARGO_PKG_VERSION"));

/// A running cluster. It ends when it is dropped or the test is killed.
#[derive(Debug)]
pub struct LocalCluster {
    /// The folder with all that it writes.
    pub dir: PathBuf,
    _down: Cleanup,
}

fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("kubernetes")
}

/// Where `build.sh` puts the programs of Kubernetes.
pub fn bin_dir() -> PathBuf {
    env::var_os("TROW_KUBERNETES_BIN").map_or_else(|| PathBuf::from("/tmp/k8s-bin"), PathBuf::from)
}

/// Runs one of the scripts; what it prints.
///
/// # Errors
/// It fails.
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

/// Makes the image `name` of a program, as people who build it get it.
///
/// # Errors
/// It cannot be made.
pub async fn make_image(program: &Path, archive: &Path, name: &str) -> Result<()> {
    let script = scripts().join("../../node/image/archive.sh");
    finished(Command::new(script).arg(program).arg(archive).arg(name)).await.map(drop)
}

impl LocalCluster {
    /// Starts so many machines, which have Trow's image.
    ///
    /// # Errors
    /// They do not start.
    pub async fn start(machines: usize) -> Result<Self> {
        // One for each clone of the repository, so that files that an earlier run left behind are removed.
        let clone = hex(env!("CARGO_MANIFEST_DIR"));
        let dir = env::temp_dir().join(format!("trow-kubernetes-{clone}")).display().to_string();
        let down = scripts().join("down.sh").display().to_string();
        let cluster =
            LocalCluster { dir: PathBuf::from(&dir), _down: Cleanup::new(r#""$1" "$2""#, &[&down, &dir])? };
        script("down.sh", &[&dir]).await?;
        let bin_dir = bin_dir().display().to_string();
        script("up.sh", &["0", &dir, &bin_dir]).await.context("start the control plane")?;
        // Machines take what lies there when they start.
        make_image(&binary::trow(), &cluster.dir.join("images/trow.tar"), IMAGE).await?;
        script("up.sh", &[&machines.to_string(), &dir, &bin_dir]).await.context("start the machines")?;
        Ok(cluster)
    }

    /// A program in the cluster's network, with all else as it is here.
    ///
    /// # Errors
    /// The cluster is gone.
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

    /// Links the logs that Pods write now, so that they are there when the kubelet has removed them with their Pod.
    pub fn link_logs(&self) {
        let links = self.dir.join("logs-of-pods");
        let _ = std::fs::create_dir_all(&links);
        let list = |dir: &Path| std::fs::read_dir(dir).into_iter().flatten().flatten().collect::<Vec<_>>();
        let machines = list(&self.dir).into_iter().map(|entry| entry.path().join("var/log/pods"));
        for pod in machines.flat_map(|pods| list(&pods)) {
            for log in list(&pod.path()).into_iter().flat_map(|container| list(&container.path())) {
                let Ok(meta) = log.metadata() else { continue };
                let name = format!("{}-{}.log", pod.file_name().display(), meta.st_ino());
                // Most are there already.
                let _ = std::fs::hard_link(log.path(), links.join(name));
            }
        }
    }

    /// Keeps the logs of machines and Pods, and says where.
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
        // The control plane's, and those of each machine.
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
