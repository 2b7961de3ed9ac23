//! The credentials that a command sends, and where they came from.

use std::fmt;
use std::path::{Path, PathBuf};

use reqwest::RequestBuilder;
use trow_api_oci::AdminToken;
use trow_api_policy::access::robot::SECRET_PREFIX;

/// The default locations of the admin token, for `trow serve`, `trow dev` and the Debian package.
pub(super) const TOKEN_FILES: [&str; 3] =
    ["./data/cluster/admin.token", "./trow-dev/cluster/admin.token", "/var/lib/trow/cluster/admin.token"];

/// A password or a token.
#[derive(Clone)]
pub(crate) struct Credentials {
    /// The name for basic authentication. Without one, the secret is a bearer token.
    pub(super) user: Option<String>,
    pub(crate) secret: String,
    pub(crate) source: Source,
}

/// The origin of credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A token file or a password file.
    File(PathBuf),
    /// `trow login`.
    Login,
    /// Docker's configuration, or a credential helper that it names.
    Docker(PathBuf),
}

impl Credentials {
    /// Reads a file that contains a token or `NAME:SECRET`.
    pub(super) fn from_token_file(file: &Path) -> std::io::Result<Credentials> {
        let text = std::fs::read_to_string(file)?;
        // During a rotation, admin.token has two.
        let whole = text.trim_start_matches('\u{feff}').trim();
        if whole.is_empty() {
            return Err(std::io::Error::other("the file is empty"));
        }
        let text = match AdminToken::parse(&text) {
            Ok(tokens) => tokens[0],
            Err(error) if whole.contains('\n') => return Err(std::io::Error::other(error)),
            Err(_) => whole,
        };
        let (user, secret) = text.split_once(':').map_or((None, text), |(user, secret)| (Some(user), secret));
        Ok(Credentials {
            user: user.map(str::to_owned),
            secret: secret.to_owned(),
            source: Source::File(file.to_owned()),
        })
    }

    /// Returns the credentials of a login token.
    pub(crate) fn login_token(secret: String) -> Credentials {
        Credentials { user: None, secret, source: Source::Login }
    }

    /// Returns the first default admin token that is readable.
    pub(crate) fn default_admin_token() -> Option<Credentials> {
        TOKEN_FILES.iter().find_map(|file| Credentials::from_token_file(Path::new(file)).ok())
    }

    pub(super) fn authenticate(&self, request: RequestBuilder) -> RequestBuilder {
        match &self.user {
            Some(user) => request.basic_auth(user, Some(&self.secret)),
            None => request.bearer_auth(&self.secret),
        }
    }

    /// Explains that `server` rejected these credentials for the reason `why`.
    pub(super) fn rejection(&self, server: &str, why: &str) -> String {
        let may_be_admin_token =
            self.user.is_none() && !self.secret.contains('.') && !self.secret.starts_with("trow_");
        match &self.source {
            Source::File(file) if self.user.is_none() && self.secret.starts_with(SECRET_PREFIX) => format!(
                "{} has only the secret of a robot account: write it as robot+NAME:SECRET",
                file.display()
            ),
            Source::File(file) if may_be_admin_token => format!(
                "the server rejected the admin token in {}: pass the admin.token from its cluster directory with \
                 --token-file",
                file.display()
            ),
            Source::File(file) => format!("the server rejected the credentials in {}: {why}", file.display()),
            Source::Login | Source::Docker(_) => {
                format!("the server rejected {} ({why}): run `trow login {server}`", self.source)
            }
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(file) => write!(f, "{}", file.display()),
            Source::Login => f.write_str("the saved login"),
            Source::Docker(file) => write!(f, "Docker's credentials from {}", file.display()),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("source", &self.source).finish_non_exhaustive()
    }
}
