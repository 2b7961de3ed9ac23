//! A runnable image that no Kubernetes node has cached.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tokio::process::Command;
use trow_raft_types::Digest;

use super::{Kubernetes, Release, tool};
use crate::content::Content;
use crate::layout::Layout;
use crate::upstream::Upstream;

const TAG: &str = "1";

/// An image with busybox and a file of unique content.
#[derive(Debug)]
pub struct App {
    layout: PathBuf,
    /// The manifest's digest.
    pub digest: Digest,
}

impl App {
    /// Creates an image with `len` bytes of unique content.
    pub async fn new(kubernetes: &Kubernetes, len: u64) -> Result<Self> {
        Self::in_dir(&kubernetes.scratch(), len).await
    }

    /// Like [`Self::new`], for a test without Kubernetes.
    pub async fn in_dir(scratch: &Path, len: u64) -> Result<Self> {
        let dir = scratch.join(format!("app-{:08x}", rand::random::<u32>()));
        let (root, archive) = (dir.join("root"), dir.join("layer.tar"));
        std::fs::create_dir_all(root.join("bin"))?;
        std::fs::copy("/bin/busybox", root.join("bin/busybox")).context("busybox-static")?;
        std::fs::write(root.join("content"), Content::random(len).bytes())?;
        let packed =
            Command::new("tar").arg("-C").arg(&root).arg("-cf").arg(&archive).arg(".").status().await?;
        ensure!(packed.success(), "tar: {packed}");
        let layout = Layout::create(&dir.join("layout"))?;
        let image = layout.image("amd64", &[layout.archive(&archive)?])?;
        layout.tag(TAG, &image)?;
        Ok(App { layout: layout.dir, digest: image.digest })
    }

    /// Pushes the image with skopeo as the administrator. Kubernetes nodes pull it as `trow.internal/REPO:1`.
    pub async fn push(&self, release: &Release, repo: &str) -> Result<()> {
        let login = format!("admin:{}", release.password().await?);
        self.push_as(&login, &format!("{}/{repo}:{TAG}", release.address().await?)).await
    }

    /// Pushes the image to the reference `to`, with `login` as `name:password`.
    pub async fn push_as(&self, login: &str, to: &str) -> Result<()> {
        self.push_with(&["--dest-tls-verify=false"], login, to).await
    }

    /// Like [`Self::push_as`], with these skopeo flags.
    pub async fn push_with(&self, flags: &[&str], login: &str, to: &str) -> Result<()> {
        let skopeo = tool("skopeo", self.layout.parent().unwrap_or(Path::new("/")))?;
        let (from, to) = (format!("oci:{}:{TAG}", self.layout.display()), format!("docker://{to}"));
        let copy = ["--insecure-policy", "copy", "--dest-creds", login];
        skopeo.run(&[&copy, flags, &[&from, &to]].concat()).await.map(drop)
    }

    /// Writes the image under `name` to a Docker archive, and returns the archive's path.
    pub async fn save(&self, name: &str) -> Result<PathBuf> {
        let (dir, archive) =
            (self.layout.parent().unwrap_or(Path::new("/")), self.layout.with_extension("tar"));
        let from = format!("oci:{}:{TAG}", self.layout.display());
        let to = format!("docker-archive:{}:{name}", archive.display());
        tool("skopeo", dir)?.run(&["--insecure-policy", "copy", &from, &to]).await?;
        Ok(archive)
    }

    /// Adds the image to an upstream registry as `REPO:1`.
    pub fn publish(&self, registry: &Upstream, repo: &str) -> Result<()> {
        self.publish_as(registry, repo, TAG)
    }

    /// Like [`Self::publish`], with another tag.
    pub fn publish_as(&self, registry: &Upstream, repo: &str, tag: &str) -> Result<()> {
        registry.add_layout(repo, tag, &self.layout, &self.digest)
    }
}

impl Kubernetes {
    /// Creates a Pod in the namespace `default` that runs an [`App`], optionally on a given Kubernetes node.
    pub async fn run_app(&self, name: &str, image: &str, machine: Option<&str>) -> Result<()> {
        let cluster = machine.map_or_else(String::new, |machine| format!("\n  nodeName: {machine}"));
        let pod = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, namespace: default}}\nspec:\n  \
             terminationGracePeriodSeconds: 0{cluster}\n  containers:\n    - name: app\n      image: {image}\n      \
             command: [/bin/busybox, sleep, '36000']\n"
        );
        self.apply(&pod).await.map(drop)
    }
}
