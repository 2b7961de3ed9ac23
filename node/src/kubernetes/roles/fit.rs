//! Fits the rules into a document of limited size.
//!
//! Always holds: the document has only rules that the objects give now, so a right that is taken away goes however many there
//! are. Rules in force have the first claim to the room, so new bindings push out nobody else's.

use std::collections::BTreeSet;

use trow_api_policy::access::roles::RoleRule;

use super::objects::Objects;

/// The document without rules.
pub(super) const EMPTY: &[u8] = b"[]";

/// The rules as the cluster is to agree on them.
pub(super) struct Fitted {
    /// The same bytes for the same rules.
    pub(super) document: Vec<u8>,
    /// The bindings with a rule that found no room.
    pub(super) left_out: BTreeSet<String>,
}

/// In which order rules get room.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Claim {
    InForce,
    /// Its binding has a rule in force: one that loses an account is not to lose the others with it.
    Changed,
    New,
}

/// The document of at most `limit` bytes that is to follow the one that is `in_force`.
pub(super) fn document(objects: &Objects, in_force: &[u8], limit: usize) -> serde_json::Result<Fitted> {
    let mut before: Vec<RoleRule> = serde_json::from_slice(in_force).unwrap_or_default();
    before.sort();
    let claim = |rule: &RoleRule| match before.binary_search(rule) {
        Ok(_) => Claim::InForce,
        Err(_) if before.binary_search_by(|it| it.binding.cmp(&rule.binding)).is_ok() => Claim::Changed,
        Err(_) => Claim::New,
    };
    let (mut rules, mut left_out) = (Vec::new(), BTreeSet::from_iter(objects.without_room()));
    // The opening bracket. Each rule is followed by a comma, or by the closing one.
    let mut size = 1;
    for turn in [Claim::InForce, Claim::Changed, Claim::New] {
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
    Ok(Fitted { document: serde_json::to_vec(&rules)?, left_out })
}
