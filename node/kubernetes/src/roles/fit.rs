//! Serializes the rules within a size limit.
//!
//! **Invariant:** the result contains only rules that the objects currently grant, so a revocation always takes
//! effect, however many rules there are. Existing rules have priority, so new bindings never displace them.

use std::collections::BTreeSet;

use trow_api_policy::access::roles::RoleRule;

use super::objects::Objects;

/// The encoding of an empty rule list.
pub(super) const EMPTY: &[u8] = b"[]";

/// The rules to propose.
pub(super) struct Fitted {
    /// The serialized rules. Equal rules produce identical bytes.
    pub(super) document: Vec<u8>,
    /// The bindings with a rule that did not fit.
    pub(super) omitted: BTreeSet<String>,
}

/// The order in which rules are given space.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Priority {
    Existing,
    /// The rule's binding has an existing rule. Removing one account from a binding must not affect the others.
    Changed,
    New,
}

/// Serializes the rules that replace `in_force`, in at most `limit` bytes.
pub(super) fn encode(objects: &Objects, in_force: &[u8], limit: usize) -> serde_json::Result<Fitted> {
    let mut before: Vec<RoleRule> = serde_json::from_slice(in_force).unwrap_or_default();
    before.sort();
    let claim = |rule: &RoleRule| match before.binary_search(rule) {
        Ok(_) => Priority::Existing,
        Err(_) if before.binary_search_by(|it| it.binding.cmp(&rule.binding)).is_ok() => Priority::Changed,
        Err(_) => Priority::New,
    };
    let (mut rules, mut left_out) = (Vec::new(), BTreeSet::from_iter(objects.over_limit()));
    // The opening bracket. Each rule is followed by a comma, or by the closing one.
    let mut size = 1;
    for turn in [Priority::Existing, Priority::Changed, Priority::New] {
        for rule in objects.rules().filter(|rule| claim(rule) == turn) {
            let with_it = size + serde_json::to_vec(&rule)?.len() + 1;
            if with_it <= limit {
                size = with_it;
                rules.push(rule);
            } else {
                left_out.insert(rule.binding);
            }
        }
    }
    rules.sort();
    Ok(Fitted { document: serde_json::to_vec(&rules)?, omitted: left_out })
}
