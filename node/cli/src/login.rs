//! `trow login`.

mod browser;
mod docker;
mod logout;
mod prompt;

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::Args;
use serde_json::json;
use trow_api_admin::endpoints::access::GetIdentity;
use trow_api_admin::endpoints::sso::GetLoginOptions;
use trow_api_admin::text::human_duration;
use url::Url;

use super::client::credentials::Credentials;
use super::client::logins::{Logins, SavedLogin};
use super::client::server::{Connection, server_name};
use super::client::{ClientError, address, block_on};
use super::escape::escape;
use super::failure::Failure;
use super::output::{Output, note, print_json, print_line};
use browser::Proof;
pub use logout::Logout;

/// The longest lifetime that is recorded for a token, in seconds.
const LIFETIME_MAX: u64 = 100 * 365 * 24 * 3600;

/// `trow login`.
#[derive(Debug, Args)]
#[command(after_help = "\
If the registry has single sign-on and no name is given, you log in with a browser and paste the code that it shows. \
Docker is then logged in too, if it is installed.

The server, its CA file and a login token are saved in ~/.config/trow/logins.json. The password is not saved. The \
token is valid for auth.session_ttl, 12 hours by default.

If standard input is not a terminal, it holds the name and the password on two lines, or only the password with --user.")]
pub struct Login {
    /// Host or URL of the registry, such as registry.example.com [default: the server of the last login]
    #[arg(env = "TROW_SERVER")]
    server: Option<String>,
    /// The same as SERVER, as other commands write it
    #[arg(long = "server", value_name = "URL", hide = true)]
    server_flag: Option<String>,
    /// Name of a user or robot account, or `admin` for the admin token
    #[arg(long, short, value_name = "NAME", alias = "username")]
    user: Option<String>,
    /// Read the password from standard input even if that is a terminal
    #[arg(long)]
    password_stdin: bool,
    /// Print the login token, which other clients accept as a password
    #[arg(long)]
    print: bool,
    /// Do not run `docker login` after a login with the browser
    #[arg(long)]
    no_docker: bool,
    /// Allow the password and the token to be sent over plain HTTP to another machine
    #[arg(long)]
    insecure: bool,
    /// PEM file with the CA or server certificate to trust, now and in later commands
    #[arg(long, value_name = "FILE", env = "TROW_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// Name to verify in the server's certificate, now and in later commands
    #[arg(long, value_name = "NAME", env = "TROW_TLS_SERVER_NAME", value_parser = server_name)]
    tls_server_name: Option<String>,
    /// Output format
    #[arg(long, short, default_value = "table")]
    output: Output,
}

impl Login {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let logins = Logins::load()?;
        let base = self.base(&logins)?;
        let previous = logins.find(&base).cloned();
        let insecure = self.insecure || previous.as_ref().is_some_and(|login| login.insecure);
        let server = address::display(&base);
        if address::is_exposed(&base) && !insecure {
            return Err(Failure::Usage(format!(
                "the password would be sent to {server} unencrypted: use https://, or allow this with --insecure"
            )));
        }
        let ca_file = self.ca_file.as_ref().map(std::path::absolute).transpose();
        let ca_file = ca_file.map_err(|error| Failure::Usage(format!("--ca-file: {error}")))?;
        let connection = Connection {
            base: base.clone(),
            ca_file: ca_file.or_else(|| previous.as_ref()?.ca_file.clone()),
            tls_server_name: self
                .tls_server_name
                .clone()
                .or_else(|| previous.as_ref()?.tls_server_name.clone()),
            credentials: None,
            default_token: None,
            is_saved: false,
        };
        let last_user = previous.as_ref().map(|login| login.user.as_str());
        let proof = self.read_proof(connection.clone(), last_user)?;
        let in_docker = matches!(proof, Proof::Code(..)) && !self.no_docker;
        let (user, token, seconds) = exchange(connection.clone(), proof)?;
        let expires_at =
            humantime::format_rfc3339_seconds(SystemTime::now() + Duration::from_secs(seconds)).to_string();
        let mut result = json!({ "server": server, "name": user, "expires_at": expires_at });
        let summary =
            format!("logged in to {server} as {} for {}", escape(&user), human_duration(seconds * 1000));
        let Connection { ca_file, tls_server_name, .. } = connection;
        // Another login may have been saved while the user was typing.
        let mut logins = Logins::load()?;
        logins.insert(
            &base,
            SavedLogin {
                user,
                token: token.clone(),
                expires_at,
                ca_file,
                tls_server_name,
                insecure,
                in_docker,
            },
        );
        logins.save()?;
        warn_if_overridden(&base);
        if in_docker {
            docker::log_in(&base, &token);
        }
        match self.output {
            Output::Json if self.print => {
                result["token"] = token.into();
                print_json(&result)
            }
            Output::Json => print_json(&result),
            Output::Table if self.print => {
                note(&summary);
                print_line(&token)
            }
            Output::Table => print_line(&summary),
        }
    }

    /// A host without a scheme uses HTTPS, unless it is on loopback without TLS flags or `--insecure` is set.
    fn base(&self, logins: &Logins) -> Result<Url, Failure> {
        let Some(text) = self.server_flag.as_ref().or(self.server.as_ref()) else {
            let why = "specify the registry, as in `trow login registry.example.com`";
            return logins.current().ok_or_else(|| Failure::Usage(why.to_owned()));
        };
        if text.contains('@') {
            return Err(Failure::Usage(
                "SERVER must not contain a name or a password: use --user".to_owned(),
            ));
        }
        let text = without_console_path(text);
        if text.contains("://") {
            return address::parse("SERVER", text);
        }
        let [secure, plain] =
            ["https", "http"].map(|scheme| address::parse("SERVER", &format!("{scheme}://{text}")));
        let (secure, plain) = (secure?, plain?);
        let uses_tls =
            self.ca_file.is_some() || self.tls_server_name.is_some() || logins.find(&secure).is_some();
        Ok(if !uses_tls && (self.insecure || address::is_loopback(&plain)) { plain } else { secure })
    }

    /// Asks for a code from the browser if the server has single sign-on and no name is given, or else for a password.
    fn read_proof(&self, connection: Connection, last_user: Option<&str>) -> Result<Proof, Failure> {
        if self.user.is_none() && !self.password_stdin {
            let (server, client) = (connection.base.clone(), connection.client()?);
            let console = block_on(async {
                match client.call(GetLoginOptions {}).await {
                    Ok(options) => Ok(options.console),
                    // An earlier version has no such route.
                    Err(ClientError::Rejected(_)) => Ok(None),
                    Err(other) => Err(other.into()),
                }
            })?;
            if let Some(console) = console {
                return browser::read(&server, &console);
            }
        }
        let (user, password) = prompt::read(self.user.as_deref(), last_user, self.password_stdin)?;
        Ok(Proof::Password(user, password))
    }
}

/// Returns the caller's name, a login token and its lifetime in seconds.
fn exchange(connection: Connection, proof: Proof) -> Result<(String, String, u64), Failure> {
    let (client, server) = (connection.clone().client()?, address::display(&connection.base));
    let failed = |why: &str| Failure::Failed(format!("failed to log in to {server}: {why}"));
    block_on(async {
        let (login, user) = match proof {
            Proof::Password(user, password) => (client.request_login(&user, &password, true).await, user),
            Proof::Code(code, verifier) => {
                (client.redeem_code(&code, &verifier).await, "a single sign-on user".to_owned())
            }
        };
        let (token, seconds) = match login {
            Ok(Some(login)) => login,
            Ok(None) => {
                return Err(failed(
                    "it issued no login token. If it has no users, log in as admin with the admin token. If it \
                     runs an earlier version, use --token-file",
                ));
            }
            Err(ClientError::Rejected(why)) => return Err(failed(&why)),
            Err(other) => return Err(other.into()),
        };
        // A token or a code has its own name.
        let credentials = Some(Credentials::login_token(token.clone()));
        let identity = Connection { credentials, ..connection }.client()?.call(GetIdentity {}).await;
        Ok((identity.map_or(user, |identity| identity.name), token, seconds.min(LIFETIME_MAX)))
    })
}

/// Warns if later commands would not use the login.
fn warn_if_overridden(base: &Url) {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let named =
        variable("TROW_SERVER").map(|text| Url::parse(&text).is_ok_and(|url| url.origin() == base.origin()));
    let is_default = address::display(base) == address::DEFAULT;
    let cause = match (named, Credentials::default_admin_token()) {
        _ if variable("TROW_TOKEN_FILE").is_some() => "TROW_TOKEN_FILE is set".to_owned(),
        (Some(false), _) => "TROW_SERVER names another URL".to_owned(),
        (_, Some(Credentials { source, .. })) if is_default => format!("{source} is readable"),
        (None, Some(Credentials { source, .. })) => format!("{source} is readable, unless you pass --server"),
        _ => return,
    };
    note(&format_args!("warning: commands do not use this login while {cause}"));
}

/// People paste the address of a console page.
fn without_console_path(server: &str) -> &str {
    let host = server.find("://").map_or(0, |at| at + "://".len());
    let is_console =
        |at: &usize| matches!(server[at + "/ui".len()..].chars().next(), None | Some('/' | '?' | '#'));
    server[host..]
        .match_indices("/ui")
        .map(|(at, _)| host + at)
        .find(is_console)
        .map_or(server, |at| &server[..at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_a_console_page_names_its_registry() {
        for (typed, server) in [
            ("https://r.test/ui/images/a/ui/b:1", "https://r.test"),
            ("r.test:5000/proxy/ui", "r.test:5000/proxy"),
            ("https://ui/", "https://ui/"),
            ("https://r.test/uint", "https://r.test/uint"),
        ] {
            assert_eq!(without_console_path(typed), server);
        }
    }
}
