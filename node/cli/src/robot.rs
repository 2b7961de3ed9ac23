//! `trow robot`: manages robot accounts.

use clap::Subcommand;
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::access::ListRobots;
use trow_api_admin::endpoints::access::{CreateRobot, DeleteRobot, DisableRobot, RotateRobotSecret};
use trow_api_admin::types::access::{RobotAccount, RobotList, RobotRequest, RobotSecretResponse};
use trow_api_policy::access::robot::format_secret;
use trow_api_policy::access::teams::is_scoped_name;
use trow_api_policy::access::{ROBOT_PREFIX, Verb, is_valid_name};

use super::common::Common;
use super::escape::escape;
use super::failure::Failure;
use super::output::{Output, note, print_line};
use super::restriction::{describe, given, verb};
use super::table::Table;

/// `trow robot`.
#[derive(Debug, Subcommand)]
pub enum Robot {
    /// Create a robot account and print its secret, which is shown only once
    #[command(after_help = "\
With --can and --repos, the account is scoped: it has exactly those permissions, and is named robot+SCOPE+NAME. Anyone \
with `manage` on the repositories can create one. Without them, it is named robot+NAME and gets its permissions from the \
access policy, which requires `admin`.")]
    Create {
        /// Name of the robot account
        #[arg(value_parser = name)]
        name: String,
        /// Lifetime of the secret, such as 90d, or `never` unless the account is scoped [default for a scoped account: 90d]
        #[arg(long, value_name = "TIME", required_unless_present_any = ["can", "repos"])]
        expires: Option<String>,
        /// Access policy group to add the account to (repeatable)
        #[arg(long, value_name = "NAME", conflicts_with_all = ["can", "repos"])]
        group: Vec<String>,
        /// Actions of a scoped account: pull, create, push or delete (repeatable)
        #[arg(long, value_name = "ACTION", value_parser = verb, value_delimiter = ',', requires = "repos")]
        can: Vec<Verb>,
        /// Repositories of a scoped account, such as 'team-a/**' (repeatable)
        #[arg(long, value_name = "PATTERN", value_delimiter = ',', requires = "can")]
        repos: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Generate a new secret; the previous one stays valid for the overlap period
    Rotate {
        /// Name of the robot account
        #[arg(value_parser = existing_name)]
        name: String,
        /// How long the previous secret stays valid; use 0s if it has leaked
        #[arg(long, value_name = "TIME", default_value = "24h")]
        overlap: String,
        /// Lifetime of the new secret, or `never` [default: the same as the previous secret]
        #[arg(long, value_name = "TIME")]
        expires: Option<String>,
        /// Replace the account's groups (repeatable) [default: keep the groups]
        #[arg(long, value_name = "NAME")]
        group: Vec<String>,
        /// Remove the account from all groups
        #[arg(long, conflicts_with = "group")]
        no_groups: bool,
        #[command(flatten)]
        common: Common,
    },
    /// List robot accounts and when their secrets expire
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Immediately reject an account's secrets and tokens, even if a declaration supplies the secrets again
    #[command(after_help = "This cannot be undone. The account works again once it has a new secret.")]
    Disable {
        /// Name of the robot account
        #[arg(value_parser = existing_name)]
        name: String,
        #[command(flatten)]
        common: Common,
    },
    /// Print a new secret for a declared robot account, without a server
    GenerateSecret,
    /// Delete a robot account and immediately revoke its secrets and tokens
    Delete {
        /// Name of the robot account
        #[arg(value_parser = existing_name)]
        name: String,
        #[command(flatten)]
        common: Common,
    },
}

fn name(text: &str) -> Result<String, &'static str> {
    let name = Some(text.strip_prefix(ROBOT_PREFIX).unwrap_or(text)).filter(|name| is_valid_name(name));
    name.map(str::to_owned).ok_or("expected at most 64 lower-case letters, digits, '.', '_' and '-'")
}

fn existing_name(text: &str) -> Result<String, &'static str> {
    match text.strip_prefix(ROBOT_PREFIX).unwrap_or(text) {
        scoped if is_scoped_name(scoped) => Ok(scoped.to_owned()),
        _ => name(text),
    }
}

impl Robot {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Robot::Create { name, expires, group, can, repos, common } => {
                let request = RobotRequest {
                    expires,
                    groups: Some(group),
                    overlap: None,
                    can: given(can),
                    repos: given(repos),
                };
                print_secret(&common.call(Call::json(CreateRobot { name }, &request))?, &common)
            }
            Robot::Rotate { name, overlap, expires, group, no_groups, common } => {
                let groups = Some(group).filter(|groups| no_groups || !groups.is_empty());
                let request =
                    RobotRequest { expires, groups, overlap: Some(overlap), ..RobotRequest::default() };
                let rotated = common.call(Call::json(RotateRobotSecret { name }, &request))?;
                Failure::if_unconfirmed(&rotated.unconfirmed, print_secret(&rotated, &common))
            }
            Robot::List { common } => {
                let list: RobotList = common.call(ListRobots {})?;
                let printed = common.print(&list, table);
                let stale = || {
                    Failure::Unavailable(
                        "no quorum: this is the last known list of robot accounts".to_owned(),
                    )
                };
                if list.stale { Err(stale().after(printed)) } else { printed }
            }
            Robot::GenerateSecret => print_line(&format_secret(rand::random())),
            Robot::Disable { name, common } => {
                let done = common.call(DisableRobot { name })?;
                done.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
                let printed = common.print(&done, |done| {
                    format!("disabled {} until it has a new secret", done.name.as_deref().unwrap_or_default())
                });
                Failure::if_unconfirmed(&done.unconfirmed, printed)
            }
            Robot::Delete { name, common } => {
                let done = common.call(DeleteRobot { name: name.clone() })?;
                done.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
                let printed = common.print(&done, |done| {
                    format!(
                        "deleted {}",
                        done.name.clone().unwrap_or_else(|| format!("{ROBOT_PREFIX}{name}"))
                    )
                });
                Failure::if_unconfirmed(&done.unconfirmed, printed)
            }
        }
    }
}

/// Prints only the secret to standard output, so that it can be piped.
fn print_secret(new: &RobotSecretResponse, common: &Common) -> Result<(), Failure> {
    if common.output == Output::Table {
        let robot = &new.robot;
        let ends = robot
            .expires_at
            .as_ref()
            .map_or_else(|| "never expires".to_owned(), |at| format!("expires at {at}"));
        note(&format!("this is the secret of {}; it {ends} and will not be shown again", robot.name));
        robot
            .previous_until
            .iter()
            .for_each(|until| note(&format!("the previous secret is valid until {until}")));
        new.warnings.iter().for_each(|warning| note(&format!("warning: {}", escape(warning))));
    }
    common.print(new, |new| new.secret.clone())
}

fn table(list: &RobotList) -> String {
    let mut unscoped = Table::new([
        "NAME",
        "GROUPS",
        "EXPIRES",
        "OLD SECRET UNTIL",
        "CREATED BY",
        "SECRET ISSUED TO",
        "SOURCE",
    ])
    .times(&["EXPIRES", "OLD SECRET UNTIL"])
    .droppable(&["CREATED BY", "SOURCE", "SECRET ISSUED TO", "OLD SECRET UNTIL"]);
    let mut scoped = Table::new(["NAME", "PERMISSIONS", "EXPIRES", "OLD SECRET UNTIL", "SECRET ISSUED TO"])
        .times(&["EXPIRES", "OLD SECRET UNTIL"])
        .droppable(&["SECRET ISSUED TO", "OLD SECRET UNTIL"]);
    for one in &list.robots {
        let expires = one.expires_at.as_deref().unwrap_or("never");
        let expires = match (one.disabled, one.expired) {
            (true, _) => "disabled".to_owned(),
            (_, true) => format!("{expires} (expired)"),
            _ => expires.to_owned(),
        };
        let (name, until) = (one.name.clone(), one.previous_until.clone().unwrap_or_default());
        match &one.scoped {
            None => {
                let recipient = escape(one.secret_issued_to.as_deref().unwrap_or("unknown")).into();
                unscoped.row([
                    name,
                    one.groups.join(", "),
                    expires,
                    until,
                    escape(&one.created_by).into(),
                    recipient,
                    escape(one.source.as_deref().unwrap_or_default()).into(),
                ])
            }
            Some(it) => scoped.row([
                name,
                describe(&it.can, &it.repos),
                expires,
                until,
                escape(&it.secret_issued_to).into(),
            ]),
        }
    }
    let advice: Vec<String> = list.robots.iter().filter_map(advice).collect();
    let parts = [unscoped.unless_empty(), scoped.unless_empty(), advice.join("\n")];
    let parts: Vec<String> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    if parts.is_empty() { "no robot accounts".to_owned() } else { parts.join("\n\n") }
}

fn advice(robot: &RobotAccount) -> Option<String> {
    if robot.scoped.as_ref().is_some_and(|it| it.unmanaged) {
        return Some(format!("{} has no access: no rule lets anyone manage its repositories", robot.name));
    }
    let reason = robot.reason_to_rotate().map(escape);
    if robot.scoped.as_ref().is_some_and(|it| it.partly_managed) {
        let reason = reason.map(|reason| format!("; {reason}")).unwrap_or_default();
        return Some(format!(
            "you manage only some repositories of {}, so you can delete it but not rotate it{reason}",
            robot.name
        ));
    }
    Some(format!("rotate {}: {}", robot.name, reason?))
}
