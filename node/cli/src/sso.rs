//! `trow sso`: lists, blocks, expires and deletes single sign-on users.

use clap::{Args, Subcommand};
use trow_api_admin::endpoints::sso::{
    BlockSsoUser, DeleteSsoUser, ExpireSsoUser, ExpireUncheckedUsers, GetSsoUser, ListSsoUsers,
    UnblockSsoUser,
};
use trow_api_admin::text::pluralize;
use trow_api_admin::types::sso::{ExpiredUsers, SsoUserChange, SsoUserDetails, SsoUserList, SsoUserSummary};

use super::common::Common;
use super::escape::escape;
use super::failure::Failure;
use super::output::note;
use super::table::{Table, fields};
use super::token;

const BLOCK_HELP: &str = "\
This also disables each secret that the user received for a robot account that can do more than pull. The other \
secrets keep working, so that Pods keep running.

Exit codes: 1 the user is blocked, but knows a secret that still works; 5 a member has not confirmed the block.";

/// `trow sso`.
#[derive(Debug, Subcommand)]
pub enum Sso {
    /// List the users who have logged in, with their state and groups
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Show a user's claims and tokens, and the robot accounts whose secret they received
    Show(UserArguments),
    /// End a user's sessions, delete their personal access tokens and reject their logins
    #[command(after_help = BLOCK_HELP)]
    Block {
        #[command(flatten)]
        arguments: UserArguments,
        /// List the robot accounts whose secret the user received, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Let a blocked user log in again
    Unblock(UserArguments),
    /// End a user's sessions, and stop their personal access tokens until they log in again
    Expire {
        /// Name of the user, with or without the provider's prefix
        #[arg(required_unless_present = "unchecked")]
        user: Option<String>,
        /// Expire every user who has working credentials but cannot be rechecked, as after a restore
        #[arg(long, conflicts_with = "user")]
        unchecked: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Delete a user with their sessions, tokens and any block, which releases the name
    Delete(UserArguments),
}

/// The arguments of a command for one user.
#[derive(Debug, Args)]
pub struct UserArguments {
    /// Name of the user, with or without the provider's prefix
    user: String,
    #[command(flatten)]
    common: Common,
}

impl Sso {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Sso::List { common } => {
                let list = common.call(ListSsoUsers {})?;
                Failure::if_stale(list.stale, common.print(&list, table))
            }
            Sso::Show(UserArguments { user, common }) => {
                let details = common.call(GetSsoUser { user })?;
                Failure::if_stale(details.stale, common.print(&details, format_details))
            }
            Sso::Block { arguments: UserArguments { user, common }, dry_run } => {
                let change = common.call(BlockSsoUser { user, dry_run })?;
                let printed =
                    report(&change, if dry_run { "dry run: would have blocked" } else { "blocked" }, &common);
                if dry_run || change.robots.is_empty() {
                    return printed;
                }
                let count = pluralize(change.robots.len() as u64, "robot account");
                let why = format!(
                    "the user is blocked, but can still pull with {count}: rotate them, and repeat this command"
                );
                Err(Failure::Failed(why))
            }
            Sso::Delete(UserArguments { user, common }) => {
                report(&common.call(DeleteSsoUser { user })?, "deleted", &common)
            }
            Sso::Expire { user: Some(user), common, .. } => {
                report(&common.call(ExpireSsoUser { user })?, "expired", &common)
            }
            Sso::Expire { user: None, common, .. } => {
                let done = common.call(ExpireUncheckedUsers {})?;
                done.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
                Failure::if_unconfirmed(&done.unconfirmed, common.print(&done, format_expired))
            }
            Sso::Unblock(UserArguments { user, common }) => {
                let change = common.call(UnblockSsoUser { user })?;
                change.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
                common.print(&change, |change| format!("unblocked {}", escape(&change.name)))
            }
        }
    }
}

fn report(change: &SsoUserChange, done: &str, common: &Common) -> Result<(), Failure> {
    change.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
    let section = |robots: &[String], what: &str| match robots {
        [] => String::new(),
        _ => format!(
            "\n\n{what}. Replace each with `trow robot rotate NAME --overlap 0s`:\n  {}",
            robots.join("\n  ")
        ),
    };
    let disabled = section(
        &change.disabled_robots,
        "The block disables the secrets that this user received for these robot accounts",
    );
    let received =
        section(&change.robots, "This user received the secrets of these robot accounts, which still work");
    let unknown = section(
        &change.robots_with_unknown_recipient,
        "This user created these robot accounts, and it is unknown who received their secrets",
    );
    let printed = common
        .print(change, |change| format!("{done} {}{disabled}{received}{unknown}", escape(&change.name)));
    Failure::if_unconfirmed(&change.unconfirmed, printed)
}

fn format_expired(ExpiredUsers { users, .. }: &ExpiredUsers) -> String {
    let names: String = users.iter().map(|name| format!("\n  {}", escape(name))).collect();
    match users.len() as u64 {
        0 => "every user with a working login or token has a refresh token: nothing to expire".to_owned(),
        count => format!("expired {}, who must log in again:{names}", pluralize(count, "user")),
    }
}

fn groups(user: &SsoUserSummary) -> Option<String> {
    Some(user.groups.join(", ")).filter(|groups| !groups.is_empty())
}

fn rechecked(user: &SsoUserSummary) -> Option<String> {
    Some(if user.rechecked { "yes" } else { "no" }.to_owned())
}

fn table(list: &SsoUserList) -> String {
    let mut table =
        Table::new(["NAME", "STATE", "GROUPS", "TOKENS", "LAST LOGIN", "VALID UNTIL", "RECHECKED"])
            .times(&["LAST LOGIN", "VALID UNTIL", "RECHECKED"])
            .droppable(&["RECHECKED", "TOKENS", "GROUPS", "LAST LOGIN"]);
    for user in &list.users {
        let (name, state, tokens) = (user.name.clone(), user.state.clone(), user.token_count.to_string());
        table.optional_row([
            Some(name),
            Some(state),
            groups(user),
            Some(tokens),
            user.last_login.clone(),
            user.valid_until.clone(),
            rechecked(user),
        ]);
    }
    if list.users.is_empty() { "no single sign-on users".to_owned() } else { table.to_string() }
}

fn format_details(details: &SsoUserDetails) -> String {
    let user = &details.user;
    let summary = fields([
        ("name", Some(user.name.clone())),
        ("state", Some(user.state.clone())),
        ("suspended since", details.suspended_at.clone()),
        ("groups", groups(user).or_else(|| Some("none".to_owned()))),
        ("last login", user.last_login.clone()),
        ("valid until", user.valid_until.clone()),
        ("rechecked", rechecked(user)),
        ("has secrets of", Some(details.robots.join(", ")).filter(|robots| !robots.is_empty())),
        (
            "may have secrets of",
            Some(details.robots_with_unknown_recipient.join(", ")).filter(|robots| !robots.is_empty()),
        ),
    ]);
    let mut claims = Table::new(["CLAIM", "VALUE"]);
    for (name, values) in &details.claims {
        values.iter().for_each(|value| claims.optional_row([Some(name.clone()), Some(value.clone())]));
    }
    format!("{summary}\n\n{}\n\n{claims}", token::table(&details.tokens))
}
