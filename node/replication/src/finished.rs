//! Remembers the finished rules that a policy has removed, so that rolling back a declaration cannot start them again.

use serde::{Deserialize, Serialize};
use trow_api_oci::records::{Record, UnknownFields};
use trow_api_policy::replication::{ReplicationPolicy, Rule};
use trow_raft_state::{StateError, View};
use trow_raft_types::{RecordChange, RecordClass, RecordKind, RecordName};

/// A rule that was finished and then removed. The key is its name.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct FinishedRule {
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for FinishedRule {
    // Only administrators add these.
    const KIND: RecordKind =
        RecordKind { name: RecordName::FinishedRule, class: RecordClass::BackedUp, limit: u64::MAX };
}

/// Returns the changes that remember the finished rules of `old` that `new` lacks.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn remember_finished(
    view: &View,
    old: &ReplicationPolicy,
    new: &ReplicationPolicy,
) -> Result<Vec<RecordChange>, StateError> {
    let (kept, mut changes) = (Vec::from_iter(new.rules.iter().map(Rule::spec)), Vec::new());
    for spec in old.rules.iter().map(Rule::spec).filter(|spec| !kept.contains(spec)) {
        if view.rule(&spec.name)?.is_some_and(|row| row.is_finished)
            && FinishedRule::get(view, &spec.name)?.is_none()
        {
            changes.push(FinishedRule::default().put(&spec.name, 0));
        }
    }
    Ok(changes)
}

/// Returns the names of the rules that setting `policy` would start again after they were finished.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn restarted_rules(view: &View, policy: &ReplicationPolicy) -> Result<Vec<String>, StateError> {
    let mut names = Vec::new();
    for spec in policy.rules.iter().map(Rule::spec) {
        let row = view.rule(&spec.name)?;
        // Another mode, remote or prefix starts a rule over.
        let starts = row.as_ref().is_none_or(|row| row.identity != spec.identity);
        let was_finished =
            row.is_some_and(|row| row.is_finished) || FinishedRule::get(view, &spec.name)?.is_some();
        names.extend((starts && was_finished).then_some(spec.name));
    }
    Ok(names)
}
