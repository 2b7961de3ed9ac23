//! Principals: the callers that a rule or a group refers to.

use std::fmt;
use std::str::FromStr;

use trow_raft_types::request::within;

use super::caller::{Caller, ROBOT_PREFIX, is_plain_name};

/// An entry of a rule's `who` list, or a member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Who {
    /// Every caller, authenticated or anonymous.
    Anyone,
    /// Every user in `auth.htpasswd`.
    Users,
    User(String),
    /// A robot account, by its prefixed name.
    Robot(String),
    Group(String),
    /// Tokens from an OIDC provider whose subject matches the pattern.
    Subject {
        issuer: String,
        pattern: String,
    },
    /// Tokens from an OIDC provider that match all of these claims.
    Claims {
        issuer: String,
        claims: Vec<(String, String)>,
    },
}

impl Who {
    /// Returns the name of the OIDC provider, if the principal matches tokens.
    pub(super) fn issuer(&self) -> Option<&str> {
        match self {
            Who::Subject { issuer, .. } | Who::Claims { issuer, .. } => Some(issuer),
            _ => None,
        }
    }

    /// Returns whether `caller` has an OIDC token that this principal matches. Other callers are looked up by name.
    pub(super) fn names_holder(&self, caller: &Caller) -> bool {
        let Caller::Issued(issued) = caller else { return false };
        let (issuer, subject) = issued.issuer_and_subject();
        let has = |(claim, pattern): &(String, String)| {
            issued.claims.iter().any(|(name, value)| name == claim && within(pattern, value))
        };
        match self {
            _ if self.issuer() != Some(issuer) => false,
            Who::Subject { pattern, .. } => within(pattern, subject),
            Who::Claims { claims, .. } => claims.iter().all(has),
            _ => false,
        }
    }
}

impl FromStr for Who {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Who, &'static str> {
        let plain = |name: &str| match is_plain_name(name) {
            true => Ok(name.to_owned()),
            false => Err("the name must be at most 64 lower-case letters, digits, '.', '_' and '-'"),
        };
        match text.split_once(':') {
            _ if text.is_empty() || text.len() > 512 || text.chars().any(char::is_control) => {
                Err("a name must have 1 to 512 bytes and no control characters")
            }
            Some(("group", name)) => plain(name).map(Who::Group),
            Some((_, "")) => Err("specify a subject after the issuer, or * for all"),
            Some((issuer, pattern)) => {
                Ok(Who::Subject { issuer: plain(issuer)?, pattern: pattern.to_owned() })
            }
            None => match text {
                "anyone" => Ok(Who::Anyone),
                "users" => Ok(Who::Users),
                Caller::ADMIN => Err("the admin token has all permissions and needs no rule"),
                Caller::ANONYMOUS => {
                    Err("use `anyone`, which matches both anonymous and authenticated clients")
                }
                _ if text.contains('*') => {
                    Err("* is only valid after an issuer name: use `users`, `anyone` or a group")
                }
                _ if text.contains(char::is_whitespace) => {
                    Err("a name must not contain spaces: separate names with commas")
                }
                _ => match text.strip_prefix(ROBOT_PREFIX) {
                    Some(name) => plain(name).map(|_| Who::Robot(text.to_owned())),
                    None => Ok(Who::User(text.to_owned())),
                },
            },
        }
    }
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Who::Anyone => f.write_str("anyone"),
            Who::Users => f.write_str("users"),
            Who::User(name) | Who::Robot(name) => f.write_str(name),
            Who::Group(name) => write!(f, "group:{name}"),
            Who::Subject { issuer, pattern } => write!(f, "{issuer}:{pattern}"),
            Who::Claims { issuer, claims } => {
                let claims: Vec<String> =
                    claims.iter().map(|(name, value)| format!("{name}={value}")).collect();
                write!(f, "{issuer} with {}", claims.join(", "))
            }
        }
    }
}
