//! `trow logout`.

use clap::Args;
use trow_api_admin::endpoints::access::EndOwnLogins;
use url::Url;

use super::docker;
use crate::client::credentials::Credentials;
use crate::client::logins::{Logins, SavedLogin};
use crate::client::server::Connection;
use crate::client::{address, block_on};
use crate::failure::Failure;
use crate::output::{note, print_line};

/// `trow logout`.
#[derive(Debug, Args)]
pub struct Logout {
    /// Host or URL of the registry [default: the server of the last login]
    #[arg(env = "TROW_SERVER")]
    server: Option<String>,
    /// The same as SERVER, as other commands write it
    #[arg(long = "server", value_name = "URL", hide = true)]
    server_flag: Option<String>,
    /// Remove the logins to all servers
    #[arg(long)]
    all: bool,
    /// First end all your logins and console sessions on every machine; personal access tokens stay valid
    #[arg(long)]
    revoke: bool,
}

impl Logout {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let mut logins = Logins::load()?;
        let is_selected = |url: &Url| match self.server_flag.as_ref().or(self.server.as_ref()) {
            _ if self.all => true,
            Some(text) if text.contains("://") => {
                Url::parse(text).is_ok_and(|it| it.origin() == url.origin())
            }
            Some(host) => {
                Url::parse(&format!("{}://{host}", url.scheme())).is_ok_and(|it| it.origin() == url.origin())
            }
            None => logins.current().as_ref() == Some(url),
        };
        let selected: Vec<Url> = logins.servers().filter(is_selected).collect();
        match (selected.is_empty(), self.revoke) {
            (true, true) => {
                return Err(Failure::Failed("no such login is saved: run `trow login` first".to_owned()));
            }
            (true, false) => return print_line("no such login is saved"),
            (false, _) => {}
        }
        let mut failures = Vec::new();
        for url in &selected {
            let Some(login) = logins.find(url).cloned() else { continue };
            match if self.revoke { revoke(url, &login) } else { Ok(()) } {
                Ok(()) => {}
                Err(unconfirmed @ Failure::Unconfirmed(_)) => failures.push(unconfirmed),
                // The login is kept, so that the command can be repeated.
                Err(failure) => {
                    note(&format!("your logins to {} were not ended", address::display(url)));
                    failures.push(failure);
                    continue;
                }
            }
            if login.in_docker {
                docker::log_out(url, &login.token);
            }
            logins.remove(url);
            logins.save()?;
            let place = if self.revoke { " on every machine; personal access tokens stay valid" } else { "" };
            print_line(&format!("logged out of {}{place}", address::display(url)))?;
        }
        failures.into_iter().next().map_or(Ok(()), Err)
    }
}

fn revoke(url: &Url, login: &SavedLogin) -> Result<(), Failure> {
    let connection = Connection {
        base: url.clone(),
        ca_file: login.ca_file.clone(),
        tls_server_name: login.tls_server_name.clone(),
        credentials: Some(Credentials::login_token(login.token.clone())),
        default_token: None,
        is_saved: true,
    };
    let client = connection.client()?;
    let done = block_on(async { Ok(client.call(EndOwnLogins {}).await?) })?;
    done.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
    Failure::if_unconfirmed(&done.unconfirmed, Ok(()))
}
