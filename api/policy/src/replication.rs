//! The replication policy: rules that copy images from and to other registries.
//!
//! The policy is one YAML document, described in `docs/reference/replication-policy.md`.

mod overlap;
mod parse;
#[cfg(test)]
mod tests;

use std::time::Duration;

use trow_api_spec::image::attachment::Subject;
use trow_api_spec::natural;
use trow_api_spec::pattern::{Pattern, wildcard_match};
use trow_raft_state::replication::RuleRow;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::{REPLICATION_LEVEL, SECONDARY_LEVEL};
use trow_raft_types::replication::{LocalState, PUSH_PREFIX, RuleSpec};
use trow_raft_types::{Digest, RepoName, Tag};

use crate::Syntax;
use crate::image_policy::Invalid;

/// A parsed replication policy. The default has no rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReplicationPolicy {
    /// The rules, in order of precedence.
    pub rules: Vec<Rule>,
    /// Warnings about values that are valid but probably unintended.
    pub warnings: Vec<String>,
}

/// A rule that copies repositories from or to one remote.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// The rule's name.
    pub name: String,
    /// What the rule does.
    pub mode: Mode,
    /// The name of the remote, as in the nodes' settings.
    pub remote: String,
    /// Whether the remote is the target, and this registry the source. Such a rule covers no repository.
    pub is_push: bool,
    /// The time between the end of one pass and the start of the next.
    pub every: Duration,
    /// The lag above which an alert fires.
    pub max_lag: Duration,
    /// Whether the rule copies nothing for now.
    pub is_paused: bool,
    /// The number of tags and manifests above which one pass of a secondary deletes nothing.
    pub max_deletes: usize,
    /// Patterns of the source's repository names.
    repos: Vec<Pattern>,
    may_read_catalog: bool,
    /// The leading path components at the source, and their replacement. Either may be empty.
    prefix: (String, String),
    filter: Option<TagFilter>,
}

/// The mode of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Copies images in the background.
    Copy,
    /// Also serves from the source what has not been copied yet.
    Migrate,
    /// Makes this cluster a read-only copy of another Trow cluster.
    Secondary,
}

#[derive(Clone, Debug, PartialEq)]
struct TagFilter {
    tags: Vec<String>,
    except: Vec<String>,
    highest: Option<usize>,
}

/// What a rule does about one reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Both sides have the same digest.
    Same,
    /// The source lacks the reference, or has not changed it since it was seen. Any local change is kept.
    Keep,
    /// Only the source has changed.
    Copy,
    /// Both sides have changed.
    Conflict,
}

impl Decision {
    /// Decides for a reference with this local state and this digest at the source.
    pub fn of(LocalState { target, seen }: LocalState, source: Option<Digest>) -> Decision {
        match source {
            None => Decision::Keep,
            _ if target == source => Decision::Same,
            _ if seen == source => Decision::Keep,
            _ if target.is_none() || target == seen => Decision::Copy,
            _ => Decision::Conflict,
        }
    }
}

impl Mode {
    /// Returns the name that the policy uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Mode::Copy => "copy",
            Mode::Migrate => "migrate",
            Mode::Secondary => "secondary",
        }
    }
}

/// Returns whether `name` is valid for a rule or a remote.
pub fn is_valid_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    name.len() <= 63 && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.bytes().all(is_plain)
}

impl ReplicationPolicy {
    /// Parses a policy from YAML or JSON.
    ///
    /// # Errors
    /// Returns all validation errors.
    pub fn parse(text: &str) -> Result<ReplicationPolicy, Vec<Invalid>> {
        parse::policy(&crate::yaml::parse_document(text, Syntax::Relaxed)?)
    }

    /// Loads the current policy. It was validated when it was set.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn load(view: &View) -> Result<ReplicationPolicy, StateError> {
        let Some(row) = view.replication()? else { return Ok(ReplicationPolicy::default()) };
        ReplicationPolicy::parse(&String::from_utf8_lossy(&row.document))
            .map_err(|_| StateError::Row { table: "replication" })
    }

    /// Returns the first rule with `mode: secondary`, even if it is finished.
    pub fn secondary(&self) -> Option<&Rule> {
        self.rules.iter().find(|rule| rule.mode == Mode::Secondary)
    }

    /// Returns the feature level from which every node can parse the policy.
    pub fn level(&self) -> u32 {
        let is_new = |rule: &Rule| rule.is_push || rule.mode == Mode::Secondary;
        if self.rules.iter().any(is_new) { SECONDARY_LEVEL } else { REPLICATION_LEVEL }
    }

    /// Returns the rule with this name.
    pub fn rule(&self, name: &str) -> Option<&Rule> {
        self.rules.iter().find(|rule| rule.name == name)
    }

    /// Returns the rule that a local repository belongs to: the first unfinished one that covers it.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn owner(&self, view: &View, repo: &RepoName) -> Result<Option<(&Rule, RuleRow)>, StateError> {
        for rule in self.rules.iter().filter(|rule| rule.source_name(repo).is_some()) {
            if let Some(row) = view.rule(&rule.name)?.filter(|row| !row.is_finished) {
                return Ok(Some((rule, row)));
            }
        }
        Ok(None)
    }
}

impl Rule {
    /// Returns the part of the rule that the metadata store records.
    pub fn spec(&self) -> RuleSpec {
        let (Rule { remote, .. }, (source, target)) = (self, &self.prefix);
        // No remote has a colon in its name, so a rule that pushes shares nothing with those that pull.
        let identity = match self.is_push {
            true => format!("{PUSH_PREFIX}to:{remote} {source} {target}"),
            false => format!("{} {remote} {source} {target}", self.mode.as_str()),
        };
        RuleSpec { name: self.name.clone(), identity }
    }

    /// Returns whether the rule selects a repository of the source. The name need not be valid here.
    pub fn selects(&self, source: &str) -> bool {
        self.repos.iter().any(|pattern| pattern.matches(source))
            && replace_prefix(source, &self.prefix.0, "").is_some()
    }

    /// Returns the target's name for a repository that the rule selects, unless that name is invalid. Unless the rule
    /// pushes, this is the local name.
    pub fn local_name(&self, source: &str) -> Option<RepoName> {
        let name = replace_prefix(source, &self.prefix.0, &self.prefix.1).filter(|_| self.selects(source))?;
        name.parse().ok()
    }

    /// Returns the source's name for a local repository, if the rule covers it.
    pub fn source_name(&self, local: &RepoName) -> Option<RepoName> {
        let name = replace_prefix(local.as_str(), &self.prefix.1, &self.prefix.0)?;
        name.parse().ok().filter(|_| !self.is_push && self.selects(&name))
    }

    /// Returns the patterns as written.
    pub fn patterns(&self) -> impl Iterator<Item = String> {
        self.repos.iter().map(Pattern::to_string)
    }

    /// Returns the source's repositories that the rule names without wildcards.
    pub fn named_repos(&self) -> impl Iterator<Item = String> {
        self.patterns().filter(|pattern| !pattern.contains('*'))
    }

    /// Returns whether the rule has a wildcard.
    pub fn has_wildcard(&self) -> bool {
        self.named_repos().count() < self.repos.len()
    }

    /// Returns whether a pass reads the source's catalog.
    pub fn reads_catalog(&self) -> bool {
        self.may_read_catalog && self.has_wildcard()
    }

    /// Returns whether the rule has no tag filter.
    pub fn selects_all_tags(&self) -> bool {
        self.filter.is_none()
    }

    /// Returns whether the rule may find repositories that its earlier form `old` did not.
    pub fn may_cover_more_than(&self, old: &Rule) -> bool {
        self.repos.iter().any(|pattern| !old.repos.contains(pattern))
            || (self.reads_catalog() && !old.reads_catalog())
    }

    /// Returns whether both rules would copy a local repository from the same place.
    pub fn has_same_source(&self, other: &Rule, local: &RepoName) -> bool {
        let source = |rule: &Rule| replace_prefix(local.as_str(), &rule.prefix.1, &rule.prefix.0);
        !self.is_push && !other.is_push && self.remote == other.remote && source(self) == source(other)
    }

    /// Splits a repository's tags into the selected ones, and attachments that are copied only with their subject.
    pub fn select_tags(&self, tags: Vec<Tag>) -> (Vec<Tag>, Vec<Tag>) {
        let Some(TagFilter { tags: wanted, except, highest }) = &self.filter else {
            return (tags, Vec::new());
        };
        let (attachments, mut images): (Vec<Tag>, _) =
            tags.into_iter().partition(|tag| Subject::from_tag_name(tag).is_some());
        let matches =
            |patterns: &[String], tag: &Tag| patterns.iter().any(|one| wildcard_match(one, tag.as_str()));
        images.retain(|tag| matches(wanted, tag) && !matches(except, tag));
        // `-` sorts below all other characters of a tag and `~` above them, so this moves only `X-suffix` below `X`.
        let rank = |tag: Tag| {
            let (kind, text) = classify(tag.as_str());
            (kind, format!("{text}-~"), tag)
        };
        let mut ranked: Vec<_> = images.into_iter().map(rank).collect();
        ranked.sort_by(|a, b| b.0.cmp(&a.0).then_with(|| natural::compare(&b.1, &a.1)));
        let images = ranked.into_iter().take(highest.unwrap_or(usize::MAX)).map(|(.., tag)| tag).collect();
        (images, attachments)
    }
}

/// The kinds of tags, in ascending rank.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TagKind {
    /// Such as `latest` and `9f3a2bc`.
    Name,
    /// A date, a timestamp or a commit without letters.
    LongNumber,
    Version,
}

/// Returns the kind of a tag, and the text by which it ranks among those.
fn classify(tag: &str) -> (TagKind, &str) {
    let version = tag.strip_prefix(['v', 'V']).unwrap_or(tag);
    let number = version.split(['.', '-', '_']).next().unwrap_or_default();
    if number.is_empty() || !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return (TagKind::Name, tag);
    }
    (if number.len() < 7 { TagKind::Version } else { TagKind::LongNumber }, version)
}

/// Replaces the leading path components `from` with `to`.
fn replace_prefix(name: &str, from: &str, to: &str) -> Option<String> {
    let rest = match name.strip_prefix(from)? {
        rest if from.is_empty() || rest.is_empty() => rest,
        rest => rest.strip_prefix('/')?,
    };
    Some(if to.is_empty() || rest.is_empty() { [to, rest].concat() } else { format!("{to}/{rest}") })
}
