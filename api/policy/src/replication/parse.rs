//! Parses the replication policy.

use std::time::Duration;

use trow_api_spec::pattern::Pattern;
use trow_raft_types::replication::RULES_MAX;
use trow_raft_types::{RepoName, Tag};

use super::{Mode, ReplicationPolicy, Rule, TagFilter, is_valid_name};
use crate::duration;
use crate::yaml::reader::{FieldValue, Fields, Invalid, Reader};
use crate::yaml::{Field, Node, Syntax, Value};

const FIELDS: [&str; 13] = [
    "mode",
    "from",
    "to",
    "repos",
    "tags",
    "except",
    "highest",
    "prefix",
    "every",
    "max_lag",
    "catalog",
    "paused",
    "max_deletes",
];
/// The fields that select or rename images.
const SELECTORS: [&str; 6] = ["repos", "tags", "except", "highest", "prefix", "catalog"];
const DEFAULT_INTERVAL: Duration = Duration::from_secs(3600);
const SECONDARY_INTERVAL: Duration = Duration::from_secs(30);
const SECONDARY_MAX_LAG: Duration = Duration::from_secs(300);
const DEFAULT_MAX_DELETES: usize = 1000;
/// The maximum length of a list of patterns. Repository patterns are matched on every miss.
const PATTERNS_MAX: usize = 1000;
const EMPTY: &str = "is empty: set a value or omit the field";
const NAME: &str = "expected a name of up to 63 lowercase letters, digits, - and _";

pub(super) fn policy(root: &Node) -> Result<ReplicationPolicy, Vec<Invalid>> {
    let (mut r, mut policy) = (Reader::new(Syntax::Relaxed), ReplicationPolicy::default());
    let Some(top) = r.fields(&FieldValue::new("", root), &["version", "rules"]) else {
        return r.finish(policy);
    };
    r.version(&top);
    let Some(rules) = top.get("rules").and_then(|place| r.fields(&place, &[])) else {
        return r.finish(policy);
    };
    if rules.entries.len() > RULES_MAX {
        r.error("rules", rules.at, format!("must not have more than {RULES_MAX} rules"));
        return r.finish(policy);
    }
    for entry in &rules.entries {
        let place = FieldValue::new(&rules.path_of(&entry.key), &entry.node);
        if !is_valid_name(&entry.key) {
            r.error(&place.field, entry.at, NAME);
        }
        policy.rules.extend(rule(&mut r, &entry.key, &place));
        policy.warnings.extend(month_warnings(&place));
    }
    r.finish(policy)
}

fn rule(r: &mut Reader, name: &str, place: &FieldValue<'_>) -> Option<Rule> {
    let fields = r.fields(place, &FIELDS)?;
    r.require(&fields, "mode", "use copy, migrate or secondary");
    let is_push = fields.has("to");
    if !is_push {
        r.require(&fields, "from", "name a remote from the nodes' settings, or push to one with `to`");
    }
    let mode = r.not_empty(&fields, "mode", EMPTY);
    let mode =
        r.one_of(mode, &[("copy", Mode::Copy), ("migrate", Mode::Migrate), ("secondary", Mode::Secondary)]);
    let is_secondary = mode == Some(Mode::Secondary);
    for place in SELECTORS.iter().filter(|_| is_secondary).filter_map(|key| fields.get(key)) {
        r.error(&place.field, place.node.at, "a secondary copies everything: remove this field, or use copy");
    }
    let max_deletes = r.not_empty(&fields, "max_deletes", EMPTY).and_then(|place| {
        if mode.is_some() && !is_secondary {
            r.error(&place.field, place.node.at, "only a secondary deletes: remove this field");
        }
        r.integer(&place, 0, "a number such as 1000")
    });
    if let Some(place) = fields.get("to").filter(|_| mode.is_some_and(|mode| mode != Mode::Copy)) {
        r.error(&place.field, place.node.at, "only copy can push: change the mode, or use `from`");
    }
    for place in ["from", "catalog"].iter().filter(|_| is_push).filter_map(|key| fields.get(key)) {
        r.error(&place.field, place.node.at, "a rule with `to` reads only this registry: remove this field");
    }
    let remote = text(r, &fields, if is_push { "to" } else { "from" }, NAME, |name| {
        is_valid_name(name).then(|| name.to_owned())
    });
    let expected =
        "expected a lowercase repository pattern without a host or tag, such as team/app or team/**";
    let is_name =
        |text: &str| !text.contains(':') && (text.contains('*') || text.parse::<RepoName>().is_ok());
    let repos = list(r, &fields, "repos", expected, |text| text.parse().ok().filter(|_| is_name(text)));
    let every = interval(r, &fields, "every").unwrap_or(if is_secondary {
        SECONDARY_INTERVAL
    } else {
        DEFAULT_INTERVAL
    });
    let least_lag = if is_secondary { SECONDARY_MAX_LAG } else { Duration::ZERO };
    let (max_lag, filter) = (interval(r, &fields, "max_lag"), filter(r, &fields));
    if filter.is_some() && mode == Some(Mode::Migrate) {
        r.error(
            &place.field,
            fields.at,
            "migrate copies all tags: remove tags, except and highest, or use copy",
        );
    }
    let rule = Rule {
        name: name.to_owned(),
        every,
        max_lag: max_lag.unwrap_or(every.saturating_mul(3).max(least_lag)),
        max_deletes: max_deletes.unwrap_or(DEFAULT_MAX_DELETES),
        is_paused: r.flag(fields.get("paused")).unwrap_or(false),
        may_read_catalog: r.flag(fields.get("catalog")).unwrap_or(true),
        repos: repos.unwrap_or_else(|| vec![Pattern::anything()]),
        prefix: prefix(r, &fields).unwrap_or_default(),
        filter,
        mode: mode?,
        remote: remote?,
        is_push,
    };
    if let Some(name) = rule.named_repos().find(|name| rule.local_name(name).is_none()) {
        let why = format!("{name} does not start with prefix.source, or has no valid name at the target");
        r.error(&fields.path_of("repos"), fields.at, why);
    }
    Some(rule)
}

/// Warns about intervals such as `30M`, which is 30 months.
fn month_warnings(rule: &FieldValue<'_>) -> Vec<String> {
    let Value::Mapping(fields) = &rule.node.value else { return Vec::new() };
    let warning = |field: &Field| {
        let Value::Text(text) = &field.node.value else { return None };
        let why =
            duration::month_warning(text).filter(|_| ["every", "max_lag"].contains(&field.key.as_str()))?;
        Some(format!("line {}: {}.{}: {why}", field.at.line, rule.field, field.key))
    };
    fields.iter().filter_map(warning).collect()
}

fn filter(r: &mut Reader, fields: &Fields<'_>) -> Option<TagFilter> {
    let pattern = |text: &str| text.replace('*', "x").parse::<Tag>().ok().map(|_| text.to_owned());
    let [tags, except] =
        ["tags", "except"].map(|key| list(r, fields, key, "expected a tag pattern such as v1.*", pattern));
    let highest = r
        .not_empty(fields, "highest", EMPTY)
        .and_then(|place| r.integer(&place, 1, "a positive integer such as 5"));
    (tags.is_some() || except.is_some() || highest.is_some()).then(|| TagFilter {
        tags: tags.unwrap_or_else(|| vec!["*".to_owned()]),
        except: except.unwrap_or_default(),
        highest,
    })
}

fn prefix(r: &mut Reader, rule: &Fields<'_>) -> Option<(String, String)> {
    let place = r.not_empty(rule, "prefix", EMPTY)?;
    let fields = r.fields(&place, &["source", "target"])?;
    let path = |text: &str| {
        let text = text.trim_end_matches('/');
        (text.is_empty() || text.parse::<RepoName>().is_ok()).then(|| text.to_owned())
    };
    let expected = "expected the leading components of a repository name, such as team";
    let [source, target] =
        ["source", "target"].map(|key| text(r, &fields, key, expected, path).unwrap_or_default());
    Some((source, target))
}

fn interval(r: &mut Reader, fields: &Fields<'_>, key: &str) -> Option<Duration> {
    let parse = |text: &str| duration::parse(text).ok().filter(|duration| duration.as_secs() > 0);
    text(r, fields, key, "expected a duration of at least one second, such as 10m", parse)
}

fn text<T>(
    r: &mut Reader,
    fields: &Fields<'_>,
    key: &str,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Option<T> {
    let place = r.not_empty(fields, key, EMPTY)?;
    value(r, &place, expected, &parse)
}

fn list<T>(
    r: &mut Reader,
    fields: &Fields<'_>,
    key: &str,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Option<Vec<T>> {
    let place = r.not_empty(fields, key, EMPTY)?;
    let at = place.node.at;
    let items = r.items(Some(place), |r, place| value(r, &place, expected, &parse));
    if items.len() > PATTERNS_MAX {
        r.error(&fields.path_of(key), at, format!("must not have more than {PATTERNS_MAX} entries"));
        return None;
    }
    Some(items)
}

fn value<T>(
    r: &mut Reader,
    place: &FieldValue<'_>,
    expected: &str,
    parse: &impl Fn(&str) -> Option<T>,
) -> Option<T> {
    let parsed = parse(r.text(place)?);
    if parsed.is_none() {
        r.error(&place.field, place.node.at, expected);
    }
    parsed
}
