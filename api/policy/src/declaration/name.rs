//! The names of declared objects, such as `robot/ci`.

use std::fmt;
use std::str::FromStr;

use trow_api_spec::UpstreamImage;
use trow_raft_state::{PolicyKind, PolicyRow, StateError, View};

use crate::access::{ROBOT_PREFIX, is_valid_name};
use crate::image_policy::check_name;

/// A policy that administrators write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PolicyName {
    /// The access policy.
    Access,
    /// The image policy.
    Image,
    /// The retention policy.
    Retention,
    /// The replication policy.
    Replication,
}

impl PolicyName {
    /// All policies.
    pub const ALL: [PolicyName; 4] = [Self::Access, Self::Image, Self::Retention, Self::Replication];

    /// Returns the name in a declaration.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Access => "access",
            Self::Image => "image",
            Self::Retention => "retention",
            Self::Replication => "replication",
        }
    }

    /// Returns the CLI command that manages the policy.
    pub fn command(self) -> &'static str {
        if self == Self::Image { "policy" } else { self.as_str() }
    }

    /// Returns the kind in the metadata store.
    pub fn kind(self) -> PolicyKind {
        match self {
            Self::Access => PolicyKind::Access,
            Self::Image => PolicyKind::Policy,
            Self::Retention => PolicyKind::Retention,
            Self::Replication => PolicyKind::Replication,
        }
    }

    /// Returns the current revision.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn current(self, view: &View) -> Result<Option<PolicyRow>, StateError> {
        match self {
            Self::Access => view.access(),
            Self::Image => view.policy(),
            Self::Retention => view.retention(),
            Self::Replication => view.replication(),
        }
    }

    /// Returns the policy that a file with this name contains, such as `access.yaml`.
    pub fn of_file(file: &str) -> Option<PolicyName> {
        let (stem, extension) = file.rsplit_once('.')?;
        Self::parse(stem).filter(|_| ["yaml", "yml", "json"].contains(&extension))
    }

    fn parse(text: &str) -> Option<PolicyName> {
        Self::ALL.into_iter().find(|name| name.as_str() == text)
    }
}

impl fmt::Display for PolicyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An object that can be declared. Its text is the key of its owner's record, and must never change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectName {
    /// `policy/NAME`.
    Policy(PolicyName),
    /// `robot/NAME`, without the prefix of robot accounts.
    Robot(String),
    /// `trust-root/NAME`.
    TrustRoot(String),
    /// `pin/IMAGE`.
    Pin(UpstreamImage),
}

impl ObjectName {
    /// Returns the field of a declaration that contains the object.
    pub fn field(&self) -> String {
        match self {
            Self::Policy(name) => format!("policies.{name}"),
            Self::Robot(_) => "robots".to_owned(),
            Self::TrustRoot(_) => "policies.trustRoots".to_owned(),
            Self::Pin(_) => "policies.pins".to_owned(),
        }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Policy(name) => write!(f, "policy/{name}"),
            Self::Robot(name) => write!(f, "robot/{name}"),
            Self::TrustRoot(name) => write!(f, "trust-root/{name}"),
            Self::Pin(image) => write!(f, "pin/{image}"),
        }
    }
}

impl FromStr for ObjectName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let name = match text.split_once('/') {
            Some(("policy", name)) => PolicyName::parse(name).map(Self::Policy),
            Some(("robot", name)) => robot_name(name).map(Self::Robot),
            Some(("trust-root", name)) => check_name(name).ok().map(|()| Self::TrustRoot(name.to_owned())),
            Some(("pin", image)) => image.parse().ok().map(Self::Pin),
            _ => None,
        };
        name.ok_or("expected policy/NAME, robot/NAME, trust-root/NAME or pin/IMAGE")
    }
}

/// Returns the name of an unscoped robot account without its optional prefix, if it is valid.
pub(super) fn robot_name(text: &str) -> Option<String> {
    Some(text.strip_prefix(ROBOT_PREFIX).unwrap_or(text))
        .filter(|name| is_valid_name(name))
        .map(str::to_owned)
}
