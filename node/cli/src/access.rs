//! `trow access`: manages and tests the access policy.

mod text;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Args, Subcommand};
use serde::Serialize;
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::access::RevokeSessions;
use trow_api_admin::endpoints::access::{CheckAccessPolicy, ExplainAccess, SetAccessPolicy};
use trow_api_admin::policy_kind;
use trow_api_admin::text::human_duration;
use trow_api_admin::types::access::{AccessExplainRequest, AccessExplainResponse, RevocationResponse};
use trow_api_policy::access::{AccessPolicy, AccessRules, AnonymousLimits, Verb, explain};

use super::client::block_on;
use super::common::Common;
use super::failure::Failure;
use super::output::{Output, note};
use super::policy_commands::{DiffArguments, GetArguments, PolicyCommands, SetArguments, errors, file};

const ACCESS: PolicyCommands = PolicyCommands {
    kind: &policy_kind::ACCESS,
    check: |text| Call::yaml(CheckAccessPolicy::default(), text),
    name: "the access policy",
    none: "no access policy is set: these defaults follow from the auth settings",
    stale: "no quorum: the result is based on the last known access policy",
};

/// `trow access`.
#[derive(Debug, Subcommand)]
pub enum Access {
    /// Print the access policy and its revision
    Get(GetArguments),
    /// Replace the access policy and wait until all reachable nodes apply it
    Set {
        /// Apply the policy even if it locks out all current administrators (requires the admin token)
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        arguments: SetArguments,
    },
    /// List the revisions of the access policy, with the time and author of each
    History {
        #[command(flatten)]
        common: Common,
    },
    /// Compare a file with the current access policy, or compare two revisions
    Diff(DiffArguments),
    /// Check a permission; exit with 0 if it is granted and 1 if not
    Test {
        /// Identity: a user, robot+NAME, ISSUER:SUBJECT, group:NAME or anyone
        who: String,
        /// Action: pull, create, push, delete or manage
        verb: Verb,
        /// Repository name; use f/HOST/REPO for an upstream repository
        repo: String,
        #[command(flatten)]
        assumed: Assumed,
        #[command(flatten)]
        common: Common,
    },
    /// Show an identity's permissions on a repository and the rules that grant them
    #[command(allow_missing_positional = true)]
    Explain {
        /// Identity: a user, robot+NAME, ISSUER:SUBJECT, group:NAME or anyone
        #[arg(required_unless_present = "token", conflicts_with = "token")]
        who: Option<String>,
        /// Repository name; use f/HOST/REPO for an upstream repository
        repo: String,
        /// Use the OIDC token in this file instead of WHO, or - for standard input
        #[arg(long, value_name = "FILE", conflicts_with_all = ["file", "claim"])]
        token: Option<PathBuf>,
        #[command(flatten)]
        assumed: Assumed,
        #[command(flatten)]
        common: Common,
    },
    /// List all identities with permissions on a repository
    #[command(name = "who-can", alias = "who")]
    Who {
        /// Repository name; use f/HOST/REPO for an upstream repository
        repo: String,
        #[command(flatten)]
        common: Common,
    },
    /// Exchange an OIDC token on standard input for a password that is valid for auth.session_ttl
    Login {
        #[command(flatten)]
        common: Common,
    },
    /// Revoke all sessions and bearer tokens; passwords, robot secrets and personal access tokens stay valid
    #[command(name = "revoke-sessions", alias = "log-out")]
    LogOut {
        #[command(flatten)]
        common: Common,
    },
}

/// What is taken for granted in a question.
#[derive(Debug, Args)]
pub struct Assumed {
    /// Evaluate this policy file offline, ignoring Kubernetes Roles, robot account groups and server settings
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Token claim to assume for ISSUER:SUBJECT (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = claim)]
    claim: Vec<(String, String)>,
}

#[derive(Serialize)]
struct Password {
    password: String,
    /// The remaining lifetime in seconds.
    expires_in: u64,
}

/// The result of `test`.
#[derive(Serialize)]
struct TestResult<'a> {
    who: &'a str,
    verb: Verb,
    repository: &'a str,
    allowed: bool,
    rule: Option<&'a str>,
    line: Option<u64>,
    revision: Option<u64>,
    stale: bool,
}

fn claim(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as ref=refs/heads/main")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl Access {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let show = |answer: AccessExplainResponse, common: &Common| {
            ACCESS.finish(common.print(&answer, text::format_response), answer.stale)
        };
        match self {
            Access::Get(arguments) => ACCESS.get(arguments),
            Access::History { common } => ACCESS.history(&common),
            Access::Set { force, arguments } => ACCESS.set(
                arguments,
                |text| Call::yaml(CheckAccessPolicy { force, changes: false }, text),
                |revision, is_override, text| {
                    Call::yaml(SetAccessPolicy { revision, force, is_override }, text)
                },
            ),
            Access::Diff(arguments) => {
                ACCESS.diff(arguments, |path, common| Ok(read_valid_policy(path, common)?.1))
            }
            Access::Test { who, verb, repo, assumed, common } => {
                test(&assumed.ask(who, &repo, &common)?, verb, &common)
            }
            Access::Explain { who, repo, token: None, assumed, common } => {
                show(assumed.ask(who.unwrap_or_default(), &repo, &common)?, &common)
            }
            Access::Explain { repo, token: Some(token), common, .. } => {
                let answer = ask(
                    &repo,
                    AccessExplainRequest { token: Some(read_token(&token)?), ..Default::default() },
                    &common,
                )?;
                let refused =
                    answer.refused.clone().map(|why| Failure::Failed(format!("token rejected: {why}")));
                match (refused, common.output) {
                    (Some(refused), Output::Table) => Err(refused),
                    (Some(refused), Output::Json) => Err(refused.after(show(answer, &common))),
                    (None, _) => show(answer, &common),
                }
            }
            Access::Who { repo, common } => {
                show(ask(&repo, AccessExplainRequest::default(), &common)?, &common)
            }
            Access::Login { common } => login(&common),
            Access::LogOut { common } => {
                let done: RevocationResponse = common.call(RevokeSessions {})?;
                done.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
                Failure::if_unconfirmed(
                    &done.unconfirmed,
                    common.print(&done, |_| "revoked all sessions and tokens".to_owned()),
                )
            }
        }
    }
}

impl Assumed {
    fn ask(self, who: String, repo: &str, common: &Common) -> Result<AccessExplainResponse, Failure> {
        let Some(path) = self.file else {
            return ask(
                repo,
                AccessExplainRequest { who: Some(who), claims: self.claim, ..Default::default() },
                common,
            );
        };
        let (repo, (document, _)) = (
            explain::repository(repo, &Default::default()).map_err(Failure::Usage)?,
            read_valid_policy(&path, common)?,
        );
        let rules =
            Arc::new(AccessRules::new(document, 0, Vec::new(), AnonymousLimits { pull: true, push: true }));
        Ok(AccessExplainResponse {
            repository: repo.to_string(),
            immutable: rules.immutable_tags(&repo).0,
            caller: Some(explain::for_name(&rules, None, &who, self.claim, &repo).map_err(Failure::Usage)?),
            ..AccessExplainResponse::default()
        })
    }
}

fn ask(
    repo: &str,
    question: AccessExplainRequest,
    common: &Common,
) -> Result<AccessExplainResponse, Failure> {
    let repository = explain::repository(repo, &Default::default()).map_err(Failure::Usage)?.to_string();
    common.call(Call::json(ExplainAccess {}, &AccessExplainRequest { repository, ..question }))
}

fn read_valid_policy(path: &Path, common: &Common) -> Result<(AccessPolicy, file::PolicyFile), Failure> {
    let file = file::PolicyFile::read(path)?;
    let document = AccessPolicy::parse(&file.numbered())
        .map_err(|mistakes| errors::invalid(path, &mistakes, common.output))?;
    Ok((document, file))
}

fn test(answer: &AccessExplainResponse, verb: Verb, common: &Common) -> Result<(), Failure> {
    let unclear = || Failure::Failed("invalid response from the server".to_owned());
    let caller = answer.caller.as_ref().ok_or_else(unclear)?;
    let decision = caller.verbs.iter().find(|it| it.right == verb.to_string()).ok_or_else(unclear)?;
    let (who, repository) = (caller.who.as_str(), answer.repository.as_str());
    let (allowed, rule, line) = (decision.allowed, decision.rule.as_deref(), decision.line);
    caller.notes.iter().for_each(|text| note(text));
    let tested = TestResult {
        who,
        verb,
        repository,
        allowed,
        rule,
        line,
        revision: answer.revision,
        stale: answer.stale,
    };
    let printed = common.print(&tested, |_| match rule {
        Some(rule) => format!("allowed: {who} may {verb} {repository} by {}", text::rule(rule, line)),
        None => format!("denied: no rule allows {who} to {verb} {repository}"),
    });
    match allowed || answer.stale {
        true => ACCESS.finish(printed, answer.stale),
        false => Err(Failure::Failed("permission denied".to_owned()).after(printed)),
    }
}

fn read_token(path: &Path) -> Result<String, Failure> {
    let token = file::read(path)?.trim_start_matches('\u{feff}').trim().to_owned();
    if token.is_empty() || token.contains(char::is_whitespace) {
        return Err(Failure::Usage(format!("{}: expected exactly one token", file::name(path))));
    }
    Ok(token)
}

fn login(common: &Common) -> Result<(), Failure> {
    let (token, client) = (read_token(Path::new("-"))?, common.server.client_with(None)?);
    // The token identifies the caller. No user can have this name.
    let login = block_on(async { Ok(client.request_login("anonymous", &token, false).await?) })?;
    let Some((password, expires_in)) = login else {
        return Err(Failure::Failed(
            "the token is not from an OIDC provider in the access policy".to_owned(),
        ));
    };
    if common.output == Output::Table {
        note(&format!(
            "this password is valid for {}; use it with any username that is not an existing user",
            human_duration(expires_in.saturating_mul(1000))
        ));
    }
    common.print(&Password { password, expires_in }, |it| it.password.clone())
}
