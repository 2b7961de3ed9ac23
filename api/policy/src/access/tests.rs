//! The document, and the decisions by it. The replies that follow from them are tested over HTTP.

use std::sync::Arc;

use serde_json::json;

use super::check::{Accounts, Validator};
use super::oidc::VerifiedToken;
use super::roles::RoleRule;
use super::*;

const OPEN: AnonymousLimits = AnonymousLimits { pull: true, push: true };

/// The first sample of the manual.
fn sample() -> &'static str {
    let page = include_str!("../../../../docs/guides/access-control.md");
    page.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap()
}

fn rules_of(text: &str, roles: Vec<RoleRule>, limits: AnonymousLimits) -> Arc<AccessRules> {
    Arc::new(AccessRules::new(AccessPolicy::parse(text).unwrap(), 1, roles, limits))
}

fn user(name: &str) -> Caller {
    Caller::User(name.into())
}

fn robot(name: &str, groups: &[&str]) -> Caller {
    let groups = groups.iter().map(ToString::to_string).collect();
    Caller::Robot(Arc::new(RobotCaller { name: name.to_owned(), groups, expires_at: None }))
}

fn issued(rules: &AccessRules, issuer: &str, claims: serde_json::Value) -> Caller {
    let token = VerifiedToken {
        provider: issuer.to_owned(),
        claims: claims.as_object().unwrap().clone(),
        expires_at: 0,
    };
    Caller::Oidc(Arc::new(rules.caller_for_token(&token).unwrap()))
}

/// The verbs that the caller has.
fn can(rules: &Arc<AccessRules>, caller: &Caller, repo: &str) -> String {
    let (permissions, repo) = (rules.permissions(caller.clone()), repo.parse().unwrap());
    let verbs = Verb::ALL.iter().filter(|(_, verb)| permissions.may(*verb, &repo));
    verbs.map(|(word, _)| *word).collect::<Vec<_>>().join(" ")
}

fn accounts() -> Accounts {
    Accounts {
        inactive_groups: ["dormant".to_owned()].into(),
        scoped: Vec::new(),
        users: ["alice", "bob"].map(str::to_owned).into(),
        robots: [("robot+ci".to_owned(), vec!["ci".to_owned()])].into(),
    }
}

#[test]
fn rights_add_up_and_except_narrows_its_own_rule() {
    let rules = rules_of(sample(), Vec::new(), OPEN);
    let claims = |branch| json!({"sub": "repo:acme/app", "repository": "acme/app", "repository_owner_id": 1234, "ref": branch});
    let (ci, other) = (
        issued(&rules, "github", claims("refs/heads/main")),
        issued(&rules, "github", claims("refs/heads/x")),
    );
    let pod = issued(&rules, "k8s", json!({"sub": "system:serviceaccount:team-a:web"}));
    for (caller, repo, expected) in [
        (&Caller::Anonymous, "f/quay.io/a/b", "pull"),
        (&Caller::Anonymous, "team-a/app", ""),
        (&user("alice"), "public/x", "pull"),
        (&user("alice"), "home/alice/x", "pull create push delete"),
        (&user("alice"), "home/alice", ""),
        (&user("alice"), "home/bob/x", ""),
        (&user("alice"), "team-a/release", "pull create push"),
        (&user("alice"), "team-a/release/app", ""),
        (&user("alice"), "team-a2/app", ""),
        (&robot("robot+ci", &["dev"]), "team-a/app", "pull create push"),
        (&ci, "team-a/release/app", "pull create"),
        (&other, "team-a/release/app", ""),
        (&other, "public/x", "pull"),
        (&pod, "team-a/app", "pull"),
        (&pod, "team-b/app", ""),
        (&Caller::Admin, "team-b/app", "pull create push delete manage"),
    ] {
        assert_eq!(can(&rules, caller, repo), expected, "{} at {repo}", caller.name());
    }
    assert!(rules.permissions(ci).is_authenticated() && !rules.permissions(other).is_authenticated());
    assert_eq!(rules.permissions(user("bob")).pull_prefixes(), ["f/", "home/bob/", "public/", "team-a/"]);
}

#[test]
fn names_that_look_alike_get_nothing() {
    let text = "version: 1\nissuers: {a: {url: 'https://a.example', audience: t}, b: {url: 'https://b.example', audience: t}}\n\
                groups: {dev: [carol]}\nrules:\n\
                - {who: [alice, robot+ci, 'a:x', group:dev, {issuer: a, claims: {email: e@acme.example}}], can: [pull], repos: [r]}\n\
                - {who: [anyone], can: [pull], repos: [<namespace>/r, <user>/r]}";
    let rules = rules_of(text, Vec::new(), OPEN);
    let token = |issuer, sub: &str| issued(&rules, issuer, json!({"sub": sub, "email": "e@acme.example"}));
    for caller in
        [user("Alice"), user("\u{430}lice"), user("robot+ci"), user("dev"), robot("robot+alice", &[])]
    {
        assert_eq!(can(&rules, &caller, "r"), "", "{}", caller.name());
    }
    for caller in
        [token("b", "x"), token("a", "alice"), token("a", "x/r"), token("a", "system:serviceaccount:x:y")]
    {
        assert_eq!(can(&rules, &caller, "r") + &can(&rules, &caller, "x/r"), "", "{}", caller.name());
    }
    let verified =
        issued(&rules, "a", json!({"sub": "y", "email": "e@acme.example", "email_verified": true}));
    assert_eq!([can(&rules, &token("a", "x"), "r"), can(&rules, &verified, "r")], ["pull", "pull"]);
}

#[test]
fn settings_take_away_from_callers_without_a_name_only() {
    let text = "version: 1\nrules: [{who: [anyone], can: [push], repos: ['**']}]";
    for (pull, push, expected) in
        [(true, true, "pull create push"), (true, false, "pull"), (false, false, "")]
    {
        let rules = rules_of(text, Vec::new(), AnonymousLimits { pull, push });
        assert_eq!(can(&rules, &Caller::Anonymous, "a"), expected);
        assert_eq!(can(&rules, &user("alice"), "a"), "pull create push");
        assert_eq!(can(&rules, &user("alice"), trow_raft_types::name::STAGING_REPO), "");
    }
}

#[test]
fn without_a_document_all_is_as_the_settings_say() {
    for (pull, push, anonymous) in
        [(true, true, "pull create push"), (true, false, ""), (false, true, ""), (false, false, "")]
    {
        let rules = Arc::new(AccessRules::from_settings(AnonymousLimits { pull, push }));
        assert_eq!(can(&rules, &Caller::Anonymous, "a/b"), anonymous, "{pull} {push}");
        assert_eq!(can(&rules, &user("alice"), "a/b"), "pull create push");
    }
}

#[test]
fn a_role_counts_for_service_accounts_and_explain_names_its_binding() {
    let (accounts, repos) = (vec!["ci/*".to_owned()], vec!["team-b/**".to_owned()]);
    let role =
        RoleRule { binding: "RoleBinding team-b/ci".to_owned(), accounts, can: vec![Verb::Push], repos };
    let (rules, repo) = (rules_of(sample(), vec![role], OPEN), "team-b/app".parse().unwrap());
    let explained = explain::for_name(&rules, None, "k8s:ci/builder", Vec::new(), &repo).unwrap();
    assert_eq!(explained.verbs[2].rule.as_deref(), Some("RoleBinding team-b/ci"));
    assert_eq!(can(&rules, &issued(&rules, "github", json!({"sub": "ci/builder"})), "team-b/app"), "");
}

#[test]
fn who_names_members_and_the_owner_of_a_placeholder() {
    let rules = rules_of(sample(), Vec::new(), OPEN);
    let who = |repo: &str| -> Vec<String> {
        explain::grantees(&rules, &accounts(), &repo.parse().unwrap()).into_iter().map(|it| it.who).collect()
    };
    assert_eq!(who("team-a/app"), ["alice", "bob", "k8s:team-a/*", "admin"]);
    assert_eq!(who("home/bob/x"), ["bob", "k8s:home/*", "admin"]);
}

#[test]
fn a_blob_is_shared_only_with_those_who_could_pull_it_anyway() {
    let rules = rules_of(sample(), Vec::new(), OPEN);
    let shared = |asked: &str, other: &str| {
        rules.readers_may_also_pull(&asked.parse().unwrap(), &other.parse().unwrap())
    };
    assert!(shared("f/a.example/x", "f/b.example/y") && shared("f/a.example/x", "public/y"));
    assert!(!shared("f/a.example/x", "team-a/app") && !shared("f/a.example/x", "home/alice/x"));
}

#[test]
fn the_sample_is_read_however_it_is_saved() {
    let document = AccessPolicy::parse(sample()).unwrap();
    for saved in [sample().replace('\n', "\r\n"), format!("\u{feff}{}", sample()), sample().trim().to_owned()]
    {
        assert_eq!(AccessPolicy::parse(&saved).as_ref(), Ok(&document), "{saved:?}");
    }
}

#[test]
fn a_mistake_is_one_sentence_with_its_line() {
    for (line, said) in [
        ("rule: []", "rule: unknown field"),
        ("rules: [{who: [a], can: [pull], repos: [a], expect: [b]}]", "rules[0].expect: unknown field"),
        ("rules: [{who: [a], can: [read], repos: [a]}]", "is not one of pull, create, push, delete"),
        ("rules: [{who: [a], can: [pull]}]", "repos: is missing"),
        ("rules: [{who: [], can: [pull], repos: [a]}]", "who: is empty"),
        ("rules: [{who: a b, can: [pull], repos: [a]}]", "expected a list"),
        ("rules: [{who: ['*'], can: [pull], repos: [a]}]", "use `users`, `anyone` or a group"),
        ("rules: [{who: ['gh:x'], can: [pull], repos: [a]}]", "unknown issuer \"gh\""),
        ("rules: [{who: [a], can: [pull], repos: ['a:v1']}]", "without a tag"),
        ("rules: [{who: [anyone], cluster: [admin]}]", "would allow anyone to administer"),
        (
            "rules: [{who: [a], cluster: [admin], can: [pull], repos: [a]}]",
            "admin applies to all repositories",
        ),
        ("groups: {a: [group:b]}", "cannot be a group member"),
        ("issuers: {a: {url: 'https://a.example'}}", "audience: is missing"),
        ("issuers: {a: {url: 'http://a.example', audience: t}}", "an https:// URL"),
        ("issuers: {a: {audience: t}}", "either `url` or `kubernetes: true`"),
        ("immutable: [{repos: [a], tags: ['^v.+']}]", "expected a tag"),
        ("immutable: [{repos: [<user>/a], tags: [v]}]", "does not depend on the caller"),
    ] {
        let mistakes = AccessPolicy::parse(&format!("version: 1\n{line}")).unwrap_err();
        assert!(
            mistakes.len() == 1 && mistakes[0].line == 2 && mistakes[0].to_string().contains(said),
            "{line}: {mistakes:?}"
        );
    }
}

#[test]
fn what_is_odd_is_said_and_the_sample_has_one_such_thing() {
    let warnings = |text: &str| {
        Validator::new(&AccessPolicy::parse(text).unwrap(), &accounts()).warnings(OPEN, &Default::default())
    };
    assert!(matches!(&warnings(sample())[..], [one] if one.contains("add a fixed first segment")));
    let head =
        "version: 1\nissuers: {gh: {url: 'https://token.actions.githubusercontent.com', audience: t}}\n";
    for (who, rest, said) in [
        ("group:nobody", "can: [pull], repos: [a]", "group nobody has no members"),
        ("alcie", "can: [pull], repos: [a]", "user \"alcie\" not found"),
        ("anyone", "can: [push], repos: [a]", "anonymous clients can"),
        ("alice", "can: [pull], repos: [a/b/**], except: [a/**]", "the rule never matches"),
        ("robot+ci", "can: [pull], repos: [a/<user>]", "<user> never matches"),
        ("alice", "can: [pull], repos: [docker.io/**]", "f/<host>/<repository>"),
        ("'gh:repo:*'", "can: [pull], repos: [a]", "also match the owner"),
        ("{issuer: gh, claims: {ref: refs/heads/main}}", "can: [pull], repos: [a]", "also match the owner"),
        ("'gh:repo:acme/*', group:ci", "can: [pull], repos: [a]", ""),
    ] {
        let all = warnings(&format!("{head}rules: [{{who: [{who}], {rest}}}]"));
        let is_said = |one: &String| one.starts_with("line 3: rules[0]") && one.contains(said);
        assert!(all.len() == usize::from(!said.is_empty()) && all.iter().all(is_said), "{who}: {all:?}");
    }
}

#[test]
fn a_group_needs_a_member_and_an_administrator_must_exist() {
    let (accounts, parse) =
        (accounts(), |text: &str| AccessPolicy::parse(&format!("version: 1\n{text}")).unwrap());
    let mistakes = Validator::new(&parse("groups:\n  ci: []\n  dev:\n"), &accounts).errors();
    assert!(matches!(&mistakes[..], [one] if one.line == 4 && one.field == "groups.dev"), "{mistakes:?}");
    for (who, line) in [("alice", Some(2)), ("group:ci", Some(2)), ("alcie", None), ("robot+gone", None)] {
        let document = parse(&format!("rules: [{{who: [{who}], cluster: [admin]}}]"));
        assert_eq!(Validator::new(&document, &accounts).administrator_line(), line, "{who}");
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config { rng_seed: proptest::test_runner::RngSeed::Fixed(16), ..Default::default() })]

    #[test]
    fn a_damaged_document_is_refused_or_decides_without_a_panic(at in 0..2000usize, cut in 0..20usize, put in "[ -~\n]{0,4}") {
        let (text, at) = (sample(), at % sample().len());
        if let Ok(document) = AccessPolicy::parse(&format!("{}{put}{}", &text[..at], &text[(at + cut).min(text.len())..])) {
            Validator::new(&document, &accounts()).warnings(OPEN, &Default::default());
            let rules = Arc::new(AccessRules::new(document, 1, Vec::new(), OPEN));
            proptest::prop_assert_eq!(can(&rules, &Caller::Admin, "a"), "pull create push delete manage");
            explain::grantees(&rules, &accounts(), &"team-a/app".parse().unwrap());
        }
    }
}

#[test]
fn scan_allows_pulling_every_image_and_nothing_else() {
    let text = "version: 1\nrules: [{ who: [robot+scan], cluster: [scan] }, { who: [bob], can: [push], repos: ['**'] }]";
    let rules = rules_of(text, Vec::new(), AnonymousLimits { pull: true, push: false });
    let (worker, repo) = (rules.permissions(robot("robot+scan", &[])), |name: &str| name.parse().unwrap());
    for name in ["team-a/app", "f/docker.io/library/nginx"] {
        assert!(worker.may_pull_private(&repo(name)) && !worker.may(Verb::Create, &repo(name)), "{name}");
    }
    for name in ["f/scan_results", "f/imported_from/docker.io/library/nginx", "trow-restore"] {
        assert!(
            !worker.may(Verb::Pull, &repo(name))
                && !rules.permissions(user("bob")).may(Verb::Pull, &repo(name)),
            "{name}"
        );
    }
    assert!(worker.decide_cluster(ClusterPermission::View).is_none());
    let errors = AccessPolicy::parse(&text.replace("robot+scan", "anyone")).unwrap_err();
    assert!(errors[0].why.contains("forge scan results"));
}
