//! Loss of volumes, and checks that a cluster was recreated afterwards.

use std::time::Duration;

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::Release;
use crate::wait::until;

const WAIT_LIMIT: Duration = Duration::from_secs(120);

impl Release {
    /// Deletes these Pods and their PVCs, and waits until their replacements run with empty volumes.
    pub async fn lose_volumes(&self, pods: &[&str]) -> Result<()> {
        let before = self.pods().await?;
        let claims: Vec<String> = pods.iter().map(|pod| format!("data-{pod}")).collect();
        self.kubectl(&format!("delete pvc {} --wait=false", claims.join(" "))).await?;
        // With their usual grace period, the Pods would keep running to preserve the quorum.
        // kubectl waits by name, so it may wait forever for a Pod that is replaced immediately.
        self.kubectl(&format!("delete pod {} --grace-period=1 --wait=false", pods.join(" "))).await?;
        let others = async || {
            let mut now = self.pods().await?;
            now.retain(|pod| pod.phase == "Running" && before.iter().all(|old| old.uid != pod.uid));
            Ok(now.len() == pods.len())
        };
        until("Pods run with empty volumes", WAIT_LIMIT, others).await?;
        self.kubernetes().log_step(format_args!("{} run with empty volumes", pods.join(", ")));
        Ok(())
    }

    /// Returns the IDs of the bootstrap members, from `birth` in the cluster's Secret.
    pub async fn bootstrap_members(&self) -> Result<Vec<String>> {
        let path = format!("/api/v1/namespaces/{0}/secrets/{0}-cluster", self.name);
        let secret = self.kubernetes().api.get(&path).await?;
        let birth = secret["data"]["birth"].as_str().context("the Secret has no birth")?;
        Ok(String::from_utf8(BASE64_STANDARD.decode(birth)?)?.split(',').map(str::to_owned).collect())
    }

    /// Waits until `birth` differs from `before`, and lists only members of the current cluster.
    pub async fn wait_for_new_bootstrap_members(&self, before: &[String]) -> Result<()> {
        let replaced = async || {
            let (birth, status) = (self.bootstrap_members().await?, self.status().await?);
            let members = status["members"].as_array().context("the status has members")?;
            let is_member = |id: &String| members.iter().any(|member| member["id"] == *id);
            Ok(birth != before && birth.iter().all(is_member))
        };
        until("birth names the members of the new cluster", WAIT_LIMIT, replaced).await?;
        self.kubernetes()
            .log_step(format_args!("birth was {before:?}, and is {:?}", self.bootstrap_members().await?));
        Ok(())
    }
}
