//! A cooldown approval and an imported trust root, from feature level 18 on.

use anyhow::{Result, ensure};
use chaos_tests::cluster::Cluster;
use chaos_tests::sigstore::Sigstore;
use trow_raft_types::Digest;

use super::record::administered;
use super::writer::Writer;

impl Writer {
    pub async fn trust(&mut self, cluster: &Cluster, instances: usize) -> Result<()> {
        let file = cluster.root().join("root.log");
        let roots: Vec<String> = (0..instances).map(|_| Sigstore::default().root().to_string()).collect();
        std::fs::write(&file, roots.join("\n"))?;
        let (file, image) =
            (file.display().to_string(), format!("attested.test/app@{}", Digest::sha256(b"approved")));
        for command in [
            &["trust-root", "import", "own", &file][..],
            &["cooldown", "approve", &image, "--reason", "SEC-7"],
        ] {
            let (code, _, error) = cluster.admin.run(&cluster.nodes[0].client, command).await?;
            ensure!(code == 0, "{error}");
        }
        for path in ["/-/trow/v1/trust-roots/own", "/-/trow/v1/cooldown"] {
            let document = administered(&self.next(), path, &self.token).await?;
            ensure!(
                document.as_object().is_some_and(|fields| !fields.is_empty()),
                "nothing of {path} is compared"
            );
            self.record.administered.insert(path.to_owned(), document);
        }
        Ok(())
    }
}
