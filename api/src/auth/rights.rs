//! Who may do what.
//!
//! Rights are the same for every repository, so a decision does not depend on what is stored. Whoever may push may also
//! pull; mounting a blob without naming its source relies on that.

use std::sync::Arc;

use trow_raft::command::SYSTEM;

/// Who sends a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// Somebody without credentials.
    Anonymous,
    /// A user who has logged in.
    User(Arc<str>),
    /// Somebody with the admin token.
    Admin,
}

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Reads content.
    Pull,
    /// Adds content or moves a tag.
    Push,
    /// Deletes content.
    Delete,
    /// Reads or changes the cluster itself.
    Administer,
}

/// Whether a caller may do something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// The caller may.
    Allowed,
    /// The caller must log in first.
    Unauthorized,
    /// The caller may not.
    Denied,
}

/// What callers without credentials may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rights {
    anonymous_pull: bool,
    anonymous_push: bool,
}

impl Rights {
    /// From the settings. Without users everybody may push; the configuration lets such a node listen beyond loopback
    /// only if that is set explicitly.
    pub fn new(users: bool, anonymous_pull: bool, anonymous_push: bool) -> Self {
        Rights { anonymous_pull, anonymous_push: anonymous_pull && (anonymous_push || !users) }
    }

    /// Whether `caller` may do `action`.
    pub fn of(&self, caller: &Caller, action: Action) -> Permission {
        let allowed = match (caller, action) {
            (Caller::Admin, _) => true,
            (Caller::User(_), Action::Pull | Action::Push) => true,
            (Caller::Anonymous, Action::Pull) => self.anonymous_pull,
            (Caller::Anonymous, Action::Push) => self.anonymous_push,
            (_, Action::Delete | Action::Administer) => false,
        };
        match (caller, action) {
            _ if allowed => Permission::Allowed,
            // Administration knows no users: everybody without the admin token is asked for it.
            (Caller::Anonymous, _) | (_, Action::Administer) => Permission::Unauthorized,
            _ => Permission::Denied,
        }
    }
}

impl Caller {
    /// The user name that goes with the admin token as a password.
    pub const ADMIN: &str = "admin";
    const ANONYMOUS: &str = "anonymous";
    /// Names that no user may have. The log uses them for the administrator, anonymous callers and nodes.
    pub const RESERVED: [&str; 3] = [Caller::ADMIN, Caller::ANONYMOUS, SYSTEM];

    /// The name under which requests and changes are logged.
    pub fn name(&self) -> &str {
        match self {
            Caller::Anonymous => Caller::ANONYMOUS,
            Caller::User(name) => name,
            Caller::Admin => Caller::ADMIN,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Permission::{Allowed, Denied, Unauthorized};

    const ACTIONS: [Action; 4] = [Action::Pull, Action::Push, Action::Delete, Action::Administer];

    fn callers() -> [Caller; 3] {
        [Caller::Anonymous, Caller::User("alice".into()), Caller::Admin]
    }

    #[test]
    fn table_of_rights() {
        // users, anonymous_pull, anonymous_push: what anonymous callers get for each action.
        for (settings, anonymous) in [
            ((false, true, false), [Allowed, Allowed, Unauthorized, Unauthorized]),
            ((false, true, true), [Allowed, Allowed, Unauthorized, Unauthorized]),
            ((false, false, false), [Unauthorized; 4]),
            ((false, false, true), [Unauthorized; 4]),
            ((true, true, false), [Allowed, Unauthorized, Unauthorized, Unauthorized]),
            ((true, true, true), [Allowed, Allowed, Unauthorized, Unauthorized]),
            ((true, false, false), [Unauthorized; 4]),
            ((true, false, true), [Unauthorized; 4]),
        ] {
            let rights = Rights::new(settings.0, settings.1, settings.2);
            let user = [Allowed, Allowed, Denied, Unauthorized];
            let expected = [anonymous, user, [Allowed; 4]];
            for (caller, expected) in callers().iter().zip(expected) {
                assert_eq!(
                    ACTIONS.map(|action| rights.of(caller, action)),
                    expected,
                    "{settings:?} {caller:?}"
                );
            }
        }
    }

    #[test]
    fn whoever_may_push_may_pull() {
        for bits in 0..8 {
            let rights = Rights::new(bits & 1 > 0, bits & 2 > 0, bits & 4 > 0);
            for caller in callers() {
                let may = |action| rights.of(&caller, action) == Allowed;
                assert!(may(Action::Pull) || !may(Action::Push), "{rights:?} {caller:?}");
            }
        }
    }
}
