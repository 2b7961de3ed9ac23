//! `trow policy`: manages and tests the image policy.
//!
//! `set` accepts the output of `get`. A response that no quorum confirmed is marked as stale, and the exit code
//! is 3.

mod offline;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::policy::{CheckImagePolicy, ExplainImages, SetImagePolicy};
use trow_api_admin::policy_kind;
use trow_api_admin::text::pluralize;
use trow_api_admin::types::policy::{DEFAULT_NAMESPACE, ExplainRequest, ExplainResponse, ImageDecision};
use trow_api_policy::image_policy::{self as language, Invalid, Label, Labels, Policy as Rules};

use super::client::{Client, block_on};
use super::common::Common;
use super::escape::escape;
use super::failure::Failure;
use super::output::{Output, note, print, print_json, print_line};
use super::policy_commands::{DiffArguments, GetArguments, PolicyCommands, SetArguments, errors, file};
use super::table::Table;
use crate::LocalNode;
use offline::OfflineFlags;

const POLICY: PolicyCommands = PolicyCommands {
    kind: &policy_kind::IMAGE,
    check: |text| Call::yaml(CheckImagePolicy::default(), text),
    name: "the policy",
    none: "no policy is set: every image is allowed",
    stale: STALE,
};

/// The message for a response that no quorum confirmed.
const STALE: &str = "no quorum: this is the last known policy and may be stale; see `trow cluster status`";

/// `trow policy`.
#[derive(Debug, Subcommand)]
pub enum Policy {
    /// Print the image policy, with its revision in a comment on the first line
    #[command(after_help = WITHOUT_QUORUM)]
    Get(GetArguments),
    /// Replace the image policy and wait until all reachable nodes apply it
    #[command(after_help = "\
An invalid policy is rejected, and each error is reported with its line and column. With --output json, the errors \
have the form {\"errors\":[{\"field\",\"line\",\"column\",\"why\"}]}. An image_validation block from the earlier \
Trow project is converted automatically. See docs/reference/image-policy.md.

To avoid overwriting a concurrent change, run `trow policy get > policy.yaml`, edit the file, and pass the revision \
from its first line with --revision. If the policy has changed since, the command exits with code 1.

Without a quorum, the command exits with code 3. If the quorum is lost during the request, the error says that the \
outcome is unknown. Retrying is safe. With --revision, the retry fails if the first attempt succeeded.")]
    Set(SetArguments),
    /// List the revisions of the image policy, with the time and author of each
    History {
        #[command(flatten)]
        common: Common,
    },
    /// Compare a file with the current image policy, or compare two revisions
    #[command(after_help = WITHOUT_QUORUM)]
    Diff(DiffArguments),
    /// Check whether images are allowed; exit with 1 if any is denied
    #[command(after_help = "\
A denial is reported in every mode, including warn and audit, where the image would still run.

To test a policy in CI without a server, run `trow policy test --file policy.yaml --config trow.toml IMAGE…`. Pass \
the registry's host names and node addresses with --config or --hostname, so that cached images are evaluated as \
they are in the cluster.

An offline test cannot check the requirements exists, resolves, replicated, signedBy, attestations, minimumReleaseAge and vulnerabilities. It lists them and treats \
the image as allowed. With --assume, the listed requirements are met and all others fail.

Exit codes: 0 all images allowed; 1 at least one denied; 2 invalid policy or arguments; 3 server unreachable or no \
quorum. A script that expects a denial should check for exactly 1.")]
    Test {
        /// Image references, such as nginx, quay.io/org/app:1.2 or registry.k8s.io/pause@sha256:…
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
        /// Evaluate this policy file offline, or - for standard input
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        #[command(flatten)]
        offline: OfflineFlags,
        #[command(flatten)]
        namespace: Namespace,
        #[command(flatten)]
        common: Common,
    },
    /// Show which rule allows or denies an image; exit with 0 in both cases
    #[command(after_help = WITHOUT_QUORUM)]
    Explain {
        /// Image reference, as written in the Pod spec
        image: String,
        #[command(flatten)]
        namespace: Namespace,
        #[command(flatten)]
        common: Common,
    },
    /// Convert an image_validation block from the earlier Trow project to a policy
    Convert {
        /// Configuration file, or - for standard input
        file: PathBuf,
    },
    /// Print the JSON Schema of the image policy
    Schema,
}

/// The help text of the read-only commands.
const WITHOUT_QUORUM: &str = "\
Without a quorum, the result is based on the last known policy. It is marked as stale, and the exit code is 3. The \
webhook also uses that policy, unless it is older than webhook.max_staleness.";

/// The namespace that a decision is for.
#[derive(Debug, Args)]
pub struct Namespace {
    /// Namespace to evaluate the policy for
    #[arg(long, value_name = "NS", default_value = DEFAULT_NAMESPACE)]
    namespace: String,
    /// Namespace labels, comma-separated or repeated [default: the labels in Kubernetes, or none with --file]
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    namespace_labels: Vec<Label>,
}

impl Namespace {
    /// Returns the labels, if any were given.
    fn labels(&self) -> Option<Labels> {
        let given = self.namespace_labels.iter().cloned();
        (!self.namespace_labels.is_empty()).then(|| given.map(|Label { key, value }| (key, value)).collect())
    }
}

impl Policy {
    pub(crate) fn run(self, local: &dyn LocalNode) -> Result<(), Failure> {
        match self {
            Policy::Get(arguments) => POLICY.get(arguments),
            Policy::History { common } => POLICY.history(&common),
            Policy::Set(arguments) => POLICY.set(arguments, POLICY.check, |revision, is_override, text| {
                Call::yaml(SetImagePolicy { revision, is_override }, text)
            }),
            Policy::Diff(arguments) => POLICY.diff(arguments, read_as_stored),
            Policy::Test { images, file, offline, namespace, common } => {
                test(images, file.as_deref(), &offline, namespace, &common, local)
            }
            Policy::Explain { image, namespace, common } => explain(image, namespace, &common),
            Policy::Convert { file } => convert(&file),
            Policy::Schema => {
                let schema = serde_json::to_string_pretty(&language::schema());
                print_line(&schema.map_err(|error| Failure::Failed(format!("write JSON: {error}")))?)
            }
        }
    }
}

fn read_as_stored(path: &Path, common: &Common) -> Result<file::PolicyFile, Failure> {
    let mut file = file::PolicyFile::read(path)?;
    let invalid = |problems: Vec<Invalid>| errors::invalid(path, &problems, common.output);
    Rules::parse(&file.numbered()).map_err(invalid)?;
    // `set` would convert an old configuration too.
    if let Some(converted) = language::convert(&file.text).map_err(invalid)? {
        file.text = converted;
    }
    Ok(file)
}

fn request_decisions(
    client: &Client,
    images: Vec<String>,
    namespace: Namespace,
    details: bool,
) -> Result<ExplainResponse, Failure> {
    let labels = namespace.labels();
    let request = |images| {
        let (namespace, labels) = (Some(namespace.namespace.clone()), labels.clone());
        let request = ExplainRequest { images, namespace, labels, ..Default::default() };
        client.call(Call::json(ExplainImages { details: details.then_some(true) }, &request))
    };
    block_on(async {
        let mut asked = images.len();
        let mut decided = request(images).await?;
        // The images of a request share one timeout, so repeat the failed lookups while others succeed.
        loop {
            let uncertain: Vec<&mut ImageDecision> =
                decided.decisions.iter_mut().filter(|it| it.uncertain).collect();
            if uncertain.is_empty() || uncertain.len() == asked {
                return Ok(decided);
            }
            asked = uncertain.len();
            let again = request(uncertain.iter().map(|it| it.image.clone()).collect()).await?;
            uncertain.into_iter().zip(again.decisions).for_each(|(old, new)| *old = new);
            decided.stale |= again.stale;
        }
    })
}

fn test(
    images: Vec<String>,
    file: Option<&Path>,
    offline: &OfflineFlags,
    namespace: Namespace,
    common: &Common,
    local: &dyn LocalNode,
) -> Result<(), Failure> {
    let decided = match file {
        Some(path) => {
            let invalid = |problems: Vec<Invalid>| errors::invalid(path, &problems, common.output);
            let policy = Rules::parse(&file::PolicyFile::read(path)?.numbered()).map_err(invalid)?;
            policy.check_new().map_err(invalid)?;
            let expired = policy.check_exceptions(trow_raft_types::clock::now_seconds()).map_err(invalid)?;
            policy.warnings().iter().chain(&expired).for_each(|warning| note(&format!("warning: {warning}")));
            let labels = namespace.labels();
            let assumed = labels.is_none();
            let decided = offline.decide(policy, &images, namespace.namespace, labels, local)?;
            if assumed && decided.labels.is_some() {
                let name = &decided.namespace;
                note(&format!(
                    "the policy selects by label, and namespace {name} is assumed to have none: specify them with \
                     --namespace-labels"
                ));
            }
            decided
        }
        None => request_decisions(&common.server.client()?, images, namespace, false)?,
    };
    match common.output {
        Output::Json => print_json(&decided)?,
        Output::Table => print_line(&table(&decided.decisions).to_string())?,
    }
    match check_allowed(&decided) {
        // Staleness determines the exit code, so denials are only printed.
        Err(denied) if decided.stale => {
            note(&denied);
            POLICY.finish(Ok(()), true)
        }
        verdict => POLICY.finish(verdict, decided.stale),
    }
}

/// Fails with the names of the denied images, if there are any.
fn check_allowed(decided: &ExplainResponse) -> Result<(), Failure> {
    let denied: Vec<&str> = decided
        .decisions
        .iter()
        .filter(|decision| decision.verdict == "deny")
        .map(|decision| decision.image.as_str())
        .collect();
    if denied.is_empty() {
        return Ok(());
    }
    let all = pluralize(decided.decisions.len() as u64, "image");
    Err(Failure::Failed(format!("{} of {all} denied: {}", denied.len(), denied.join(", "))))
}

fn table(decisions: &[ImageDecision]) -> Table {
    let mut table = Table::new(["IMAGE", "DECISION", "MODE", "RULE", "REASON"]).droppable(&["RULE"]);
    for decision in decisions {
        table.row([
            decision.name.clone(),
            decision.verdict.clone(),
            decision.mode.clone(),
            decision.rule.clone(),
            reason(decision),
        ]);
    }
    table
}

fn reason(decision: &ImageDecision) -> String {
    decision.warnings.iter().fold(decision.why.clone(), |all, warning| format!("{all}; warning: {warning}"))
}

fn explain(image: String, namespace: Namespace, common: &Common) -> Result<(), Failure> {
    let decided = request_decisions(&common.server.client()?, vec![image], namespace, true)?;
    let printed = match (common.output, decided.decisions.as_slice()) {
        (Output::Table, [decision]) => print_line(&explanation(&decided, decision)),
        _ => print_json(&decided),
    };
    POLICY.finish(printed, decided.stale)
}

fn explanation(decided: &ExplainResponse, decision: &ImageDecision) -> String {
    let revision = decided.revision.map_or_else(|| "-".to_owned(), |revision| revision.to_string());
    let stale = if decided.stale { ", stale: not confirmed by a quorum" } else { "" };
    let label = |(key, value): (&String, &String)| format!(" {key}={value}");
    let labels: String = decided.labels.iter().flatten().map(label).collect();
    format!(
        "image      {}\nnamespace  {}{labels}\ndecision   {}\nmode       {}\nrule       {}\nreason     {}\n{}revision   {revision}{stale}",
        decision.name,
        decided.namespace,
        decision.verdict,
        decision.mode,
        decision.rule,
        reason(decision),
        decision
            .details()
            .map(|(label, text)| format!("{label:10} {}\n", escape(&text).replace('\n', " ")))
            .collect::<String>(),
    )
}

fn convert(path: &Path) -> Result<(), Failure> {
    let text = file::PolicyFile::read(path)?.numbered();
    match language::convert(&text).map_err(|problems| errors::invalid(path, &problems, Output::Table))? {
        Some(converted) => print(converted.as_bytes()),
        None => Err(Failure::Failed(format!("{}: no image_validation block found", file::name(path)))),
    }
}
