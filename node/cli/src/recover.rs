//! `trow recover`: recovers from the permanent loss of a majority of nodes.

use clap::Args;
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::backup;
use trow_api_admin::text::{human_bytes, pluralize};
use trow_api_admin::types::recovery::{RecoveryRequest, RecoveryResponse};

use super::client::{Client, block_on};
use super::common::Common;
use super::failure::Failure;
use super::new_cluster;
use super::output::note;
use super::spinner::spinner;
use super::transfer::with_outcome;

const EXAMPLES: &str = "\
Examples:

  trow recover --dry-run
  trow recover --lost n2 --lost n3

Point --server at a surviving node. The survivors form a new cluster, without any changes that only the lost nodes \
had. First rule out a network partition, and start every node that can still run. See \
docs/operations/lost-quorum.md.";

/// `trow recover`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Recover {
    /// Name or ID of a permanently lost node; repeat it for every unreachable node
    #[arg(long, value_name = "NODE")]
    lost: Vec<String>,
    /// Show which nodes are reachable, whose metadata would be used, and what may be lost
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

impl Recover {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.common.server.client()?;
        let planned = block_on(self.request(&client, true)).map_err(with_outcome("Nothing was changed."))?;
        if self.dry_run {
            return self.common.print(&planned, |planned| {
                let lost: String = planned.lost.iter().map(|name| format!(" --lost {name}")).collect();
                format!(
                    "{}\n{}\n\nOnly if these nodes are permanently lost, run: trow recover{lost}{}",
                    plan(planned),
                    missing(planned),
                    pending("After that", planned)
                )
            });
        }
        note(&plan(&planned));
        let done = block_on(async {
            let mut done = self.request(&client, false).await?;
            if let Some(cluster) = done.cluster_id {
                new_cluster::wait(&client, cluster, &done.survivors).await?;
                done.pending.extend(new_cluster::steps_for_warnings(&client).await);
            }
            Ok(RecoveryResponse { missing: done.missing.or(planned.missing), ..done })
        })?;
        self.common.print(&done, |done| {
            format!(
                "Recovered: the cluster {} of {} accepts pushes.\n{}{}",
                done.cluster_id.unwrap_or_default(),
                done.survivors.join(", "),
                missing(done),
                pending("Next steps", done)
            )
        })
    }

    async fn request(&self, client: &Client, dry_run: bool) -> Result<RecoveryResponse, Failure> {
        let _at_work =
            spinner(if dry_run { "contacting the nodes" } else { "writing the new metadata" }.to_owned());
        let request = RecoveryRequest { lost: self.lost.clone(), dry_run };
        Ok(client.call_and_wait(Call::json(backup::Recover {}, &request), None).await?)
    }
}

fn plan(plan: &RecoveryResponse) -> String {
    let RecoveryResponse { source, log_id, no_quorum_since, .. } = plan;
    let until = plan.complete_until.as_ref().map(|time| format!(" ({time})")).unwrap_or_default();
    let (survivors, lost) = (plan.survivors.join(", "), plan.lost.join(", "));
    let corrupt: String = plan
        .corrupt
        .iter()
        .map(|name| format!("The metadata of {name} is corrupt, and will be replaced.\n"))
        .collect();
    let incomplete: String = plan
        .incomplete_logs
        .iter()
        .map(|name| format!("\nWARNING: the log of {name} was corrupt. Changes that {name} itself had acknowledged may be missing too."))
        .collect();
    format!(
        "Reachable: {survivors}. Unreachable: {lost}.\n{corrupt}{source} has the newest metadata: it has every \
         change up to log entry {log_id}{until}, and has had no quorum since {no_quorum_since}.\nLater changes on other \
         nodes may be lost: new images and tags would disappear, deleted ones would reappear, and revoked \
         credentials would work again.{incomplete}"
    )
}

fn missing(document: &RecoveryResponse) -> String {
    let Some(missing) = document.missing.as_ref().filter(|missing| missing.blobs > 0) else {
        return "The survivors have every blob in that metadata.".to_owned();
    };
    let images = missing.images.iter().map(String::as_str).chain(missing.more_images.then_some("and more"));
    format!(
        "No survivor has {} ({}). These images cannot be pulled until they are repaired, or a lost node rejoins with its disk:{}",
        pluralize(missing.blobs, "blob"),
        human_bytes(missing.bytes),
        images.map(|image| format!("\n  {image}")).collect::<String>()
    )
}

fn pending(heading: &str, document: &RecoveryResponse) -> String {
    let steps: String = document.pending.iter().map(|step| format!("\n  - {step}")).collect();
    if steps.is_empty() { steps } else { format!("\n\n{heading}:{steps}") }
}
