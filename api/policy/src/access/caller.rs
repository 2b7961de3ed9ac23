//! Who sends a request. A user, a robot and the holder of an issuer's token never pass for each other, whatever their names.

use std::sync::Arc;

use trow_raft_types::command::SYSTEM;

/// What the names of robots begin with.
pub const ROBOT_PREFIX: &str = "robot+";

/// Who sends a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// Somebody without credentials.
    Anonymous,
    /// A user of `auth.htpasswd`.
    User(Arc<str>),
    /// A robot.
    Robot(Arc<RobotCaller>),
    /// The holder of another issuer's token.
    Issued(Arc<IssuedCaller>),
    /// Somebody with the admin token.
    Admin,
}

/// A robot that has shown a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RobotCaller {
    /// With [`ROBOT_PREFIX`].
    pub name: String,
    /// The groups that it was put in.
    pub groups: Vec<String>,
    /// When that secret ends, in milliseconds since 1970.
    pub expires_at: Option<u64>,
}

/// The holder of another issuer's token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuedCaller {
    /// `<issuer>:<subject>`; for Kubernetes the subject is `<namespace>/<name>`.
    pub name: String,
    /// Its claims that the document asks about. One with several values is there several times.
    pub claims: Vec<(String, String)>,
}

impl Caller {
    /// The user name that goes with the admin token as a password.
    pub const ADMIN: &str = "admin";
    pub(super) const ANONYMOUS: &str = "anonymous";
    /// Names that no user may have. The log uses them for the administrator, anonymous callers and nodes.
    pub const RESERVED: [&str; 3] = [Caller::ADMIN, Caller::ANONYMOUS, SYSTEM];

    /// The name under which requests and changes are logged.
    pub fn name(&self) -> &str {
        match self {
            Caller::Anonymous => Caller::ANONYMOUS,
            Caller::User(name) => name,
            Caller::Robot(robot) => &robot.name,
            Caller::Issued(issued) => &issued.name,
            Caller::Admin => Caller::ADMIN,
        }
    }
}

impl IssuedCaller {
    /// The issuer's name in the document, and the subject.
    pub fn issuer_and_subject(&self) -> (&str, &str) {
        self.name.split_once(':').unwrap_or_default()
    }
}

/// Whether this can be the name of a robot, a group or an issuer.
pub fn is_plain_name(name: &str) -> bool {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-".contains(&b);
    name.len() <= 64 && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.bytes().all(plain)
}
