//! Sets and observes a replication rule. The remote is called `old`, and the rule `move`.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{TestCluster, WAIT_LIMIT};
use crate::wait::until;

impl TestCluster {
    /// Runs `trow KIND set` on a policy with this body, expecting the exit `code`. Returns its output.
    pub async fn set_policy(&self, code: i32, kind: &str, body: &str) -> Result<String> {
        let file = self.cluster.root().join(format!("{kind}.yaml"));
        std::fs::write(&file, format!("version: 1\n{body}\n"))?;
        self.expect_exit(code, &format!("{kind} set {}", file.display())).await
    }

    /// Sets the only rule, with these fields.
    pub async fn set_rule(&self, fields: &str) -> Result<()> {
        self.set_policy(0, "replication", &format!("rules:\n  move: {{ from: old, {fields} }}"))
            .await
            .map(drop)
    }

    /// Returns the rule's status.
    pub async fn rule(&self) -> Result<Value> {
        Ok(self.json("replication status move").await?["rules"][0].take())
    }

    /// Waits until the rule's status meets a condition, and returns it.
    pub async fn until_rule(&self, limit: Duration, condition: impl Fn(&Value) -> bool) -> Result<Value> {
        let mut rule = Value::Null;
        let check = async || {
            rule = self.rule().await?;
            ensure!(condition(&rule), "the status is {rule}");
            Ok(true)
        };
        until("the rule has the expected status", limit, check).await?;
        Ok(rule)
    }

    /// Waits until everything that the rule has found was tried.
    pub async fn until_idle(&self) -> Result<Value> {
        self.until_rule(WAIT_LIMIT, is_idle).await
    }

    /// Runs a pass to its end.
    pub async fn pass(&self) -> Result<Value> {
        self.expect_exit(0, "replication run move").await?;
        self.until_idle().await
    }

    /// Verifies the rule, expecting the exit `code`. Returns the sorted findings, each as `IMAGE RESULT`.
    pub async fn findings(&self, code: i32) -> Result<Vec<String>> {
        let output = self.expect_exit(code, "replication verify move --output json").await?;
        let report: Value = serde_json::from_str(output.lines().last().unwrap_or_default())?;
        let line = |finding: &Value| format!("{} {}", finding["image"], finding["result"]).replace('"', "");
        let mut findings: Vec<_> = report["findings"].as_array().into_iter().flatten().map(line).collect();
        findings.sort();
        Ok(findings)
    }

    /// Checks that every node returns 404 for the manifest.
    pub async fn lacks(&self, repo: &str, reference: &str) -> Result<()> {
        for node in &self.nodes {
            let response = node.manifest(repo, reference).await?;
            ensure!(response.status == 404, "{repo} {reference}: {response}");
        }
        Ok(())
    }
}

/// Returns whether a rule's status shows no listing in progress and no queued work.
pub fn is_idle(rule: &Value) -> bool {
    rule["listing"] == false && rule["waiting"] == 0
}
