//! What a log entry says about the client's request that led to it.

use crate::name::Tag;

/// Longest texts of an [`Origin`], in bytes. Together they are below 512.
const ID_MAX: usize = 128;
const ADDRESS_MAX: usize = 46;
const AGENT_MAX: usize = 160;
const REGISTRY_MAX: usize = 160;

/// The part of an entry that comes from a client's request and is not the command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientRequest {
    /// Where it came from, for the audit trail.
    pub origin: Origin,
    /// The tags that the command must neither move nor remove.
    pub fixed_tags: TagPatterns,
}

/// Where a request came from. What is not known is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The request's id.
    pub id: String,
    /// The client's address.
    pub address: String,
    /// Its `User-Agent`.
    pub agent: String,
    /// The host by which it reached this registry.
    pub registry: String,
}

/// Patterns of tags, in which `*` stands for any part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TagPatterns(pub Vec<String>);

tokio::task_local! {
    static CURRENT: Origin;
}

impl Origin {
    /// Cuts each text to its limit.
    pub fn new(id: &str, address: &str, agent: &str, registry: &str) -> Origin {
        let cut = |text: &str, max| text[..text.floor_char_boundary(max)].to_owned();
        Origin {
            id: cut(id, ID_MAX),
            address: cut(address, ADDRESS_MAX),
            agent: cut(agent, AGENT_MAX),
            registry: cut(registry, REGISTRY_MAX),
        }
    }

    /// Runs `work`; all that it proposes has this origin. A task that is spawned within needs a scope of its own.
    pub async fn scope<T>(self, work: impl Future<Output = T>) -> T {
        CURRENT.scope(self, work).await
    }

    /// The origin of the request that this task works for, if there is one.
    pub fn current() -> Option<Origin> {
        CURRENT.try_with(Origin::clone).ok()
    }
}

impl TagPatterns {
    /// Every tag.
    pub fn all() -> TagPatterns {
        TagPatterns(vec!["*".to_owned()])
    }

    /// Whether one of the patterns matches.
    pub fn contains(&self, tag: &Tag) -> bool {
        self.0.iter().any(|pattern| within(pattern, tag.as_str()))
    }
}

/// Whether `pattern`, in which `*` is a wildcard, matches all of `text`. Apply depends on it, so its results must never change.
pub fn within(pattern: &str, text: &str) -> bool {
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
