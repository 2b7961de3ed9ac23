//! Text output of `trow access explain` and `who-can`.

use trow_api_admin::types::access::AccessExplainResponse;
use trow_api_policy::access::explain::{Explanation, Grantee};

use crate::table::Table;

pub(super) fn format_response(answer: &AccessExplainResponse) -> String {
    let mut parts = Vec::new();
    parts.extend(answer.caller.as_ref().map(|caller| explanation(caller, &answer.repository)));
    parts.extend(answer.holders.as_deref().map(grantees));
    if !answer.immutable.is_empty() {
        parts.push(format!("immutable tags: {}", answer.immutable.join(", ")));
    }
    parts.join("\n\n")
}

/// Formats a rule with its line number.
pub(super) fn rule(rule: &str, line: Option<u64>) -> String {
    line.map_or_else(|| rule.to_owned(), |line| format!("{rule}, line {line}"))
}

fn explanation(caller: &Explanation, repo: &str) -> String {
    let mut table = Table::new(["PERMISSION", "ALLOWED", "RULE"]);
    let cluster =
        caller.cluster.iter().filter(|it| it.allowed).map(|it| (format!("cluster: {}", it.right), it));
    for (right, it) in caller.verbs.iter().map(|it| (it.right.clone(), it)).chain(cluster) {
        let by = it.rule.as_deref().map(|name| rule(name, it.line)).unwrap_or_default();
        table.row([right, if it.allowed { "yes" } else { "no" }.to_owned(), by]);
    }
    let groups = match caller.groups.is_empty() {
        true => "no groups".to_owned(),
        false => format!("groups: {}", caller.groups.join(", ")),
    };
    let notes: String = caller.notes.iter().map(|note| format!("\n{note}")).collect();
    format!("{} on {repo}, {groups}{notes}\n\n{table}", caller.who)
}

fn grantees(holders: &[Grantee]) -> String {
    let mut table = Table::new(["IDENTITY", "GROUP", "PERMISSIONS", "RULE"]);
    for one in holders {
        let can: Vec<String> = one.can.iter().map(ToString::to_string).collect();
        table.row([
            one.who.clone(),
            one.group.clone().unwrap_or_default(),
            can.join(", "),
            rule(&one.rule, one.line),
        ]);
    }
    table.to_string()
}
