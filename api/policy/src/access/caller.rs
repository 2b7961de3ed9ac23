//! The identity of a request's sender. Users, robot accounts and OIDC identities are always distinct, even if
//! their names are equal.

use std::sync::Arc;

use trow_raft_types::command::SYSTEM;

/// The prefix of robot account names.
pub const ROBOT_PREFIX: &str = "robot+";

/// The identity of a request's sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A client without credentials.
    Anonymous,
    /// A user from `auth.htpasswd`.
    User(Arc<str>),
    /// A robot account.
    Robot(Arc<RobotCaller>),
    /// A client with an OIDC token.
    Oidc(Arc<OidcCaller>),
    /// A client with the admin token.
    Admin,
}

/// An authenticated robot account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RobotCaller {
    /// The account name, including [`ROBOT_PREFIX`].
    pub name: String,
    /// The groups assigned to the account.
    pub groups: Vec<String>,
    /// The expiry of the secret that it authenticated with, in milliseconds since the Unix epoch.
    pub expires_at: Option<u64>,
}

/// A client authenticated by an OIDC token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcCaller {
    /// `<provider>:<subject>`. For Kubernetes, the subject is `<namespace>/<name>`.
    pub name: String,
    /// The token's claims that the access policy matches on. A multi-valued claim has one entry per value.
    pub claims: Vec<(String, String)>,
}

impl Caller {
    /// The user name to send when the admin token is used as a password.
    pub const ADMIN: &str = "admin";
    pub(super) const ANONYMOUS: &str = "anonymous";
    /// Reserved user names. The log uses them for the administrator, anonymous callers and nodes.
    pub const RESERVED: [&str; 3] = [Caller::ADMIN, Caller::ANONYMOUS, SYSTEM];

    /// Returns the name under which the caller's requests and changes are logged.
    pub fn name(&self) -> &str {
        match self {
            Caller::Anonymous => Caller::ANONYMOUS,
            Caller::User(name) => name,
            Caller::Robot(robot) => &robot.name,
            Caller::Oidc(issued) => &issued.name,
            Caller::Admin => Caller::ADMIN,
        }
    }
}

impl OidcCaller {
    /// Returns the provider's name in the access policy, and the subject.
    pub fn provider_and_subject(&self) -> (&str, &str) {
        self.name.split_once(':').unwrap_or_default()
    }
}

/// Returns whether `name` is valid for a robot account, a group or an OIDC provider.
pub fn is_valid_name(name: &str) -> bool {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-".contains(&b);
    name.len() <= 64 && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.bytes().all(plain)
}
