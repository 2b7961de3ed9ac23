//! Finds patterns that are meant to protect something, but match nothing in the registry.
//!
//! Such a mistake fails open, and the pattern is valid, so only the stored repositories and tags can reveal it.
//! The amount of work is bounded for any policy and any registry.

use trow_api_spec::pattern::{Pattern, wildcard_match};
use trow_api_spec::upstream_name::ROOT;
use trow_raft_state::{StateError, View};
use trow_raft_types::RepoName;

/// The maximum number of comparisons, and of warnings.
const STEPS_MAX: usize = 500_000;
const WARNINGS_MAX: usize = 100;
/// The number of tags that are read at a time.
const TAG_PAGE: usize = 1000;

const REGEX: &str = "patterns are not regular expressions, so use `*` instead of `.*`";

/// Checks protective patterns against the repositories and tags of a registry, and collects warnings.
pub struct ProtectionCheck<'v> {
    view: &'v View,
    repos: Vec<RepoName>,
    steps: usize,
    warnings: Vec<String>,
}

impl<'v> ProtectionCheck<'v> {
    /// Creates a check for the content of `view`.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn new(view: &'v View) -> Result<Self, StateError> {
        Ok(ProtectionCheck { view, repos: view.repos(None, usize::MAX)?, steps: 0, warnings: Vec::new() })
    }

    /// Returns the warnings.
    pub fn finish(mut self) -> Vec<String> {
        if self.is_exhausted() {
            self.warnings.push("not all patterns were checked, so warnings may be missing".to_owned());
        }
        self.warnings
    }

    /// Warns about each of the repository `patterns` that matches nothing. `place` is their location in the policy.
    pub fn repos(&mut self, place: &str, patterns: &[String]) {
        for pattern in patterns {
            if let Some(why) = self.repo_problem(pattern) {
                self.warnings.push(format!("{place}: {pattern} {why}"));
            }
        }
    }

    /// Like [`ProtectionCheck::repos`], for patterns that exclude some of the repositories that `within` selects.
    pub(crate) fn exceptions(&mut self, place: &str, patterns: &[String], within: &[String]) {
        for pattern in patterns {
            if !self.spend(within.len()) {
                return;
            }
            if within.iter().any(|other| may_overlap(pattern, other)) {
                self.repos(place, std::slice::from_ref(pattern));
            } else {
                self.warnings.push(format!("{place}: {pattern} excludes nothing, because it is outside `repos`: use full repository names"));
            }
        }
    }

    /// Warns about each of the tag `patterns` that matches nothing in the repositories that `repos` select.
    pub(crate) fn tags(
        &mut self,
        place: &str,
        patterns: &[String],
        repos: &[String],
    ) -> Result<(), StateError> {
        let repos: Vec<Pattern> = repos.iter().filter_map(|text| text.parse().ok()).collect();
        let (mut unmatched, mut has_tags): (Vec<&String>, _) = (patterns.iter().collect(), false);
        for at in 0..self.repos.len() {
            if unmatched.is_empty() || !self.spend(repos.len()) {
                return Ok(());
            }
            if !self.repos[at]
                .with_upstream_name()
                .any(|name| repos.iter().any(|pattern| pattern.matches(&name)))
            {
                continue;
            }
            let mut page = self.view.tags(&self.repos[at], None, TAG_PAGE)?;
            while let Some(last) = page.last().filter(|_| !unmatched.is_empty()) {
                if !self.spend(page.len() * unmatched.len()) {
                    return Ok(());
                }
                unmatched.retain(|pattern| !page.iter().any(|tag| wildcard_match(pattern, tag.as_str())));
                has_tags = true;
                page = self.view.tags(&self.repos[at], Some(last.as_str()), TAG_PAGE)?;
            }
        }
        for pattern in unmatched {
            if !self.spend(1) {
                break;
            }
            if is_regex(pattern) {
                self.warnings.push(format!("{place}: {pattern} matches no tag: {REGEX}"));
            } else if has_tags {
                self.warnings
                    .push(format!("{place}: {pattern} matches no existing tag in these repositories"));
            }
        }
        Ok(())
    }

    /// Returns why `pattern` matches nothing. A pattern without an evident mistake is accepted in an empty registry.
    fn repo_problem(&mut self, pattern: &str) -> Option<String> {
        let segments: Vec<&str> = pattern.split('/').collect();
        let has_regex = segments.iter().any(|segment| is_regex(segment));
        // Upstream repositories cannot be listed.
        if segments[0] == ROOT {
            return match segments.len() {
                _ if !self.spend(1) => None,
                ..=2 if !pattern.ends_with("**") => Some(format!("matches no repository: use {pattern}/**")),
                _ => segments
                    .iter()
                    .skip(2)
                    .any(|segment| is_regex(segment))
                    .then(|| format!("matches no repository: {REGEX}")),
            };
        }
        if self.matches_any(pattern)? {
            return None;
        }
        let below = format!("{}/**", pattern.strip_suffix("/*").unwrap_or(pattern));
        let is_host = segments.len() > 1 && (segments[0].contains('.') || segments[0] == "localhost");
        if has_regex {
            Some(format!("matches no repository: {REGEX}"))
        } else if self.matches_any(&below)? {
            Some(format!("matches no existing repository: use {below} for the repositories below it"))
        } else if is_host && !self.matches_any(&format!("{}/**", segments[0]))? {
            Some("matches no repository: omit the registry's host".to_owned())
        } else {
            (!self.repos.is_empty()).then(|| "matches no existing repository".to_owned())
        }
    }

    /// Returns whether `pattern` matches a repository, or `None` if that cannot be determined.
    fn matches_any(&mut self, pattern: &str) -> Option<bool> {
        // `a/**` does not match `a`, but `a/**/b` starts with `a/`, so the text before a `*` is a prefix.
        let (parsed, prefix) = (pattern.parse::<Pattern>().ok()?, pattern.split('*').next()?);
        let first = self.repos.partition_point(|repo| repo.as_str() < prefix);
        let mut candidates = self.repos[first..].iter().take_while(|repo| repo.as_str().starts_with(prefix));
        let mut compared = 1;
        let is_found = !self.is_exhausted()
            && candidates.any(|repo| {
                compared += 1;
                parsed.matches(repo.as_str())
            });
        self.spend(compared).then_some(is_found)
    }

    /// Counts `steps`. Returns false if the check must stop.
    fn spend(&mut self, steps: usize) -> bool {
        self.steps = self.steps.saturating_add(steps);
        !self.is_exhausted()
    }

    fn is_exhausted(&self) -> bool {
        self.steps > STEPS_MAX || self.warnings.len() >= WARNINGS_MAX
    }
}

/// Returns whether a tag or a path segment looks like a regular expression, such as `v.*`. `v1.*` and `*-rc.*`
/// are plausible globs.
pub(crate) fn is_regex(pattern: &str) -> bool {
    pattern
        .split_once(".*")
        .is_some_and(|(before, _)| !before.contains('*') && !before.contains(|c: char| c.is_ascii_digit()))
}

/// Returns false if no name can match both patterns. Only literal segments before a `**` are compared.
fn may_overlap(one: &str, other: &str) -> bool {
    for (a, b) in one.split('/').zip(other.split('/')) {
        if a == "**" || b == "**" {
            // A pattern without `**` cannot match more segments than it has.
            let fits = |fixed: &str, open: &str| {
                fixed.contains("**")
                    || open.split('/').count() - open.matches("**/").count() <= fixed.split('/').count()
            };
            return fits(one, other) && fits(other, one);
        }
        if !(wildcard_match(a, b) || wildcard_match(b, a) || a.contains('*') && b.contains('*')) {
            return false;
        }
    }
    one.split('/').count() == other.split('/').count()
}
