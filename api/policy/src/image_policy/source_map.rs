//! Maps rules and settings to their lines in the text of a policy.

use std::ops::RangeInclusive;

use super::decision::{DecidedBy, RuleRef};
use super::facts::Fact;
use crate::yaml::{Field, Node, Syntax, Value, parse_document};

/// The parsed text of a policy, used to look up line numbers.
pub struct SourceMap(Option<Node>);

impl SourceMap {
    /// Parses `text`. If it is not valid YAML, every lookup returns `None`.
    pub fn new(text: &str) -> SourceMap {
        SourceMap(parse_document(text, Syntax::Relaxed).ok())
    }

    /// Returns the one-based line range of the rule or setting that determined a decision. `entry` is the index of
    /// the applicable override in `namespaces`, if any. Returns `None` if the policy omits the setting, or if the
    /// applicable override is unknown.
    pub fn find(&self, rule: &DecidedBy, entry: &Fact<Option<usize>>) -> Option<RangeInclusive<u64>> {
        let top = self.0.as_ref()?;
        if let Some(listed) = rule.rule_ref() {
            let rule = rule_node(top, listed)?;
            return Some(rule.at.line..=last_line(rule).max(rule.at.line));
        }
        let stated_there = entry.known().ok()?.and_then(|at| field(entry_at(top, at)?, rule.kind()));
        let setting = stated_there.or_else(|| field(top, rule.kind()))?;
        Some(setting.at.line..=last_line(&setting.node).max(setting.at.line))
    }
}

fn rule_node<'n>(top: &'n Node, listed: &RuleRef) -> Option<&'n Node> {
    let (owner, list) = match listed.list.strip_prefix("namespaces[").and_then(|rest| rest.split_once("].")) {
        Some((at, list)) => (entry_at(top, at.parse().ok()?)?, list),
        None => (top, &*listed.list),
    };
    item(&field(owner, list)?.node, listed.index)
}

fn entry_at(top: &Node, at: usize) -> Option<&Node> {
    item(&field(top, "namespaces")?.node, at)
}

fn field<'n>(node: &'n Node, key: &str) -> Option<&'n Field> {
    let Value::Mapping(fields) = &node.value else { return None };
    fields.iter().find(|field| field.key == key)
}

fn item(node: &Node, at: usize) -> Option<&Node> {
    match &node.value {
        Value::List(items) => items.get(at),
        _ => (at == 0).then_some(node),
    }
}

fn last_line(node: &Node) -> u64 {
    let last = match &node.value {
        Value::List(items) => items.last(),
        Value::Mapping(fields) => fields.last().map(|field| &field.node),
        _ => None,
    };
    last.map_or(node.at.line, last_line)
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: &str = "version: 1
default: deny
allow:
  - image: a.test/**
  - image: b.test/**
    require:
      - exists
namespaces:
  - match: [dev]
    default: allow
    deny: [{image: c.test/**}]
";

    #[test]
    fn a_decision_is_traced_to_the_lines_that_state_it() {
        let listed = |list: &str, index| RuleRef { list: list.into(), index, pattern: "".into() };
        let (top, dev, unknown) = (Fact::Known(None), Fact::Known(Some(0)), Fact::Unknown(String::new()));
        for (rule, entry, lines) in [
            (DecidedBy::Allow(listed("allow", 0)), &unknown, Some(4..=4)),
            (DecidedBy::RequireDigest(Some(listed("allow", 1))), &top, Some(5..=7)),
            (DecidedBy::Deny(listed("namespaces[0].deny", 0)), &dev, Some(11..=11)),
            (DecidedBy::Default, &top, Some(2..=2)),
            (DecidedBy::Default, &dev, Some(10..=10)),
            (DecidedBy::Default, &unknown, None),
            (DecidedBy::Unreadable, &top, None),
        ] {
            assert_eq!(SourceMap::new(POLICY).find(&rule, entry), lines, "{rule}");
        }
    }
}
