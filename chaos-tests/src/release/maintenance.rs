//! Maintenance that runs during faults: garbage collection, scrubs and backups.
//!
//! Any of them may fail. The outcomes are counted, and the required content of a successful backup is recorded.

use std::time::Duration;

use tokio::task::JoinSet;

use super::backup::{self, Contents};
use super::testbed::Testbed;
use crate::history::Kind;
use crate::load::Shared;

/// A command that takes longer is killed, which every command must tolerate.
const LIMIT: Duration = Duration::from_secs(15);

/// The maintenance commands in progress.
#[derive(Debug, Default)]
pub(super) struct Maintenance {
    /// Each task returns its name and its outcome.
    others: JoinSet<(&'static str, Kind)>,
    backup: JoinSet<(Kind, Contents)>,
}

impl Maintenance {
    /// Runs `trow ARGUMENTS` through `node`.
    pub(super) fn begin(&mut self, testbed: &Testbed, node: usize, name: &'static str, arguments: &[&str]) {
        let command = run(testbed, node, arguments);
        self.others.spawn(async move { (name, command.await) });
    }

    /// Starts a backup. Call it once per round, because all backups of a cluster share one directory.
    pub(super) fn begin_backup(&mut self, testbed: &Testbed, node: usize, load: &Shared) {
        let contents = Contents::now(testbed, load);
        let command = run(testbed, node, &["backup", &backup::dir(testbed)]);
        self.backup.spawn(async move { (command.await, contents) });
    }

    /// Waits for all commands. Returns their outcomes, and the backup's required content if it succeeded.
    pub(super) async fn finish(self) -> (Vec<(&'static str, Kind)>, Option<Contents>) {
        let (mut outcomes, backup) = (self.others.join_all().await, self.backup.join_all().await.pop());
        outcomes.extend(backup.as_ref().map(|(kind, _)| ("backup", *kind)));
        (outcomes, backup.filter(|(kind, _)| *kind == Kind::Ok).map(|(_, contents)| contents))
    }
}

fn run(testbed: &Testbed, node: usize, arguments: &[&str]) -> impl Future<Output = Kind> + use<> {
    let (admin, server) = (testbed.cluster.admin.clone(), testbed.cluster.nodes[node].client.clone());
    let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
    async move {
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        match tokio::time::timeout(LIMIT, admin.run(&server, &arguments)).await {
            Ok(Ok((0, ..))) => Kind::Ok,
            Ok(Ok((code, _, said))) => {
                eprintln!(
                    "  trow {} ends with {code}: {}",
                    arguments[0],
                    said.lines().next().unwrap_or_default()
                );
                Kind::Fail
            }
            _ => Kind::Info,
        }
    }
}
