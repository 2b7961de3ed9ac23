//! `trow token`: manages personal access tokens.

use clap::Subcommand;
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::sso::{CreateToken, ListTokens, RevokeToken, RevokeUserToken};
use trow_api_admin::types::sso::{TokenRequest, TokenSummary};
use trow_api_policy::access::{Verb, is_valid_name};

use super::common::Common;
use super::failure::Failure;
use super::output::{Output, note};
use super::restriction::{describe, given, verb};
use super::table::Table;

/// `trow token`.
#[derive(Debug, Subcommand)]
pub enum Token {
    /// Create a token with your repository permissions and print it; it is shown only once
    Create {
        /// Name of the token, such as laptop
        #[arg(value_parser = name)]
        name: String,
        /// Lifetime of the token, up to auth.sso.max_token_ttl [default: 90d]
        #[arg(long, value_name = "TIME")]
        expires: Option<String>,
        /// Limit the token to these actions: pull, create, push or delete (repeatable)
        #[arg(long, value_name = "ACTION", value_parser = verb, value_delimiter = ',')]
        can: Vec<Verb>,
        /// Limit the token to these repositories, such as 'team-a/**' (repeatable)
        #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
        repos: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
    /// List your tokens, when they expire and when they were last used
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Revoke a token immediately
    #[command(alias = "delete")]
    Revoke {
        /// Name of the token
        #[arg(value_parser = name)]
        name: String,
        /// Revoke this user's token instead of your own, which requires `admin`
        #[arg(long, value_name = "USER")]
        user: Option<String>,
        #[command(flatten)]
        common: Common,
    },
}

fn name(text: &str) -> Result<String, &'static str> {
    is_valid_name(text)
        .then(|| text.to_owned())
        .ok_or("expected at most 64 lower-case letters, digits, '.', '_' and '-'")
}

impl Token {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Token::Create { name, expires, can, repos, common } => {
                let request = TokenRequest { expires, can: given(can), repos: given(repos) };
                let new = common.call(Call::json(CreateToken { name }, &request))?;
                if common.output == Output::Table {
                    let end = new.token.expires_at.as_deref().unwrap_or_default();
                    note(&format!(
                        "use this token as a password with any username; it expires at {end} and will not be shown again"
                    ));
                    new.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
                }
                common.print(&new, |new| new.secret.clone())
            }
            Token::List { common } => {
                let list = common.call(ListTokens {})?;
                Failure::if_stale(list.stale, common.print(&list, |list| table(&list.tokens)))
            }
            Token::Revoke { name, user, common } => {
                let done = match user {
                    Some(user) => common.call(RevokeUserToken { user, token: name.clone() })?,
                    None => common.call(RevokeToken { name: name.clone() })?,
                };
                done.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
                Failure::if_unconfirmed(
                    &done.unconfirmed,
                    common.print(&done, |_| format!("revoked the token {name}")),
                )
            }
        }
    }
}

pub(crate) fn table(tokens: &[TokenSummary]) -> String {
    let mut table = Table::new(["TOKEN", "LIMITED TO", "EXPIRES", "CREATED", "LAST USED"])
        .times(&["EXPIRES", "CREATED", "LAST USED"])
        .droppable(&["CREATED", "LAST USED"]);
    for token in tokens {
        let expires = token
            .expires_at
            .as_ref()
            .map(|at| if token.expired { format!("{at} (expired)") } else { at.clone() });
        table.optional_row([
            Some(token.name.clone()),
            Some(describe(&token.can, &token.repos)),
            expires,
            token.created_at.clone(),
            Some(token.last_used.as_deref().unwrap_or("none recorded").to_owned()),
        ]);
    }
    if tokens.is_empty() { "no personal access tokens".to_owned() } else { table.to_string() }
}
