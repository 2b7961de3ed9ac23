//! `trow retention` and `trow who-uses`.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::images::ListImageUsers;
use trow_api_admin::endpoints::policy::{
    CheckRetentionPolicy, GetRetentionPlan, PreviewRetentionPlan, SetRetentionPolicy,
};
use trow_api_admin::policy_kind;
use trow_api_admin::text::human_duration;
use trow_api_admin::types::images::{InUseTracking, RetentionPlan};
use trow_api_policy::retention::RetentionPolicy;

use super::client::block_on;
use super::common::Common;
use super::failure::Failure;
use super::output::Output;
use super::policy_commands::{
    DiffArguments, GetArguments, PolicyCommands, SetArguments, errors, file, print_warnings,
};
use super::spinner::spinner;
use super::table::Table;

const RULES: PolicyCommands = PolicyCommands {
    kind: &policy_kind::RETENTION,
    check: |text| Call::yaml(CheckRetentionPolicy::default(), text),
    name: "the retention policy",
    none: "no retention policy is set: nothing is deleted, and there are no quotas",
    stale: "no quorum: this is the last known retention policy",
};

/// `trow retention`.
#[derive(Debug, Subcommand)]
pub enum Retention {
    /// Print the retention policy and its revision
    Get(GetArguments),
    /// Replace the retention policy; it deletes images only with `mode: delete`
    Set(SetArguments),
    /// List the revisions of the retention policy, with the time and author of each
    History {
        #[command(flatten)]
        common: Common,
    },
    /// Compare a file with the current retention policy, or compare two revisions
    Diff(DiffArguments),
    /// Preview the images that retention would delete, and show quota usage
    Plan {
        /// Use this policy file instead of the current policy, or - for standard input
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        #[command(flatten)]
        common: Common,
    },
}

/// `trow who-uses`.
#[derive(Debug, Args)]
pub struct WhoUses {
    /// REPO, REPO:TAG, REPO@DIGEST, or an image reference from a Pod spec
    image: String,
    #[command(flatten)]
    common: Common,
}

impl Retention {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Retention::Get(arguments) => RULES.get(arguments),
            Retention::History { common } => RULES.history(&common),
            Retention::Set(arguments) => RULES.set(arguments, RULES.check, |revision, is_override, text| {
                Call::yaml(SetRetentionPolicy { revision, is_override }, text)
            }),
            Retention::Diff(arguments) => RULES.diff(arguments, read_valid_policy),
            Retention::Plan { file, common } => {
                let rules = file.map(|file| read_valid_policy(&file, &common)).transpose()?;
                let mut plan = plan(rules.as_ref().map(|file| file.text.as_str()), &common)?;
                if let Some(file) = &rules {
                    plan.warnings.iter_mut().for_each(|warning| *warning = file.renumber(warning));
                }
                let printed = common.print(&plan, format_plan);
                if common.output == Output::Table {
                    print_warnings(&plan.warnings);
                }
                printed
            }
        }
    }
}

fn read_valid_policy(path: &Path, common: &Common) -> Result<file::PolicyFile, Failure> {
    let file = file::PolicyFile::read(path)?;
    RetentionPolicy::parse(&file.numbered())
        .map_err(|mistakes| errors::invalid(path, &mistakes, common.output))?;
    Ok(file)
}

fn plan(rules: Option<&str>, common: &Common) -> Result<RetentionPlan, Failure> {
    let (client, bar) = (common.server.client()?, spinner("planning".to_owned()));
    let part = async |after| match rules {
        Some(rules) => client.call(Call::yaml(PreviewRetentionPlan { after }, rules.to_owned())).await,
        None => client.call(GetRetentionPlan { after }).await,
    };
    block_on(async {
        let mut plan = part(None).await?;
        while let Some(after) = plan.next {
            bar.set_message(format!("planned up to {after}"));
            let more = part(Some(after)).await?;
            plan.due.extend(more.due);
            plan.next = more.next;
        }
        Ok(plan)
    })
}

fn describe_tracking(running: InUseTracking) -> &'static str {
    match running {
        InUseTracking::Off => "images in use are not tracked, because retention.running is false",
        InUseTracking::Fresh => "images in use in Kubernetes are protected",
        InUseTracking::Stale => {
            "retention is paused because Kubernetes workloads cannot be listed; see the leader's log"
        }
    }
}

fn format_plan(plan: &RetentionPlan) -> String {
    let mut due = Table::new(["IMAGE", "RULE", "DELETED IN"]);
    for one in &plan.due {
        let left = if one.in_ms == 0 { "next run".to_owned() } else { human_duration(one.in_ms) };
        due.row([one.image.clone(), one.rule.clone(), left]);
    }
    let due = match (plan.due.is_empty(), plan.deletes) {
        (true, _) => "no images to delete".to_owned(),
        (_, true) => {
            format!(
                "these images will be deleted after their notice period, unless they are pulled:\n\n{due}"
            )
        }
        (_, false) => format!(
            "nothing is deleted; with `mode: delete`, gc.interval and registry.delete enabled, these images would \
             be deleted:\n\n{due}"
        ),
    };
    let limits = super::quota::table(&plan.limits);
    let limits = if plan.limits.is_empty() { String::new() } else { format!("\n\n{limits}") };
    format!("{}\n{due}{limits}", describe_tracking(plan.running))
}

impl WhoUses {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let found = self.common.call(ListImageUsers { image: self.image.clone() })?;
        let printed = self.common.print(&found, |found| {
            let mut table = Table::new(["WORKLOAD", "DIGEST", "SEEN"]).times(&["SEEN"]).digests(&["DIGEST"]);
            for one in &found.users {
                let seen = match one.gone_ms {
                    Some(ms) => format!("{} ago", human_duration(ms)),
                    None if one.is_idle => "now, idle".to_owned(),
                    None => "now".to_owned(),
                };
                table.row([one.user.clone(), one.digest.to_string(), seen]);
            }
            match (found.running, found.users.is_empty()) {
                (InUseTracking::Fresh, true) => "no Kubernetes workload uses this image".to_owned(),
                (InUseTracking::Fresh, false) => table.to_string(),
                (running, true) => describe_tracking(running).to_owned(),
                (running, false) => format!("{}\n\n{table}", describe_tracking(running)),
            }
        });
        let doubt = "Trow has no current list of workloads";
        Failure::if_inconclusive((found.running != InUseTracking::Fresh).then(|| doubt.to_owned()), printed)
    }
}
