//! `trow replication`: rules that copy or migrate images from other registries.

mod secondary;
mod status;
mod verify;

use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde_json::json;
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::replication::{
    ApproveRule, CheckReplicationPolicy, DismissItem, RunRule, SetReplicationPolicy,
};
use trow_api_admin::policy_kind;
use trow_api_admin::text::pluralize;
use trow_api_admin::types::replication::{Phase, RUN_NAMES_MAX, RunRequest};
use trow_api_policy::replication::ReplicationPolicy;

use super::client::block_on;
use super::common::Common;
use super::failure::Failure;
use super::policy_commands::{DiffArguments, GetArguments, PolicyCommands, SetArguments, errors, file};
use super::transfer::with_outcome;

const POLICY: PolicyCommands = PolicyCommands {
    kind: &policy_kind::REPLICATION,
    check: |text| Call::yaml(CheckReplicationPolicy::default(), text),
    name: "the replication policy",
    none: "no replication policy is set",
    stale: "no quorum: this is the last known replication policy",
};

/// The maximum size of the names on standard input, in bytes.
const INPUT_MAX: u64 = 64 << 20;

/// `trow replication`.
#[derive(Debug, Subcommand)]
pub enum Replication {
    /// Print the replication policy and its revision
    Get(GetArguments),
    /// Replace the replication policy; its rules start immediately
    Set(SetArguments),
    /// List the revisions of the replication policy, with the time and author of each
    History {
        #[command(flatten)]
        common: Common,
    },
    /// Compare a file with the current replication policy, or compare two revisions
    Diff(DiffArguments),
    /// Show the progress and failures of the rules
    Status {
        /// Show only this rule, with more of its failures
        rule: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Start a pass and retry failures, or queue the named repositories and images
    Run {
        /// Name of the rule
        rule: String,
        /// REPO, REPO:TAG or REPO@DIGEST at the source, or - for one per line on standard input
        names: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Check that every tag, manifest, signature and blob of the source has arrived
    #[command(
        after_help = "Nothing is changed. Exit code 1 unless every reference is the same or was changed here."
    )]
    Verify {
        /// Name of the rule
        rule: String,
        /// Take the rule from this policy file, to see what it would copy
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        #[command(flatten)]
        common: Common,
    },
    /// Release a held rule, or overwrite an image that was changed at its destination
    #[command(
        after_help = "For a secondary rule, this lists what only this site has, and exits with 1 if there is anything."
    )]
    Approve {
        /// Name of the rule
        rule: String,
        /// REPO:TAG or REPO@DIGEST to copy, even if it was changed or deleted at the destination, or is immutable here
        image: Option<String>,
        /// Start a secondary rule although it deletes what only this site has
        #[arg(long, conflicts_with = "image")]
        force: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Give up on a repository or a failed image that was deleted at the source
    #[command(after_help = "Nothing is deleted here. Whatever the source lists again is copied again.")]
    Dismiss {
        /// Name of the rule
        rule: String,
        /// REPO, REPO:TAG or REPO@DIGEST, as shown by `trow replication status`
        #[arg(required = true)]
        names: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Make a secondary accept changes, without contacting its primary
    #[command(
        after_help = "Changes within the lag are missing. If the primary works, use `finish`, which loses nothing."
    )]
    Promote {
        /// Name of the secondary rule
        rule: String,
        #[command(flatten)]
        common: Common,
    },
    /// Copy what is left, verify it, and end the rule
    Finish {
        /// Name of the rule
        rule: String,
        /// End the rule without copying or verifying; images that were not copied can no longer be pulled
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        common: Common,
    },
}

impl Replication {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Replication::Get(arguments) => POLICY.get(arguments),
            Replication::Set(arguments) => {
                POLICY.set(arguments, POLICY.check, |revision, is_override, text| {
                    Call::yaml(SetReplicationPolicy { revision, is_override }, text)
                })
            }
            Replication::History { common } => POLICY.history(&common),
            Replication::Diff(arguments) => POLICY.diff(arguments, read_valid_policy),
            Replication::Status { rule, common } => status::print(rule, &common),
            Replication::Run { rule, names, common } => run(rule, names, &common),
            Replication::Verify { rule, file, common } => {
                let policy = file.map(|file| read_valid_policy(&file, &common)).transpose()?;
                verify::verify(&rule, policy.map(|file| file.text).unwrap_or_default(), &common)
            }
            Replication::Approve { rule, image, force, common } => {
                if image.is_none()
                    && let Some(status) =
                        secondary::status(&rule, &common)?.filter(|it| it.phase == Phase::Held)
                {
                    return secondary::approve(&status, force, &common);
                }
                common.call(ApproveRule { rule: rule.clone(), image: image.clone(), discard: None })?;
                common.print(&json!({ "rule": rule, "image": image }), |_| match &image {
                    Some(image) => format!("Queued {image}. It replaces the image at the destination."),
                    None => format!("The rule {rule} continues."),
                })
            }
            Replication::Dismiss { rule, names, common } => dismiss(&rule, &names, &common),
            Replication::Promote { rule, common } => match secondary::status(&rule, &common)? {
                Some(status) => secondary::promote(&status, &common),
                None => Err(Failure::Failed(format!(
                    "{rule} is no secondary rule: see `trow replication status`"
                ))),
            },
            Replication::Finish { rule, force, common } => match secondary::status(&rule, &common)? {
                Some(status) if force => secondary::promote(&status, &common),
                status => verify::finish(&rule, force, status.is_some(), &common),
            },
        }
    }
}

fn read_valid_policy(path: &Path, common: &Common) -> Result<file::PolicyFile, Failure> {
    let file = file::PolicyFile::read(path)?;
    ReplicationPolicy::parse(&file.numbered())
        .map_err(|mistakes| errors::invalid(path, &mistakes, common.output))?;
    Ok(file)
}

fn run(rule: String, mut names: Vec<String>, common: &Common) -> Result<(), Failure> {
    if names == ["-"] {
        names = read_names()?;
    }
    let client = common.server.client()?;
    let call =
        |names: &[String]| Call::json(RunRule { rule: rule.clone() }, &RunRequest { names: names.to_vec() });
    let mut absent = Vec::new();
    block_on(async {
        if names.is_empty() {
            client.call(call(&[])).await?;
        }
        for (number, batch) in names.chunks(RUN_NAMES_MAX).enumerate() {
            let outcome = match number * RUN_NAMES_MAX {
                0 => "Nothing was queued.".to_owned(),
                queued => format!("The first {queued} of {} names were processed.", names.len()),
            };
            let response = client.call(call(batch)).await.map_err(Failure::from);
            absent.extend(response.map_err(with_outcome(&outcome))?.absent);
        }
        Ok(())
    })?;
    let queued = names.len().saturating_sub(absent.len());
    let printed = common.print(&json!({ "rule": rule, "queued": queued, "absent": absent }), |_| {
        let done = match names.len() {
            0 => "Requested a pass.".to_owned(),
            _ => format!("Queued {}.", pluralize(queued as u64, "name")),
        };
        let absent = absent.iter().map(|name| format!("Not found: {name}\n")).collect::<String>();
        format!("{absent}{done} Follow the progress with `trow replication status {rule}`.")
    });
    if absent.is_empty() {
        return printed;
    }
    let why = format!("the source lacks {}: check the spelling", pluralize(absent.len() as u64, "name"));
    Err(Failure::Failed(why).after(printed))
}

fn dismiss(rule: &str, names: &[String], common: &Common) -> Result<(), Failure> {
    for (done, name) in names.iter().enumerate() {
        let outcome = format!("Dismissed {done} of {}.", pluralize(names.len() as u64, "name"));
        common
            .call(DismissItem { rule: rule.to_owned(), name: name.clone() })
            .map_err(with_outcome(&outcome))?;
    }
    common.print(&json!({ "rule": rule, "dismissed": names }), |_| {
        format!("Dismissed {}. Whatever the source lists again is copied again.", names.join(", "))
    })
}

fn read_names() -> Result<Vec<String>, Failure> {
    let (mut text, usage) =
        (String::new(), |why: &dyn std::fmt::Display| Failure::Usage(format!("standard input: {why}")));
    std::io::stdin().take(INPUT_MAX + 1).read_to_string(&mut text).map_err(|error| usage(&error))?;
    if text.len() as u64 > INPUT_MAX {
        return Err(usage(&"it exceeds 64 MiB; split the list"));
    }
    let lines =
        text.trim_start_matches('\u{feff}').lines().filter(|line| !line.trim_start().starts_with('#'));
    let names: Vec<String> = lines.flat_map(str::split_whitespace).map(str::to_owned).collect();
    if names.is_empty() { Err(usage(&"it has no names")) } else { Ok(names) }
}
