//! Finds the tag that an administrator lets a rule overwrite at its remote.

use trow_api_admin::types::target::Target;
use trow_raft_types::replication::WorkItem;

use super::selection;
use crate::error::RequestError;
use crate::rule::RuleHandle;

/// Returns the item for `image`, if the rule pushes it. Blocks.
pub(crate) fn item(rule: &RuleHandle, image: &str) -> Result<WorkItem, RequestError> {
    let (view, name) = (rule.cx.metadata.local(), &rule.rule.name);
    let invalid = |why: &str| RequestError::Invalid(format!("{image:?}: {why}"));
    let Target { repo, reference } = image.parse().map_err(|why: String| invalid(&why))?;
    let selected = selection::of(&view, rule, &repo)?.references;
    match reference.filter(|reference| selected.contains_key(reference)) {
        Some(reference) => Ok(WorkItem::of(&repo, reference)),
        None => Err(invalid(&format!(
            "the rule {name} does not push this: name one of its tags here, as REPO:TAG"
        ))),
    }
}
