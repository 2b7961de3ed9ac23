//! `trow cluster`: cluster status and membership.

mod wait;

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use trow_api_admin::endpoints::cluster::{DrainMember, FinishUpgrade, GetStatus, RemoveMember};
use trow_api_admin::types::status::{ClusterStatus, FinishUpgradeResponse};

use super::client::{Client, ClientError, Server, block_on};
use super::failure::Failure;
use super::output::{Output, note, print, print_json, print_line};
use super::status::{level, report};
use crate::LocalNode;
use wait::Condition;

/// `trow cluster`.
#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// Create a cluster directory with the CA, join secret and admin token that all nodes share
    Init {
        /// Directory to create; it must be new or empty
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Show the health of the cluster, its nodes and replication
    Status {
        /// Refresh at this interval until interrupted
        #[arg(long, value_name = "INTERVAL", num_args = 0..=1, default_missing_value = "2s", value_parser = trow_api_policy::duration::parse)]
        watch: Option<Duration>,
        /// Output format
        #[arg(long, short, default_value = "table")]
        output: Output,
        #[command(flatten)]
        server: Server,
    },
    /// Wait until the cluster is healthy or fully replicated
    Wait {
        /// Condition to wait for
        #[arg(long = "for", value_name = "CONDITION")]
        condition: Condition,
        /// Exit with code 1 after this time, such as 60s or 5m
        #[arg(long, default_value = "60s", value_parser = trow_api_policy::duration::parse)]
        timeout: Duration,
        /// Output format
        #[arg(long, short, default_value = "table")]
        output: Output,
        #[command(flatten)]
        server: Server,
    },
    /// Move all data off a node, then remove it from the cluster
    Drain {
        /// Node name or ID
        node: String,
        /// Exit with code 1 after this time, such as 30m; the drain continues
        #[arg(long, default_value = "1h", value_parser = trow_api_policy::duration::parse)]
        timeout: Duration,
        /// Output format
        #[arg(long, short, default_value = "table")]
        output: Output,
        #[command(flatten)]
        server: Server,
    },
    /// Remove a node: drain it if it is running, or else check that no image depends on it
    Remove {
        /// Node name or ID
        node: String,
        /// Remove the node immediately, even if images are lost
        #[arg(long)]
        force: bool,
        /// Exit with code 1 after this time, such as 30m; the drain continues
        #[arg(long, default_value = "1h", value_parser = trow_api_policy::duration::parse)]
        timeout: Duration,
        /// Output format
        #[arg(long, short, default_value = "table")]
        output: Output,
        #[command(flatten)]
        server: Server,
    },
    /// Show the progress of an upgrade, or finalize it
    Upgrade {
        /// Raise the feature level now, which ends the rollback window
        #[arg(long)]
        finish: bool,
        /// Output format
        #[arg(long, short, default_value = "table")]
        output: Output,
        #[command(flatten)]
        server: Server,
    },
}

/// The advice after a node is removed.
const RETIRED_DISK: &str = "the node's disk still has the cluster's secrets, so erase it. If someone else may read it, \
    rotate the admin token and the OAuth client secret, run `trow access revoke-sessions`, and see \
    docs/operations/rotate-secrets.md for the other keys";

impl Cluster {
    pub(crate) fn run(self, local: &dyn LocalNode) -> Result<(), Failure> {
        match self {
            Cluster::Init { out } => init(&out, local),
            Cluster::Status { watch, output, server } => {
                let client = server.client()?;
                match watch {
                    None => block_on(print_status(&client, output)),
                    Some(interval) => block_on(watch_status(&client, output, interval)),
                }
            }
            Cluster::Wait { condition, timeout, output, server } => {
                let client = server.client()?;
                let (health, failure) = block_on(wait::until(&client, condition, timeout))?;
                match (failure, output) {
                    (None, _) => print_result(output, &health, &format!("{}: yes", condition.as_str())),
                    (Some(failure), Output::Json) => Err(failure.after(print_json(&health))),
                    (Some(failure), Output::Table) => Err(failure),
                }
            }
            Cluster::Drain { node, timeout, output, server } => {
                let client = server.client()?;
                let done = block_on(async { Ok(client.call(DrainMember { node: node.clone() }).await?) })?;
                block_on(wait::until_left(&client, &done, timeout))?;
                note(&RETIRED_DISK);
                print_result(output, &done, &format!("{node} has left the cluster"))
            }
            Cluster::Remove { node, force, timeout, output, server } => {
                let client = server.client()?;
                let done =
                    block_on(async { Ok(client.call(RemoveMember { node: node.clone(), force }).await?) })?;
                block_on(wait::until_left(&client, &done, timeout))?;
                note(&RETIRED_DISK);
                print_result(output, &done, &format!("{node} was removed"))
            }
            Cluster::Upgrade { finish, output, server } => {
                let client = server.client()?;
                if finish { finish_upgrade(&client, output) } else { print_upgrade(&client, output) }
            }
        }
    }
}

async fn print_status(client: &Client, output: Output) -> Result<(), Failure> {
    let status: ClusterStatus = client.call(GetStatus::default()).await?;
    let printed = match output {
        Output::Json => print_json(&status),
        Output::Table => print_line(&(report(&status) + &super::gc::advice(client, &status).await)),
    };
    if status.stale { Err(Failure::Stale.after(printed)) } else { printed }
}

/// Prints the status repeatedly until the output is closed. Connection errors are printed and retried.
async fn watch_status(client: &Client, output: Output, interval: Duration) -> Result<(), Failure> {
    let clear = output == Output::Table && std::io::IsTerminal::is_terminal(&std::io::stdout());
    // In a file or pipe, reports are separated by an empty line.
    let mut printed_before = false;
    loop {
        let answer: Result<ClusterStatus, ClientError> = client.call(GetStatus::default()).await;
        if clear {
            // Moves the cursor to the upper left corner and clears the screen.
            print(b"\x1b[H\x1b[2J")?;
        } else if output == Output::Table && std::mem::replace(&mut printed_before, true) {
            print_line("")?;
        }
        match (answer, output) {
            (Ok(status), Output::Json) => print_json(&status)?,
            (Ok(status), Output::Table) => {
                print_line(&(report(&status) + &super::gc::advice(client, &status).await))?
            }
            (Err(refused @ ClientError::Rejected(_)), _) => return Err(refused.into()),
            (Err(error), Output::Table) => print_line(&error.to_string())?,
            (Err(error), Output::Json) => note(&error),
        }
        tokio::time::sleep(interval).await;
    }
}

fn finish_upgrade(client: &Client, output: Output) -> Result<(), Failure> {
    let done: FinishUpgradeResponse = block_on(async { Ok(client.call(FinishUpgrade {}).await?) })?;
    let line = match done {
        FinishUpgradeResponse { level, raised: true } => {
            format!("the feature level is now {level}; rollback is no longer possible")
        }
        FinishUpgradeResponse { level, raised: false } => {
            format!("the feature level is {level}, the highest that the members support: nothing to finish")
        }
    };
    print_result(output, &done, &line)
}

fn print_upgrade(client: &Client, output: Output) -> Result<(), Failure> {
    let status: ClusterStatus = block_on(async { Ok(client.call(GetStatus::default()).await?) })?;
    let waits = level(&status);
    let all = || format!("the feature level is {}, the highest that the members support", status.level);
    let line = if waits.is_empty() { all() } else { waits.join("\n") };
    let document = serde_json::json!({ "level": status.level, "level_rise": status.level_rise });
    let printed = print_result(output, &document, &line);
    if status.stale { Err(Failure::Stale.after(printed)) } else { printed }
}

fn print_result(output: Output, document: &impl serde::Serialize, line: &str) -> Result<(), Failure> {
    match output {
        Output::Json => print_json(document),
        Output::Table => print_line(line),
    }
}

fn init(out: &std::path::Path, local: &dyn LocalNode) -> Result<(), Failure> {
    local.create_cluster_dir(out).map_err(|error| Failure::Failed(format!("{error:#}")))?;
    print_line(&format!(
        "created {}: copy it to every node and pass it with --cluster-dir. Keep it secret, because it grants full \
         access to the cluster.",
        out.display()
    ))
}
