//! Parses the retention policy. An empty field is an error, because it would appear to protect something.

use std::time::Duration;

use trow_api_spec::pattern::Pattern;

use super::{DeleteRule, IgnoredPullers, KeepRule, Quota, RepoPatterns, RetentionPolicy, Tags, Unless};
use crate::yaml::reader::{FieldValue, Fields, Invalid, Reader};
use crate::yaml::{Node, Syntax, Value};
use crate::{duration, size};

/// The notice period of a rule that does not set one.
const DEFAULT_NOTICE: Duration = Duration::from_secs(7 * 24 * 3600);
/// The maximum length of `ignorePullsBy`, which is searched on every pull.
const IGNORED_PULLERS_MAX: usize = 100;

const EMPTY: &str = "is empty: set a value or omit the field";

pub(super) fn rules(root: &Node, syntax: Syntax) -> Result<RetentionPolicy, Vec<Invalid>> {
    let mut r = Reader::new(syntax);
    let Some(top) = r.fields(
        &FieldValue::new("", root),
        &["version", "mode", "delete", "keep", "limits", "ignorePullsBy"],
    ) else {
        return r.finish(RetentionPolicy::default());
    };
    r.version(&top);
    let rules = RetentionPolicy {
        deletion_enabled: r.one_of(top.get("mode"), &[("plan", false), ("delete", true)]).unwrap_or_default(),
        delete: r.items(top.get("delete"), delete_rule),
        keep: r.items(top.get("keep"), keep_rule),
        limits: r.items(top.get("limits"), limit),
        ignored_pullers: ignored_pullers(&mut r, &top),
    };
    r.finish(rules)
}

fn delete_rule(r: &mut Reader, place: FieldValue<'_>) -> Option<DeleteRule> {
    let fields = r.fields(&place, &["repos", "tags", "untagged", "buildCache", "unless", "notice"])?;
    r.require(&fields, "repos", "list repositories, or use [\"**\"] for all");
    let (repos, mut tags) = (repos(r, &fields), tags(r, &fields));
    let mut untagged = r.flag(fields.get("untagged"));
    let build_cache = r.flag(fields.get("buildCache")).unwrap_or_default();
    if build_cache && tags.is_none() && untagged != Some(true) {
        (tags, untagged) = (Some(Tags(vec!["*".to_owned()])), untagged.or(Some(true)));
    }
    if tags.is_none() && untagged != Some(true) {
        r.error(&place.field, fields.at, "selects nothing: add tags, untagged: true or buildCache: true");
    }
    let rule = DeleteRule {
        tags: tags.unwrap_or(Tags(Vec::new())),
        untagged: untagged.unwrap_or_default(),
        build_cache,
        unless: unless(r, &fields).unwrap_or_default(),
        notice: duration(r, &fields, "notice").unwrap_or(DEFAULT_NOTICE),
        repos: repos?,
    };
    if deletes_everything(&rule) {
        let why = "would delete every tag in every repository: narrow the rule or add `unless`";
        r.error(&place.field, fields.at, why);
    }
    Some(rule)
}

fn deletes_everything(rule: &DeleteRule) -> bool {
    let is_any = |pattern: &String| pattern.bytes().all(|byte| b"*/".contains(&byte));
    let Unless { newest, pushed, pulled, size } = rule.unless;
    let saves = newest > Some(0) || size > Some(0) || pushed.max(pulled) > Some(Duration::ZERO);
    !saves
        && !rule.build_cache
        && rule.repos.to_strings().iter().any(is_any)
        && rule.tags.0.iter().any(is_any)
}

fn unless(r: &mut Reader, rule: &Fields<'_>) -> Option<Unless> {
    let place = r.not_empty(rule, "unless", EMPTY)?;
    let fields = r.fields(&place, &["newest", "pushed", "pulled", "size"])?;
    let newest =
        r.not_empty(&fields, "newest", EMPTY).and_then(|place| r.integer(&place, 0, "an integer such as 5"));
    Some(Unless {
        newest,
        pushed: duration(r, &fields, "pushed"),
        pulled: duration(r, &fields, "pulled"),
        size: size(r, &fields),
    })
}

fn keep_rule(r: &mut Reader, place: FieldValue<'_>) -> Option<KeepRule> {
    let fields = r.fields(&place, &["repos", "tags"])?;
    let repos = repos(r, &fields).unwrap_or_else(|| RepoPatterns(vec![Pattern::anything()]));
    Some(KeepRule { repos, tags: tags(r, &fields) })
}

fn limit(r: &mut Reader, place: FieldValue<'_>) -> Option<Quota> {
    let fields = r.fields(&place, &["repos", "size"])?;
    r.require(&fields, "repos", "list the repositories that share the quota");
    r.require(&fields, "size", "specify a size such as 50GiB");
    repos(r, &fields).zip(size(r, &fields)).map(|(repos, size)| Quota { repos, size })
}

fn ignored_pullers(r: &mut Reader, top: &Fields<'_>) -> IgnoredPullers {
    let expected = "a user, robot+NAME, ISSUER:SUBJECT, group:NAME or anonymous";
    let is_valid = |text: &str| match text.strip_prefix("group:") {
        Some(group) => crate::access::is_valid_name(group),
        None => text.len() <= 512 && text.contains(|c| c != '*'),
    };
    let names = patterns(r, top, "ignorePullsBy", expected, |text| is_valid(text).then(|| text.to_owned()))
        .unwrap_or_default();
    if let Some(list) = top.get("ignorePullsBy").filter(|_| names.len() > IGNORED_PULLERS_MAX) {
        r.error(
            &list.field,
            list.node.at,
            format!("must not have more than {IGNORED_PULLERS_MAX} entries: use a group"),
        );
    }
    IgnoredPullers(names)
}

fn repos(r: &mut Reader, fields: &Fields<'_>) -> Option<RepoPatterns> {
    let expected =
        "a lowercase repository pattern without a host or tag, such as team/app, team/* or team/**";
    patterns(r, fields, "repos", expected, |text| text.parse().ok().filter(|_| !text.contains(':')))
        .map(RepoPatterns)
}

fn tags(r: &mut Reader, fields: &Fields<'_>) -> Option<Tags> {
    let is_pattern = |text: &str| text.replace('*', "x").parse::<trow_raft_types::Tag>().is_ok();
    let expected = "a tag pattern such as pr-*";
    patterns(r, fields, "tags", expected, |text| is_pattern(text).then(|| text.to_owned())).map(Tags)
}

fn patterns<T>(
    r: &mut Reader,
    fields: &Fields<'_>,
    key: &str,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Option<Vec<T>> {
    let list = r.not_empty(fields, key, EMPTY)?;
    Some(r.items(Some(list), |r, place| {
        let text = r.text(&place)?;
        let parsed = parse(text);
        if parsed.is_none() {
            r.error(&place.field, place.node.at, format!("expected {expected}"));
        }
        parsed
    }))
}

fn duration(r: &mut Reader, fields: &Fields<'_>, key: &str) -> Option<Duration> {
    let place = r.not_empty(fields, key, EMPTY)?;
    let parsed = match &place.node.value {
        Value::Text(text) if r.is_strict() && !duration::is_strict(text) => {
            Err("expected a duration such as 14d, 12h or 30min".to_owned())
        }
        Value::Text(text) => duration::parse_period(text).map_err(|error| error.to_string()),
        _ => Err(duration::InvalidDuration::Syntax.to_string()),
    };
    parsed.map_err(|why| r.error(&place.field, place.node.at, why)).ok()
}

fn size(r: &mut Reader, fields: &Fields<'_>) -> Option<u64> {
    let is_strict = r.is_strict();
    value(r, fields, "size", "a size such as 50GiB", |value| match value {
        Value::Text(text) if !is_strict || size::is_strict(text) => size::bytes(text),
        _ => None,
    })
}

fn value<T>(
    r: &mut Reader,
    fields: &Fields<'_>,
    key: &str,
    expected: &str,
    parse: impl Fn(&Value) -> Option<T>,
) -> Option<T> {
    let place = r.not_empty(fields, key, EMPTY)?;
    let parsed = parse(&place.node.value);
    if parsed.is_none() {
        r.error(&place.field, place.node.at, format!("expected {expected}"));
    }
    parsed
}

#[cfg(test)]
mod tests {
    use super::RetentionPolicy;

    #[test]
    fn the_samples_of_the_manual_are_read_however_they_are_saved() {
        let page = include_str!("../../../../docs/guides/retention.md");
        let samples: Vec<&str> =
            page.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
        assert!(samples.len() >= 3);
        for sample in samples {
            let rules = RetentionPolicy::parse(sample).unwrap();
            for saved in
                [sample.replace('\n', "\r\n"), format!("\u{feff}{sample}"), format!("---\n{}", sample.trim())]
            {
                assert_eq!(RetentionPolicy::parse(&saved).as_ref(), Ok(&rules), "{saved:?}");
            }
        }
    }

    #[test]
    fn a_rule_that_may_delete_more_than_was_meant_is_refused_with_its_place() {
        for (rule, said) in [
            ("{repos: ['**'], tags: ['*']}", "delete[0]: would delete every tag"),
            ("{repos: [a, '**/*'], tags: ['**'], unless: {newest: 0, pushed: 0s}}", "would delete every tag"),
            ("{tags: [a]}", "delete[0].repos: is missing"),
            ("{repos: [a]}", "selects nothing"),
            ("{repos: [a], tags: [a], unless: {puled: 3d}}", "unless.puled: unknown field"),
            ("{repos: [a], tags: [a], unless: {pulled: }}", "unless.pulled: is empty"),
            ("{repos: [a], tags: [a], unless: {pulled: 6m}}", "expected a duration with `min` or `months`"),
            ("{repos: [a], tags: 'a, b'}", "put the values in brackets"),
            ("{repos: [a], tags: [a], unless: {pushed: 30}}", "expected a duration"),
            ("{repos: [a], tags: [a], unless: {newest: -1}}", "expected an integer"),
            ("{repos: [a], tags: ['^pr-.+$']}", "tags[0]: expected a tag"),
            ("{repos: ['a:1'], untagged: true}", "repos[0]: expected a lowercase repository pattern"),
        ] {
            let mistakes = RetentionPolicy::parse(&format!("version: 1\ndelete: [{rule}]")).unwrap_err();
            assert!(mistakes[0].line == 2 && mistakes[0].to_string().contains(said), "{rule}: {mistakes:?}");
        }
        assert!(
            RetentionPolicy::parse("").is_err()
                && !RetentionPolicy::parse("version: 1").unwrap().deletion_enabled
        );
    }

    #[test]
    fn relaxed_spellings_mean_the_same_and_are_rejected_by_the_strict_syntax() {
        let clean = "version: 1\ndelete: [{repos: [a], tags: [b], unless: {pushed: 90min, size: 1536MiB}}]\n";
        let expected = RetentionPolicy::parse_as(clean, crate::Syntax::Strict).unwrap();
        for text in [
            clean.replace("90min", "1h30m"),
            clean.replace("90min", "90 Minutes"),
            clean.replace("1536MiB", "1.5GiB"),
            clean.replace("1536MiB", "1536Mi"),
            clean.replace("1536MiB", "1536mib"),
            clean.replace("[a]", "a"),
            clean.replace("[{", "{").replace("}]", "}"),
            clean.replace("repos: [a]", "<<: {repos: [a], tags: [other]}"),
            format!("{clean}---\n"),
        ] {
            assert_eq!(RetentionPolicy::parse(&text).as_ref(), Ok(&expected), "{text}");
            assert!(RetentionPolicy::parse_as(&text, crate::Syntax::Strict).is_err(), "{text}");
        }
    }
}
