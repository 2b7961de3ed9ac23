//! Warnings about `except` and `immutable` patterns that match nothing.

use trow_raft_state::{StateError, View};

use super::AccessPolicy;
use super::pattern::{Placeholders, RepoPattern};
use crate::protection::ProtectionCheck;

impl AccessPolicy {
    /// Returns warnings about `except` and `immutable` patterns that match nothing in `view`.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn protection_warnings(&self, view: &View) -> Result<Vec<String>, StateError> {
        let mut check = ProtectionCheck::new(view)?;
        for rule in self.rules.iter().filter(|rule| !rule.except.is_empty()) {
            let place = format!("line {}: {}.except", rule.line.unwrap_or_default(), rule.name);
            check.exceptions(&place, &as_globs(&rule.except), &as_globs(&rule.repos));
        }
        for (at, rule) in self.immutable.iter().enumerate() {
            let (place, repos) = (format!("line {}: immutable[{at}]", rule.line), as_globs(&rule.repos));
            check.repos(&format!("{place}.repos"), &repos);
            check.tags(&format!("{place}.tags"), &rule.tags, &repos)?;
        }
        Ok(check.finish())
    }
}

/// Returns the patterns with `*` in place of each placeholder.
fn as_globs(patterns: &[RepoPattern]) -> Vec<String> {
    let any = Placeholders { user: Some("*"), namespace: Some("*") };
    patterns.iter().filter_map(|pattern| pattern.substitute(any)).collect()
}
