//! A migration in progress, from feature level 14 on.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::cluster::Cluster;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::upstream::Upstream;
use chaos_tests::wait::until;
use serde_json::Value;
use trow_raft_types::command::{DISMISS_LEVEL, REPLICATION_LEVEL, SECONDARY_LEVEL, SHARED_RECORD_LEVEL};

use super::record::administered;
use super::writer::Writer;
use crate::replication::rules::remote;

const REPO: &str = "moved/app";
const POLICY: &str = "/-/trow/v1/replication";

/// Returns the settings of the remote, or none if `program` is too old to know them.
pub fn settings(program: &Path, upstream: &Upstream) -> Result<String> {
    let is_supported = Command::new(program).args(["replication", "--help"]).output()?.status.success();
    Ok(if is_supported { remote(&upstream.address) } else { String::new() })
}

/// Returns the progress of each rule, without what depends on the time or the settings.
pub fn progress(status: &Value) -> Value {
    let fields = ["name", "phase", "repositories_done", "waiting", "failed", "copied_tags", "copied_bytes"];
    let rules = status["rules"].as_array().into_iter().flatten();
    rules.map(|rule| fields.iter().map(|field| (*field, rule[field].clone())).collect::<Value>()).collect()
}

impl Writer {
    /// Leaves a paused rule with a copied tag, a deleted one and a failed one. The deleted tag is 404 only as long as
    /// the rule remembers it. From level 15 on, there is a purged one too, and from level 23 on, a dismissed repository.
    /// From level 24 on, the site was also a secondary, and has a rule that pushes.
    pub async fn migration(&mut self, cluster: &Cluster, upstream: &Upstream) -> Result<()> {
        let level = cluster.admin.status(&self.next()).await?["level"].as_u64();
        if level < Some(REPLICATION_LEVEL.into()) {
            return Ok(());
        }
        let (copied, file) = (Image::random(&[100]), cluster.root().join("replication.yaml"));
        upstream.add(REPO, "copied", &copied);
        upstream.add(REPO, "deleted", &copied);
        let purged = (level >= Some(SHARED_RECORD_LEVEL.into())).then(|| Image::random(&[100]));
        purged.iter().for_each(|image| upstream.add(REPO, "purged", image));
        upstream.add_manifest(REPO, Some("broken"), Image::random(&[100]).manifest);
        let trow = async |arguments: &[&str]| {
            let (code, output, error) = cluster.admin.run(&cluster.nodes[0].client, arguments).await?;
            ensure!(code == 0, "{arguments:?}: {error}");
            Ok(output)
        };
        let dismisses = level >= Some(DISMISS_LEVEL.into());
        let (more, repos) = if dismisses { (", moved/gone", 2) } else { ("", 1) };
        let mut others = String::new();
        if level >= Some(SECONDARY_LEVEL.into()) {
            others +=
                "  follow: {mode: secondary, from: old}\n  publish: {mode: copy, to: old, paused: true}\n";
            std::fs::write(&file, format!("version: 1\nrules:\n{others}"))?;
            trow(&["replication", "set", &file.display().to_string()]).await?;
            trow(&["replication", "promote", "follow"]).await?;
        }
        for paused in [false, true] {
            let rule = format!("{{mode: migrate, from: old, repos: [{REPO}{more}], paused: {paused}}}");
            std::fs::write(&file, format!("version: 1\nrules:\n  move: {rule}\n{others}"))?;
            trow(&["replication", "set", &file.display().to_string()]).await?;
            if dismisses && !paused {
                trow(&["replication", "dismiss", "move", "moved/gone"]).await?;
            }
            let is_idle = async || {
                let status: Value =
                    serde_json::from_str(&trow(&["replication", "status", "--output=json"]).await?)?;
                // A copy that is still running when the rule is paused would change the progress later.
                let (rule, is_done) = (&status["rules"][0], status["rules"][0]["repositories_done"] == repos);
                Ok(is_done && (paused || rule["waiting"] == 0 && rule["failed"] == 1))
            };
            until("the repository is copied", Duration::from_secs(60), is_idle).await?;
        }
        self.delete(&format!("/v2/{REPO}/manifests/deleted")).await?;
        if purged.is_some() {
            trow(&["delete", &format!("{REPO}:purged"), "--purge"]).await?;
            self.record.gone.push(format!("/v2/{REPO}/manifests/purged"));
        }
        self.keep(format!("/v2/{REPO}/manifests/copied"), copied.digest, Some(MANIFEST), None);
        let policy = administered(&self.next(), POLICY, &self.token).await?;
        self.record.administered.insert(POLICY.to_owned(), policy);
        Ok(())
    }

    /// Records the rule's progress. The previous version can still retry the failed tag just after the rule is paused.
    pub async fn migration_progress(&mut self) -> Result<()> {
        if self.record.administered.contains_key(POLICY) {
            let path = format!("{POLICY}/status");
            let progress = administered(&self.next(), &path, &self.token).await?;
            self.record.administered.insert(path, progress);
        }
        Ok(())
    }
}
