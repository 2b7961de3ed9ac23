//! The identity of a request's sender. Users, robot accounts and OIDC identities are always distinct, even if
//! their names are equal.

use std::sync::Arc;

use trow_raft_types::command::SYSTEM;

use super::Restriction;
use super::teams::TeamScope;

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
    /// A person who has logged in with the OIDC provider that has `login`.
    Sso(Arc<OidcCaller>),
    /// A client with a single sign-on user's personal access token.
    PersonalToken(Arc<PersonalTokenCaller>),
    /// A robot account that a team manages.
    ScopedRobot(Arc<ScopedRobotCaller>),
    /// A Kubernetes node with the secret that Trow generates for the chart's mirror.
    Mirror,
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

/// An authenticated scoped robot account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScopedRobotCaller {
    /// The account name, including [`ROBOT_PREFIX`] and the scope.
    pub name: String,
    /// The scopes in which the account was created.
    pub scopes: Vec<TeamScope>,
    /// The permissions that are stored with the account.
    pub restriction: Restriction,
    /// The expiry of the secret that it authenticated with, in milliseconds since the Unix epoch.
    pub expires_at: u64,
}

/// A client authenticated by a personal access token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PersonalTokenCaller {
    /// The user who created the token.
    pub owner: Arc<OidcCaller>,
    /// The token's name.
    pub name: String,
    /// The part of the owner's permissions that the token has.
    pub restriction: Restriction,
    /// The token's expiry, in milliseconds since the Unix epoch.
    pub expires_at: u64,
}

/// An identity at an OIDC provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcCaller {
    /// `<provider>:<subject>`. For Kubernetes, the subject is `<namespace>/<name>`. For a single sign-on user,
    /// it is the username.
    pub name: String,
    /// The token's claims that the access policy matches on. A multi-valued claim has one entry per value.
    pub claims: Vec<(String, String)>,
}

impl Caller {
    /// The user name to send when the admin token is used as a password.
    pub const ADMIN: &str = "admin";
    /// The name of [`Caller::Mirror`]. No user can have it, because it contains a colon.
    pub const MIRROR: &str = "system:mirror";
    pub(super) const ANONYMOUS: &str = "anonymous";
    /// Reserved user names. The log uses them for the administrator, anonymous callers and nodes.
    pub const RESERVED: [&str; 3] = [Caller::ADMIN, Caller::ANONYMOUS, SYSTEM];

    /// Returns the name under which the caller's requests and changes are logged.
    pub fn name(&self) -> &str {
        match self {
            Caller::Anonymous => Caller::ANONYMOUS,
            Caller::User(name) => name,
            Caller::Robot(robot) => &robot.name,
            Caller::ScopedRobot(robot) => &robot.name,
            Caller::Oidc(issued) | Caller::Sso(issued) => &issued.name,
            Caller::PersonalToken(token) => &token.owner.name,
            Caller::Mirror => Caller::MIRROR,
            Caller::Admin => Caller::ADMIN,
        }
    }

    /// Returns the name of the personal access token that the caller used.
    pub fn token_name(&self) -> Option<&str> {
        if let Caller::PersonalToken(token) = self { Some(&token.name) } else { None }
    }

    /// Returns the limit on the permissions of a personal access token or a scoped robot account.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn restriction(&self) -> Option<&Restriction> {
        match self {
            Caller::PersonalToken(token) => Some(&token.restriction),
            Caller::ScopedRobot(robot) => Some(&robot.restriction),
            Caller::Anonymous
            | Caller::User(_)
            | Caller::Robot(_)
            | Caller::Oidc(_)
            | Caller::Sso(_)
            | Caller::Mirror
            | Caller::Admin => None,
        }
    }

    /// Returns whether a person is using their own password or session. Only they can use `manage`.
    pub fn is_person(&self) -> bool {
        matches!(self, Caller::User(_) | Caller::Sso(_))
    }

    /// Returns the identity that the rules for an OIDC provider are matched against.
    pub(super) fn oidc_identity(&self) -> Option<&OidcCaller> {
        match self {
            Caller::Oidc(issued) | Caller::Sso(issued) => Some(issued),
            Caller::PersonalToken(token) => Some(&token.owner),
            Caller::Anonymous
            | Caller::User(_)
            | Caller::Robot(_)
            | Caller::ScopedRobot(_)
            | Caller::Mirror
            | Caller::Admin => None,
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
