//! A cluster, and what its administrator sees of an image.

use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::audit;
use chaos_tests::client::Client;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::load::Acked;
use chaos_tests::wait::until;
use serde_json::Value;

pub const LIMIT: Duration = Duration::from_secs(240);
pub const SOON: Duration = Duration::from_secs(60);

pub struct Site {
    pub cluster: Cluster,
    /// Commands and pushes go through the first.
    pub nodes: Vec<Client>,
}

impl Site {
    pub async fn start(plan: Plan) -> Result<Site> {
        let mut cluster = Cluster::start(plan).await?;
        Ok(Site { nodes: cluster.clients(), cluster })
    }

    /// Runs `trow`, which must end with `code`; all that it prints.
    pub async fn ends(&self, code: i32, words: &str) -> Result<String> {
        let arguments: Vec<&str> = words.split(' ').collect();
        let (ended, out, err) = self.cluster.admin.run(&self.cluster.nodes[0].client, &arguments).await?;
        ensure!(ended == code, "trow {words} ends with {ended}: {out}{err}");
        Ok(err + &out)
    }

    /// The same, and it must say `text`.
    pub async fn says(&self, code: i32, words: &str, text: &str) -> Result<()> {
        let said = self.ends(code, words).await?;
        eprintln!("$ trow {words}\n{said}");
        ensure!(said.contains(text), "trow {words} does not say {text:?}");
        Ok(())
    }

    pub async fn json(&self, words: &str) -> Result<Value> {
        // It is one line, after whatever went to standard error.
        let said = self.ends(0, &format!("{words} --output json")).await?;
        Ok(serde_json::from_str(said.lines().last().unwrap_or_default())?)
    }

    /// Pushes a new image of two blobs and 10,064 bytes.
    pub async fn push(&self, repo: &str, tag: &str) -> Result<Image> {
        let image = Image::random(&[10_000]);
        let answer = image.push(&self.nodes[0], repo, tag).await?;
        ensure!(answer.status == 201, "a push is answered {answer}");
        Ok(image)
    }

    /// Pulls all of the image by its tag, through every node.
    pub async fn pulls(&self, repo: &str, tag: &str, image: &Image) -> Result<()> {
        for node in &self.nodes {
            let answer = node.manifest(repo, tag).await?;
            ensure!(answer.body == image.manifest, "{repo}:{tag} is {answer}");
        }
        let blobs: Vec<_> =
            image.blobs.iter().map(|(digest, _)| Acked::Blob(repo.to_owned(), *digest)).collect();
        audit::everything(&self.nodes, &blobs).await.map(drop)
    }

    /// How many files of the image are on the disks of all nodes.
    pub fn files(&self, image: &Image) -> usize {
        let held = self.cluster.nodes.iter().flat_map(|node| node.held());
        held.filter(|file| image.blobs.iter().any(|(digest, _)| file.ends_with(&digest.hex()))).count()
    }

    pub async fn until_gone(&self, image: &Image) -> Result<()> {
        until("no node has its files", SOON, async || Ok(self.files(image) == 0)).await.map(drop)
    }

    pub fn done(self) -> Result<()> {
        self.cluster.done();
        Ok(())
    }
}
