//! Images that were imported under upstream names, from feature level 13 on.

use anyhow::{Result, ensure};
use chaos_tests::cluster::Cluster;
use chaos_tests::content::Content;
use chaos_tests::layout::Layout;
use trow_raft_types::command::IMPORT_LEVEL;

use super::write::THEIRS;
use super::writer::Writer;

impl Writer {
    /// Imports a public and a private index, each without one of its platforms.
    pub async fn imported(&mut self, cluster: &Cluster) -> Result<()> {
        if cluster.admin.status(&self.next()).await?["level"].as_u64() < Some(IMPORT_LEVEL.into()) {
            return Ok(());
        }
        let repo = format!("f/{THEIRS}/library/imported");
        for visibility in ["public", "private"] {
            let dir = tempfile::tempdir()?;
            let layout = Layout::create(dir.path())?;
            let layer = layout.layer(Content::random(100))?;
            let absent = layout.image("arm64", &[])?;
            let index =
                layout.index(&[layout.image("amd64", std::slice::from_ref(&layer))?, absent.clone()])?;
            layout.tag(visibility, &index)?;
            std::fs::remove_file(layout.file(&absent.digest))?;
            let (dir, flag) = (dir.path().display().to_string(), format!("--{visibility}"));
            let arguments = ["import", &dir, "--into", &repo, &flag];
            let (code, _, error) = cluster.admin.run(&cluster.nodes[0].client, &arguments).await?;
            ensure!(code == 0, "trow import: {error}");
            for (path, digest) in [
                (format!("manifests/{visibility}"), index.digest),
                (format!("blobs/{}", layer.digest), layer.digest),
            ] {
                match visibility {
                    "public" => self.keep(format!("/v2/{repo}/{path}"), digest, None, None),
                    _ => self.record.private.push(format!("/v2/{repo}/{path}")),
                }
            }
        }
        Ok(())
    }
}
