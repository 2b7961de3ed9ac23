//! Principals: the callers that a rule or a group refers to.

use std::fmt;
use std::str::FromStr;

use trow_raft_types::request::wildcard_match;

use super::caller::{Caller, OidcCaller, ROBOT_PREFIX, is_valid_name};
use super::teams::TeamScope;

/// The subject for every logged-in client. A plain word could be the name of a user in an existing policy.
const AUTHENTICATED: &str = "system:authenticated";

/// An entry of a rule's `who` list, or a member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Principal {
    /// Every caller, authenticated or anonymous.
    Anyone,
    /// Every logged-in caller, except scoped robot accounts and the mirror.
    Authenticated,
    /// The Kubernetes nodes of the chart's mirror.
    Mirror,
    /// Every user in `auth.htpasswd`.
    Users,
    User(String),
    /// A robot account, by its prefixed name.
    Robot(String),
    /// The scoped robot accounts of one scope, or of all scopes.
    ScopedRobots(Option<TeamScope>),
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

impl Principal {
    /// Returns the name of the OIDC provider, if the principal matches tokens.
    pub(super) fn issuer(&self) -> Option<&str> {
        match self {
            Principal::Subject { issuer, .. } | Principal::Claims { issuer, .. } => Some(issuer),
            _ => None,
        }
    }

    /// Returns whether the principal matches callers whom nobody has chosen.
    pub(super) fn is_unrestricted(&self) -> bool {
        matches!(self, Principal::Anyone | Principal::Authenticated)
    }

    pub(super) fn is_scoped_robots(&self) -> bool {
        matches!(self, Principal::ScopedRobots(_))
    }

    /// Returns the scope, if the principal is the scoped robot accounts of one scope.
    pub(super) fn scope(&self) -> Option<&TeamScope> {
        if let Principal::ScopedRobots(scope) = self { scope.as_ref() } else { None }
    }

    /// Parses a subject for scoped robot accounts, without its prefix.
    fn scoped_robots(text: &str) -> Result<Principal, &'static str> {
        match text.strip_suffix("+*") {
            Some("*") => Ok(Principal::ScopedRobots(None)),
            Some(scope) => TeamScope::from_name(scope).map(|scope| Principal::ScopedRobots(Some(scope))).ok_or(
                "write one scope as in an account's name, with + for / and no final wildcard, such as robot+home+alice+*",
            ),
            None => Err(
                "no rule can name a single scoped robot account: use robot+SCOPE+* for those of one scope, or robot+*+* for all",
            ),
        }
    }

    /// Returns whether this principal matches an identity at an OIDC provider. Other callers are looked up by name.
    pub(super) fn matches_identity(&self, issued: &OidcCaller) -> bool {
        let (issuer, subject) = issued.provider_and_subject();
        let has = |(claim, pattern): &(String, String)| {
            issued.claims.iter().any(|(name, value)| name == claim && wildcard_match(pattern, value))
        };
        match self {
            _ if self.issuer() != Some(issuer) => false,
            Principal::Subject { pattern, .. } => wildcard_match(pattern, subject),
            Principal::Claims { claims, .. } => claims.iter().all(has),
            _ => false,
        }
    }
}

impl FromStr for Principal {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Principal, &'static str> {
        let plain = |name: &str| match is_valid_name(name) {
            true => Ok(name.to_owned()),
            false => Err("the name must be at most 64 lower-case letters, digits, '.', '_' and '-'"),
        };
        match text.split_once(':') {
            _ if text.is_empty() || text.len() > 512 || text.chars().any(char::is_control) => {
                Err("a name must have 1 to 512 bytes and no control characters")
            }
            _ if text == AUTHENTICATED => Ok(Principal::Authenticated),
            _ if text == Caller::MIRROR => Ok(Principal::Mirror),
            Some(("group", name)) => plain(name).map(Principal::Group),
            Some((_, "")) => Err("specify a subject after the issuer, or * for all"),
            Some((issuer, pattern)) => {
                Ok(Principal::Subject { issuer: plain(issuer)?, pattern: pattern.to_owned() })
            }
            None => match text {
                "anyone" => Ok(Principal::Anyone),
                "users" => Ok(Principal::Users),
                Caller::ADMIN => Err("the admin token has all permissions and needs no rule"),
                Caller::ANONYMOUS => {
                    Err("use `anyone`, which matches both anonymous and authenticated clients")
                }
                _ if text.strip_prefix(ROBOT_PREFIX).is_some_and(|name| name.contains('+')) => {
                    Principal::scoped_robots(&text[ROBOT_PREFIX.len()..])
                }
                "robot+*" => Err("use robot+*+* for all scoped robot accounts, and a group for others"),
                _ if text.contains('*') => {
                    Err("* is only valid after an issuer name: use `users`, `anyone` or a group")
                }
                _ if text.contains(char::is_whitespace) => {
                    Err("a name must not contain spaces: separate names with commas")
                }
                _ => match text.strip_prefix(ROBOT_PREFIX) {
                    Some(name) => plain(name).map(|_| Principal::Robot(text.to_owned())),
                    None => Ok(Principal::User(text.to_owned())),
                },
            },
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Principal::Anyone => f.write_str("anyone"),
            Principal::Authenticated => f.write_str(AUTHENTICATED),
            Principal::Mirror => f.write_str(Caller::MIRROR),
            Principal::Users => f.write_str("users"),
            Principal::User(name) | Principal::Robot(name) => f.write_str(name),
            Principal::ScopedRobots(None) => write!(f, "{ROBOT_PREFIX}*+*"),
            Principal::ScopedRobots(Some(scope)) => write!(f, "{ROBOT_PREFIX}{}+*", scope.to_name()),
            Principal::Group(name) => write!(f, "group:{name}"),
            Principal::Subject { issuer, pattern } => write!(f, "{issuer}:{pattern}"),
            Principal::Claims { issuer, claims } => {
                let claims: Vec<String> =
                    claims.iter().map(|(name, value)| format!("{name}={value}")).collect();
                write!(f, "{issuer} with {}", claims.join(", "))
            }
        }
    }
}
