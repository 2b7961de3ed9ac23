//! The sample content of `trow dev --demo`.
//!
//! Everything is generated in memory, and reaches the cluster only through its public APIs. The images are valid, but
//! contain no programs.

mod admission;
mod artifacts;
mod client;
mod content;
mod findings;
mod images;
mod signer;
pub mod upstream;

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::access::{CreateRobot, GetAccessPolicy, ListRobots, SetAccessPolicy};
use trow_api_admin::endpoints::browse::ListRepositories;
use trow_api_admin::endpoints::cache::ListCachedImages;
use trow_api_admin::endpoints::cluster::GetStatus;
use trow_api_admin::endpoints::policy::{
    GetImagePolicy, GetRetentionPolicy, SetImagePolicy, SetRetentionPolicy,
};
use trow_api_admin::endpoints::replication::GetReplicationPolicy;
use trow_api_admin::types::access::RobotRequest;

use client::Client;
use signer::Signer;

/// The repository with the most to show.
pub const MAIN_REPOSITORY: &str = "shop/checkout";

/// A node of the cluster to fill.
pub struct Demo {
    admin: Client,
    registry: SocketAddr,
    webhook: SocketAddr,
}

/// Returns the settings that the content needs, as TOML.
pub fn settings(registry: SocketAddr, upstream: SocketAddr) -> String {
    include_str!("settings.toml")
        .replace("REGISTRY", &registry.to_string())
        .replace("UPSTREAM", &upstream.to_string())
}

impl Demo {
    /// Creates a client for the node with these client and webhook listeners.
    ///
    /// # Errors
    /// Fails if no HTTP client can be created.
    pub fn new(registry: SocketAddr, webhook: SocketAddr, admin_token: &str) -> Result<Demo> {
        Ok(Demo { admin: Client::new(registry, "admin", admin_token)?, registry, webhook })
    }

    /// Returns whether a quorum confirms that the cluster has no images, policies or robot accounts.
    ///
    /// # Errors
    /// Fails if the node does not respond.
    pub async fn is_empty(&self) -> Result<bool> {
        let admin = &self.admin;
        let (status, repos) =
            (admin.call(GetStatus::default()).await?, admin.call(ListRepositories::default()).await?);
        let policies = [
            admin.call(GetAccessPolicy::default()).await?,
            admin.call(GetImagePolicy::default()).await?,
            admin.call(GetRetentionPolicy::default()).await?,
            admin.call(GetReplicationPolicy::default()).await?,
        ];
        Ok(status.blobs.durable == 0
            && repos.total == 0
            && !repos.stale
            && policies.iter().all(|policy| policy.revision.is_none())
            && admin.call(ListRobots {}).await?.robots.is_empty()
            && admin.call(ListCachedImages::default()).await?.images.is_empty())
    }

    /// Adds the content to an empty cluster that has the [`settings`]. The [`upstream`] registry must be running.
    ///
    /// # Errors
    /// Fails if the cluster rejects a request.
    pub async fn fill(&self) -> Result<()> {
        // This is the step that the user's own settings can break, so it runs before anything has changed.
        self.admin.pull(&format!("f/{}/{}", upstream::HOST, upstream::REPOSITORY), upstream::TAG).await?;
        let (shop, ml) = (self.robot("shop").await?, self.robot("ml").await?);
        let signer = Signer::new()?;
        self.set_policies(&signer).await.context("set the policies")?;

        findings::submit(&self.admin, &upstream::image()).await?;

        ml.push("ml/ranker", &artifacts::model(), &["3"]).await?;
        shop.push("shop/charts/checkout", &artifacts::chart(self.registry), &["1.2.0"]).await?;
        for (client, image) in
            [(&ml, images::inference())].into_iter().chain(images::shop().map(|it| (&shop, it)))
        {
            client.push(&image.repo, &image.manifest, &image.tags).await?;
            if image.is_signed {
                client.push(&image.repo, &artifacts::sbom(&image), &[]).await?;
                let (signature, tag) =
                    signer.sign(&format!("{}/{}", self.registry, image.repo), &image.manifest)?;
                client.push(&image.repo, &signature, &[&tag]).await?;
            }
            findings::submit(&self.admin, &image).await?;
        }
        findings::announce(&self.admin).await?;
        admission::review_pods(&self.admin, self.registry, self.webhook)
            .await
            .context("send admission reviews")
    }

    /// Creates the CI account of a team, and returns a client that uses it.
    async fn robot(&self, team: &str) -> Result<Client> {
        let (expires, groups) = (Some("never".to_owned()), Some(vec![team.to_owned()]));
        let request = RobotRequest { expires, groups, ..RobotRequest::default() };
        let created =
            self.admin.call(Call::json(CreateRobot { name: format!("{team}-ci") }, &request)).await?;
        Client::new(self.registry, &created.robot.name, &created.secret)
    }

    async fn set_policies(&self, signer: &Signer) -> Result<()> {
        let key = signer.public_key().trim_end().replace('\n', "\n    ");
        let image = include_str!("image.yaml").replace("REGISTRY", &self.registry.to_string());
        let (access, retention) = (include_str!("access.yaml"), include_str!("retention.yaml"));
        self.admin.call(Call::yaml(SetAccessPolicy::default(), access.to_owned())).await?;
        self.admin.call(Call::yaml(SetImagePolicy::default(), image.replace("PUBLIC_KEY", &key))).await?;
        self.admin.call(Call::yaml(SetRetentionPolicy::default(), retention.to_owned())).await.map(drop)
    }
}
