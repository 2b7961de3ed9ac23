//! Details of the client request that caused a log entry.

use crate::command::ACCESS_LEVEL;
use crate::name::Tag;
use crate::token_seed::TokenSeed;

/// Maximum lengths of the fields of an [`Origin`], in bytes. They total less than 600.
const ID_MAX: usize = 128;
const ADDRESS_MAX: usize = 46;
const AGENT_MAX: usize = 160;
const REGISTRY_MAX: usize = 160;
const TOKEN_MAX: usize = 64;

/// The request context that a log entry stores alongside its command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientRequest {
    /// The request's origin, for the audit log.
    pub origin: Origin,
    /// Immutable tags, which the command must not move or delete.
    pub immutable_tags: TagPatterns,
    /// The new seed, if the command [replaces it](crate::Command::replaces_token_seed).
    pub token_seed: Option<TokenSeed>,
}

impl ClientRequest {
    /// Returns the feature level that an entry with this request needs. A seed needs none, because it is in the entry
    /// that sets the level.
    pub fn level(&self) -> u32 {
        if self.origin == Origin::default() && self.immutable_tags.0.is_empty() { 0 } else { ACCESS_LEVEL }
    }
}

/// The origin of a request. Unknown fields are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The request ID.
    pub id: String,
    /// The client's address.
    pub address: String,
    /// The client's `User-Agent`.
    pub agent: String,
    /// The host name that the client used to reach this registry.
    pub registry: String,
    /// The name of the personal access token that the client used.
    pub token: String,
}

/// Tag patterns, in which `*` matches any substring.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TagPatterns(pub Vec<String>);

tokio::task_local! {
    static CURRENT: Origin;
}

impl Origin {
    /// Creates an origin, truncating each field to its maximum length.
    pub fn new(id: &str, address: &str, agent: &str, registry: &str) -> Origin {
        Origin {
            id: cut(id, ID_MAX),
            address: cut(address, ADDRESS_MAX),
            agent: cut(agent, AGENT_MAX),
            registry: cut(registry, REGISTRY_MAX),
            token: String::new(),
        }
    }

    /// Sets the name of the personal access token.
    pub fn with_token(self, name: &str) -> Origin {
        Origin { token: cut(name, TOKEN_MAX), ..self }
    }

    /// Runs `work` with this origin attached to all its proposals. Spawned tasks do not inherit the scope.
    pub async fn scope<T>(self, work: impl Future<Output = T>) -> T {
        CURRENT.scope(self, work).await
    }

    /// Returns the origin of the request that the current task is serving, if any.
    pub fn current() -> Option<Origin> {
        CURRENT.try_with(Origin::clone).ok()
    }
}

fn cut(text: &str, max: usize) -> String {
    text[..text.floor_char_boundary(max)].to_owned()
}

impl TagPatterns {
    /// Returns a pattern that matches every tag.
    pub fn all() -> TagPatterns {
        TagPatterns(vec!["*".to_owned()])
    }

    /// Returns whether any pattern matches `tag`.
    pub fn contains(&self, tag: &Tag) -> bool {
        self.0.iter().any(|pattern| wildcard_match(pattern, tag.as_str()))
    }
}

/// Returns whether `pattern`, in which `*` is a wildcard, matches all of `text`.
///
/// The state machine depends on this function, so its results must never change.
pub fn wildcard_match(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| text.strip_prefix(first)) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    // Take the earliest match of each part, which leaves the most text for the others.
    for part in parts {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
    }
    rest.ends_with(last)
}
