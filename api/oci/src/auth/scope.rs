//! Token scopes, such as `repository:team/app:pull,push` and `registry:catalog:*`.
//!
//! A scope restricts a token and never grants a permission. It names a repository as clients write it in
//! paths, regardless of what the name resolves to.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use trow_api_policy::access::Verb;
use trow_api_spec::upstream_name::normalized;
use trow_raft_types::RepoName;

/// The resource that a scope applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Resource {
    /// The list of repositories.
    Catalog,
    /// One repository.
    Repo(RepoName),
}

/// An action in a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Word {
    Pull,
    Push,
    Delete,
    /// `*`: every action that the caller is permitted.
    Any,
}

/// A resource and the actions on it that a token may be used for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Scope {
    on: Resource,
    verbs: Vec<Word>,
}

/// The error for a scope that this registry does not recognize.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnknownScope;

const ACTIONS: [(&str, Word); 4] =
    [("pull", Word::Pull), ("push", Word::Push), ("delete", Word::Delete), ("*", Word::Any)];

impl Word {
    fn allows(self, action: Verb) -> bool {
        match (self, action) {
            // Clients that push or delete read first.
            (Word::Any, _) | (_, Verb::Pull) => true,
            (Word::Push, Verb::Create | Verb::Push) | (Word::Delete, Verb::Delete) => true,
            _ => false,
        }
    }
}

impl Scope {
    /// Returns the scope that a client needs to perform `action`.
    pub(crate) fn needed(on: Resource, action: Verb) -> Scope {
        let verbs = match (&on, action) {
            (Resource::Catalog, _) | (_, Verb::Manage) => vec![Word::Any],
            (_, Verb::Pull) => vec![Word::Pull],
            (_, Verb::Create | Verb::Push) => vec![Word::Pull, Word::Push],
            (_, Verb::Delete) => vec![Word::Delete],
        };
        Scope { on, verbs }
    }

    /// Returns the resource that the scope applies to.
    pub(super) fn resource(&self) -> &Resource {
        &self.on
    }

    /// Returns whether the scope includes a write action.
    pub(super) fn writes(&self) -> bool {
        self.on != Resource::Catalog && self.verbs.iter().any(|verb| *verb != Word::Pull)
    }

    /// Returns whether the scope allows `action` on the resource `on`.
    pub(crate) fn covers(&self, on: &Resource, action: Verb) -> bool {
        self.on == *on && self.verbs.iter().any(|verb| verb.allows(action))
    }

    /// Narrows the scope to the actions that `may` permits. Returns `None` if there are none.
    pub(crate) fn granted(&self, may: impl Fn(Verb) -> bool) -> Option<Scope> {
        if self.on == Resource::Catalog {
            return may(Verb::Pull).then(|| self.clone());
        }
        let each = [(Word::Pull, Verb::Pull), (Word::Push, Verb::Create), (Word::Delete, Verb::Delete)];
        let asked = |verb| self.verbs.contains(&verb) || self.verbs.contains(&Word::Any);
        let verbs = each.into_iter().filter(|(verb, action)| asked(*verb) && may(*action));
        let verbs: Vec<Word> = verbs.map(|(verb, _)| verb).collect();
        (!verbs.is_empty()).then(|| Scope { on: self.on.clone(), verbs })
    }
}

impl FromStr for Scope {
    type Err = UnknownScope;

    fn from_str(text: &str) -> Result<Self, UnknownScope> {
        let (kind, rest) = text.split_once(':').ok_or(UnknownScope)?;
        // The name may contain the port of a registry.
        let (name, verbs) = rest.rsplit_once(':').ok_or(UnknownScope)?;
        // For plugins Docker writes `repository(plugin)`.
        let kind = kind.split('(').next().unwrap_or_default();
        let on = match (kind, name) {
            ("registry", "catalog") => Resource::Catalog,
            ("repository", name) => Resource::Repo(normalized(name).parse().map_err(|_| UnknownScope)?),
            _ => return Err(UnknownScope),
        };
        let known = ACTIONS.into_iter().filter(|(word, _)| verbs.split(',').any(|verb| verb == *word));
        let verbs: Vec<Word> = known.map(|(_, verb)| verb).collect();
        if verbs.is_empty() { Err(UnknownScope) } else { Ok(Scope { on, verbs }) }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.on {
            Resource::Catalog => f.write_str("registry:catalog:")?,
            Resource::Repo(repo) => write!(f, "repository:{repo}:")?,
        }
        let words = ACTIONS.into_iter().filter(|(_, verb)| self.verbs.contains(verb));
        f.write_str(&words.map(|(word, _)| word).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(text: &str) -> Scope {
        text.parse().unwrap()
    }

    #[test]
    fn scopes_are_read_as_clients_write_them() {
        for (text, read) in [
            ("repository:a/b:pull", "repository:a/b:pull"),
            ("repository:a/b:push,pull", "repository:a/b:pull,push"),
            ("repository:a/b:pull,fly", "repository:a/b:pull"),
            ("repository:a/b:*", "repository:a/b:*"),
            ("repository(plugin):a/b:pull", "repository:a/b:pull"),
            ("repository:f/Localhost:5000/b:pull", "repository:f/localhost__5000/b:pull"),
            ("registry:catalog:*", "registry:catalog:*"),
        ] {
            assert_eq!(scope(text).to_string(), read, "{text}");
        }
        for bad in ["", "repository", "repository:a", "repository:A:pull", "repository:a:", "registry:x:*"] {
            assert_eq!(bad.parse::<Scope>(), Err(UnknownScope), "{bad:?}");
        }
    }

    #[test]
    fn a_scope_opens_what_it_names_and_no_more() {
        use Verb::{Create, Delete, Pull, Push};
        let opened = |text: &str, on: &Resource| {
            [Pull, Push, Delete, Create].map(|action| scope(text).covers(on, action))
        };
        let repo = Resource::Repo("a/b".parse().unwrap());
        assert_eq!(opened("repository:a/b:pull", &repo), [true, false, false, false]);
        assert_eq!(opened("repository:a/b:push", &repo), [true, true, false, true]);
        assert_eq!(opened("repository:a/b:delete", &repo), [true, false, true, false]);
        assert_eq!(opened("repository:a/b:*", &repo), [true; 4]);
        for other in ["repository:a:*", "repository:a/b/c:*", "registry:catalog:*"] {
            assert_eq!(opened(other, &repo), [false; 4], "{other}");
        }
        for action in [Pull, Push, Delete] {
            assert!(Scope::needed(repo.clone(), action).covers(&repo, action));
        }
        assert!(scope("registry:catalog:*").covers(&Resource::Catalog, Pull));
    }

    #[test]
    fn what_is_granted_is_what_was_asked_for_and_may_be() {
        let granted = |text: &str, may: &[Verb]| {
            scope(text).granted(|action| may.contains(&action)).map(|scope| scope.to_string())
        };
        let both = [Verb::Pull, Verb::Create];
        assert_eq!(granted("repository:a:pull,push", &both[..1]).unwrap(), "repository:a:pull");
        assert_eq!(granted("repository:a:*", &both).unwrap(), "repository:a:pull,push");
        assert_eq!(granted("repository:a:delete", &both), None);
        assert_eq!(granted("registry:catalog:*", &both).unwrap(), "registry:catalog:*");
        assert_eq!(granted("registry:catalog:*", &[]), None);
    }
}
