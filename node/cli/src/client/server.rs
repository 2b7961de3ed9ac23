//! Selects the server and the credentials of a command.
//!
//! Flags and variables come first, then a default admin token with the default server, then the saved login, and last
//! Docker's credentials. A default admin token counts only if the server belongs to its cluster.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use clap::Args;
use rustls::pki_types::ServerName;
use trow_tls::{server_certificate, trusted_certificates};
use url::Url;

use super::credentials::Credentials;
use super::default_token::DefaultToken;
use super::logins::{Logins, SavedLogin};
use super::{Client, address, docker};
use crate::failure::Failure;

/// The help heading of the connection flags.
pub const CONNECTION: &str = "Connection";

/// The flags that say which server to call, and with which token.
#[derive(Clone, Debug, Args)]
pub struct Server {
    /// URL of any node in the cluster [default: http://127.0.0.1:5000, or the server of `trow login` if there is no
    /// token file]
    #[allow(rustdoc::bare_urls, reason = "this is help text")]
    #[arg(long, value_name = "URL", env = "TROW_SERVER", help_heading = CONNECTION)]
    server: Option<String>,
    /// File containing the admin token, NAME:SECRET of a user or robot account, or another token [default: admin.token
    /// in ./data/cluster, ./trow-dev/cluster or /var/lib/trow/cluster; then the saved login; then Docker's credentials]
    #[arg(long, value_name = "FILE", env = "TROW_TOKEN_FILE", help_heading = CONNECTION)]
    token_file: Option<PathBuf>,
    /// PEM file with the CA or server certificate to trust [default: the saved login's CA file, or the system's CAs]
    #[arg(long, value_name = "FILE", env = "TROW_CA_FILE", help_heading = CONNECTION)]
    ca_file: Option<PathBuf>,
    /// Name to verify in the server's certificate [default: the host in --server]
    #[arg(long, value_name = "NAME", env = "TROW_TLS_SERVER_NAME", value_parser = server_name, help_heading = CONNECTION)]
    tls_server_name: Option<String>,
    /// A credential helper must run only once for each command.
    #[arg(skip)]
    selected: OnceLock<Connection>,
}

/// A server, how to verify it, and what to send to it.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) base: Url,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) tls_server_name: Option<String>,
    pub(crate) credentials: Option<Credentials>,
    /// Takes precedence if the server belongs to its cluster.
    pub(crate) default_token: Option<DefaultToken>,
    /// Whether the server comes from the saved login, and not from a flag or the default.
    pub(crate) is_saved: bool,
}

pub(crate) fn server_name(text: &str) -> Result<String, &'static str> {
    ServerName::try_from(text)
        .map(|_| text.to_owned())
        .map_err(|_| "expected a host name or an address, without a port")
}

impl Server {
    /// Creates a client for the server.
    ///
    /// # Errors
    /// Fails if the address, the token file or the CA file is unusable.
    pub fn client(&self) -> Result<Client, Failure> {
        self.connection()?.clone().client()
    }

    /// Creates a client for a command that brings its own credentials. These never go to a saved server by default.
    pub(crate) fn client_with(&self, credentials: Option<Credentials>) -> Result<Client, Failure> {
        self.with_own(credentials)?.client()
    }

    pub(crate) fn connection(&self) -> Result<&Connection, Failure> {
        if let Some(selected) = self.selected.get() {
            return Ok(selected);
        }
        let selected = self.select(Credentials::default_admin_token(), Logins::load)?;
        Ok(self.selected.get_or_init(|| selected))
    }

    /// Having no credentials is not an error, because an unreachable server is the more useful failure to report.
    fn select(
        &self,
        admin_token: Option<Credentials>,
        logins: impl FnOnce() -> Result<Logins, Failure>,
    ) -> Result<Connection, Failure> {
        if let Some(file) = &self.token_file {
            let unreadable = |error| Failure::Usage(format!("--token-file {}: {error}", file.display()));
            return self.with_own(Some(Credentials::from_token_file(file).map_err(unreadable)?));
        }
        let named = self.named_or_default()?;
        let is_local = admin_token.is_some() && address::display(&named) == address::DEFAULT;
        // A broken file of logins must not keep the admin token from working.
        let logins = if is_local { logins().unwrap_or_default() } else { logins()? };
        let current = logins.current().filter(|_| self.server.is_none() && !is_local);
        let (is_saved, base) = (current.is_some(), current.unwrap_or(named));
        let saved = logins.find(&base);
        let default_token = admin_token.filter(|_| is_local || saved.is_none()).map(DefaultToken::new);
        let credentials = match saved {
            Some(login) => (login.insecure || !address::is_exposed(&base))
                .then(|| Credentials::login_token(login.token.clone())),
            None if default_token.is_none() => docker::credentials(&base),
            None => None,
        };
        Ok(Connection { is_saved, default_token, ..self.connect_to(base, saved, credentials) })
    }

    fn with_own(&self, credentials: Option<Credentials>) -> Result<Connection, Failure> {
        let (base, logins) = (self.named_or_default()?, Logins::load().unwrap_or_default());
        let saved = logins.find(&base);
        Ok(self.connect_to(base, saved, credentials))
    }

    fn named_or_default(&self) -> Result<Url, Failure> {
        address::parse("--server", self.server.as_deref().unwrap_or(address::DEFAULT))
    }

    fn connect_to(
        &self,
        base: Url,
        saved: Option<&SavedLogin>,
        credentials: Option<Credentials>,
    ) -> Connection {
        Connection {
            base,
            ca_file: self.ca_file.clone().or_else(|| saved?.ca_file.clone()),
            tls_server_name: self.tls_server_name.clone().or_else(|| saved?.tls_server_name.clone()),
            credentials,
            default_token: None,
            is_saved: false,
        }
    }
}

impl Connection {
    /// Returns the credentials that requests have.
    pub(crate) fn sent_credentials(&self) -> Option<&Credentials> {
        self.default_token.as_ref().map_or(self.credentials.as_ref(), DefaultToken::credentials)
    }

    pub(crate) fn client(self) -> Result<Client, Failure> {
        let builder = reqwest::Client::builder()
            .connect_timeout(Duration::from_secs(5))
            .timeout(Duration::from_secs(30))
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy();
        let builder = if self.ca_file.is_some()
            || self.tls_server_name.is_some()
            || self.base.scheme() == "https"
        {
            let tls = tls_config(self.ca_file.as_deref(), self.tls_server_name.clone());
            builder.tls_backend_preconfigured(tls.map_err(|why| Failure::Usage(format!("--ca-file: {why}")))?)
        } else {
            // The system may have no CA certificates.
            builder.tls_certs_only([])
        };
        let http =
            builder.build().map_err(|error| Failure::Failed(format!("create the HTTP client: {error}")))?;
        Ok(Client {
            http,
            base: self.base,
            credentials: self.credentials,
            default_token: self.default_token,
            is_saved: self.is_saved,
        })
    }
}

fn tls_config(ca_file: Option<&Path>, name: Option<String>) -> Result<rustls::ClientConfig, String> {
    let roots = ca_file.map(trusted_certificates::read).transpose()?.unwrap_or_default();
    let tls = match name.map(ServerName::try_from).transpose().map_err(|why| why.to_string())? {
        Some(name) => server_certificate::with_server_name(name, roots),
        None if roots.is_empty() => server_certificate::with_extra_roots(roots),
        None => server_certificate::with_only_roots(roots),
    };
    let mut tls = tls.map_err(|why| why.to_string())?;
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(tls)
}

#[cfg(test)]
mod tests {
    use super::super::credentials::Source;
    use super::*;

    const SAVED: &str = "https://saved.example";

    /// Returns the server and the secret that a command with these flags uses.
    fn selected(
        server: Option<&str>,
        token_file: Option<&Path>,
        has_admin_token: bool,
    ) -> (String, Option<String>) {
        let flags = Server {
            server: server.map(str::to_owned),
            token_file: token_file.map(Path::to_owned),
            ca_file: None,
            tls_server_name: None,
            selected: OnceLock::new(),
        };
        let mut logins = Logins::default();
        for (url, insecure) in
            [("http://plain.example", false), ("http://allowed.example", true), (SAVED, false)]
        {
            let [user, token, expires_at] = ["ann", "login", ""].map(str::to_owned);
            let login = SavedLogin {
                user,
                token,
                expires_at,
                ca_file: None,
                tls_server_name: None,
                insecure,
                in_docker: false,
            };
            logins.insert(&url.parse().unwrap(), login);
        }
        let admin =
            Credentials { user: None, secret: "admin".to_owned(), source: Source::File(PathBuf::new()) };
        let connection = flags.select(has_admin_token.then_some(admin), || Ok(logins)).unwrap();
        (
            address::display(&connection.base),
            connection.sent_credentials().map(|credentials| credentials.secret.clone()),
        )
    }

    fn expected(server: &str, secret: Option<&str>) -> (String, Option<String>) {
        (server.to_owned(), secret.map(str::to_owned))
    }

    #[test]
    fn a_default_admin_token_precedes_the_saved_login_but_never_goes_to_its_server() {
        assert_eq!(selected(None, None, true), expected("http://127.0.0.1:5000", Some("admin")));
        assert_eq!(selected(Some("http://other:1"), None, true), expected("http://other:1", Some("admin")));
        assert_eq!(selected(Some(SAVED), None, true), expected(SAVED, Some("login")));
        assert_eq!(selected(None, None, false), expected(SAVED, Some("login")));
    }

    #[test]
    fn a_token_file_goes_to_the_default_server_unless_one_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "own\n").unwrap();
        assert_eq!(selected(None, Some(file.path()), false), expected("http://127.0.0.1:5000", Some("own")));
        assert_eq!(selected(Some(SAVED), Some(file.path()), true), expected(SAVED, Some("own")));
    }

    #[test]
    fn a_login_token_goes_over_plain_http_only_where_that_was_allowed() {
        for (server, secret) in [
            ("http://saved.example", None),
            ("http://plain.example", None),
            ("http://allowed.example", Some("login")),
        ] {
            assert_eq!(selected(Some(server), None, false), expected(server, secret));
        }
    }
}
