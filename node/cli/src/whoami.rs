//! `trow whoami`: shows the caller's name, groups and permissions.

use clap::Args;
use serde::Serialize;
use trow_api_admin::endpoints::access::GetIdentity;
use trow_api_admin::types::access::{Identity, IdentityKind};

use super::client::address;
use super::client::credentials::Source;
use super::client::logins::Logins;
use super::common::Common;
use super::escape::escape;
use super::failure::Failure;
use super::table::{Table, fields};

/// `trow whoami`.
#[derive(Debug, Args)]
pub struct Whoami {
    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct Report {
    server: String,
    #[serde(flatten)]
    identity: Identity,
    /// Where the credentials came from.
    credentials: Option<String>,
    /// The expiry of a saved login.
    expires_at: Option<String>,
}

impl Whoami {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (identity, connection) = (self.common.call(GetIdentity {})?, self.common.server.connection()?);
        let source = connection.sent_credentials().map(|credentials| &credentials.source);
        let logins = if source == Some(&Source::Login) { Logins::load()? } else { Logins::default() };
        let report = Report {
            server: address::display(&connection.base),
            identity,
            credentials: source.map(Source::to_string),
            expires_at: logins.find(&connection.base).map(|login| login.expires_at.clone()),
        };
        let printed = self.common.print(&report, format_report);
        match report.identity.kind {
            IdentityKind::Anonymous => {
                Err(Failure::Denied("not logged in: run `trow login`".to_owned()).after(printed))
            }
            _ => Failure::if_stale(report.identity.stale, printed),
        }
    }
}

fn format_report(Report { server, identity, credentials, expires_at }: &Report) -> String {
    let until = expires_at.as_ref().map(|at| format!(", valid until {at}")).unwrap_or_default();
    let summary = fields([
        ("name", Some(identity.name.clone())),
        ("server", Some(server.clone())),
        ("credentials", credentials.as_ref().map(|source| format!("{source}{until}"))),
        (
            "groups",
            Some(if identity.groups.is_empty() { "none".to_owned() } else { identity.groups.join(", ") }),
        ),
        ("limited to", identity.limited_to.as_ref().map(|repos| repos.join(", "))),
    ]);
    let mut table = Table::new(["PERMISSIONS", "SCOPE", "RULE"]);
    let mut row = |permissions: Vec<String>, scope: &str, rule: &str| {
        table.row([permissions.join(", "), escape(scope).into_owned(), escape(rule).into_owned()]);
    };
    for rule in &identity.rules {
        if !rule.repos.is_empty() {
            let except = if rule.except.is_empty() {
                String::new()
            } else {
                format!(", except {}", rule.except.join(", "))
            };
            row(
                rule.can.iter().map(ToString::to_string).collect(),
                &(rule.repos.join(", ") + &except),
                &rule.name,
            );
        }
        if !rule.cluster.is_empty() {
            row(rule.cluster.iter().map(ToString::to_string).collect(), "the cluster", &rule.name);
        }
    }
    match identity.rules.is_empty() {
        true => format!("{summary}\n\nno rule grants any permission: ask an administrator for access"),
        false => format!("{summary}\n\n{table}"),
    }
}
