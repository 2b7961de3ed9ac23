//! `trow robot`: manages robot accounts.

use clap::Subcommand;
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::access::ListRobots;
use trow_api_admin::endpoints::access::{CreateRobot, DeleteRobot, RotateRobotSecret};
use trow_api_admin::types::access::{RevocationResponse, RobotList, RobotRequest, RobotSecretResponse};
use trow_api_policy::access::{ROBOT_PREFIX, is_valid_name};

use super::common::Common;
use super::failure::Failure;
use super::output::{Output, note};
use super::table::Table;

/// `trow robot`.
#[derive(Debug, Subcommand)]
pub enum Robot {
    /// Create the robot account robot+NAME and print its secret, which is shown only once
    Create {
        /// Name of the robot account
        #[arg(value_parser = name)]
        name: String,
        /// Lifetime of the secret, such as 90d, or `never`
        #[arg(long, value_name = "TIME")]
        expires: String,
        /// Access policy group to add the account to (repeatable)
        #[arg(long, value_name = "NAME")]
        group: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Generate a new secret; the previous one stays valid for the overlap period
    Rotate {
        /// Name of the robot account
        #[arg(value_parser = name)]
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
    /// Delete a robot account and immediately revoke its secrets and tokens
    Delete {
        /// Name of the robot account
        #[arg(value_parser = name)]
        name: String,
        #[command(flatten)]
        common: Common,
    },
}

fn name(text: &str) -> Result<String, &'static str> {
    let name = Some(text.strip_prefix(ROBOT_PREFIX).unwrap_or(text)).filter(|name| is_valid_name(name));
    name.map(str::to_owned).ok_or("expected at most 64 lower-case letters, digits, '.', '_' and '-'")
}

impl Robot {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Robot::Create { name, expires, group, common } => {
                let request = RobotRequest { expires: Some(expires), groups: Some(group), overlap: None };
                print_secret(&common.call(Call::json(CreateRobot { name }, &request))?, &common)
            }
            Robot::Rotate { name, overlap, expires, group, no_groups, common } => {
                let groups = Some(group).filter(|groups| no_groups || !groups.is_empty());
                let request = RobotRequest { expires, groups, overlap: Some(overlap) };
                print_secret(&common.call(Call::json(RotateRobotSecret { name }, &request))?, &common)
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
            Robot::Delete { name, common } => {
                let done: RevocationResponse = common.call(DeleteRobot { name: name.clone() })?;
                done.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
                common.print(&done, |_| format!("deleted {ROBOT_PREFIX}{name}"))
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
        new.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
    }
    common.print(new, |new| new.secret.clone())
}

fn table(list: &RobotList) -> String {
    let mut table = Table::new(["NAME", "GROUPS", "EXPIRES", "OLD SECRET UNTIL", "CREATED BY"]);
    for one in &list.robots {
        let expires = one.expires_at.as_deref().unwrap_or("never");
        let expires = if one.expired { format!("{expires} (expired)") } else { expires.to_owned() };
        let until = one.previous_until.clone().unwrap_or_default();
        table.row([one.name.clone(), one.groups.join(", "), expires, until, one.created_by.clone()]);
    }
    if list.robots.is_empty() { "no robot accounts".to_owned() } else { table.to_string() }
}
