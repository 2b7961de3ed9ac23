//! What managers, scoped robot accounts and personal access tokens can do.

mod shared;

use std::sync::Arc;

use proptest::prelude::*;

use super::account_name;
use crate::access::{
    AccessPolicy, AccessRules, AnonymousLimits, Caller, ClusterPermission, Permissions, PersonalTokenCaller,
    Restriction, RobotCaller, ScopedRobotCaller, Verb,
};

const POLICY: &str = "
version: 1
issuers:
  corp: { url: https://sso.test, audience: trow, login: { console: https://trow.test/ui } }
  ci: { url: https://ci.test, audience: trow }
groups:
  a: [{ issuer: corp, claims: { groups: a } }, 'ci:build']
rules:
  - { who: [anyone], can: [pull], repos: [public/**, f/**] }
  - { who: [anyone], can: [push], repos: [scratch/**] }
  - { who: [anyone], cluster: [view] }
  - { who: [group:a], can: [manage], repos: [a/**, charts/a/*], except: [a/release/**] }
  - { who: [group:a], can: [pull], repos: [base/**] }
  - { who: [users], can: [manage], repos: [home/<user>/**] }
  - { who: [ops], can: [manage], repos: [a/release/**, 'b*/**'] }
  - { who: ['ci:build'], can: [manage], repos: [builds/**] }
  - { who: ['corp:Root'], cluster: [admin] }
";
const REPOS: [&str; 12] = [
    "a",
    "a/app",
    "a/release/app",
    "ab/app",
    "b/app",
    "base/os",
    "charts/a/x",
    "home/ann/x",
    "public/x",
    "scratch/x",
    "f/docker.io/library/nginx",
    "trow-restore",
];

fn rules_of(text: &str, pull: bool) -> Arc<AccessRules> {
    let limits = AnonymousLimits { pull, push: pull };
    Arc::new(AccessRules::new(AccessPolicy::parse(text).unwrap(), 1, Vec::new(), limits))
}

fn rules() -> Arc<AccessRules> {
    rules_of(POLICY, true)
}

fn sso(name: &str, group: &str) -> Caller {
    let claims = [("groups".to_owned(), group.to_owned())].into_iter();
    Caller::Sso(Arc::new(rules().sso_identity(&format!("corp:{name}"), claims)))
}

fn restriction(can: Verb, repos: &str) -> Restriction {
    Restriction::parse(&[can], &repos.split(' ').map(str::to_owned).collect::<Vec<_>>()).unwrap()
}

fn scoped(restriction: Restriction) -> Caller {
    Caller::ScopedRobot(Arc::new(ScopedRobotCaller {
        name: "robot+a+ci".to_owned(),
        scopes: vec!["a".parse().unwrap()],
        restriction,
        expires_at: 0,
    }))
}

fn token(owner: &Caller, restriction: Restriction) -> Caller {
    let Caller::Sso(owner) = owner.clone() else { panic!("only SSO users have tokens") };
    Caller::PersonalToken(Arc::new(PersonalTokenCaller {
        owner,
        name: "t".to_owned(),
        restriction,
        expires_at: 0,
    }))
}

fn can(permissions: &Permissions, repo: &str) -> String {
    let verbs = Verb::ALL.iter().filter(|(_, verb)| permissions.may(*verb, &repo.parse().unwrap()));
    verbs.map(|(word, _)| *word).collect::<Vec<_>>().join(" ")
}

#[test]
fn whoever_manages_any_repository_of_an_account_manages_a_part_of_it() {
    let (ann, ops) = (rules().permissions(sso("ann", "a")), rules().permissions(Caller::User("ops".into())));
    for (repos, expected) in [
        ("a/**", (true, true)),
        ("a/app", (true, false)),
        ("a/release/app", (false, true)),
        ("*/release/**", (false, true)),
        ("*/*/cache", (true, true)),
        ("a/app b/app", (true, true)),
        ("c/**", (false, false)),
    ] {
        let account = restriction(Verb::Push, repos);
        assert_eq!((ann.manages_part_of(&account), ops.manages_part_of(&account)), expected, "{repos}");
    }
    let all = restriction(Verb::Push, "a/**");
    assert!(!rules().permissions(token(&sso("ann", "a"), all.clone())).manages_part_of(&all));
}

#[test]
fn only_a_person_can_use_manage() {
    let robot = RobotCaller { name: "robot+x".to_owned(), groups: vec!["a".to_owned()], expires_at: None };
    let workload = rules().sso_identity("ci:build", std::iter::empty());
    let everything = Restriction::parse(&Verb::CONTENT, &["**".to_owned()]).unwrap();
    assert_eq!(can(&rules().permissions(sso("ann", "a")), "a/app"), "pull create push delete manage");
    for caller in [
        Caller::Robot(Arc::new(robot)),
        Caller::Oidc(Arc::new(workload)),
        token(&sso("ann", "a"), everything),
    ] {
        let permissions = rules().permissions(caller);
        assert_eq!(can(&permissions, "a/app"), "pull create push delete");
        assert!(
            !permissions.is_manager()
                && permissions.check_manages(&restriction(Verb::Pull, "a/app")).is_err()
        );
        assert!(permissions.caller_rules().iter().all(|rule| !rule.can.contains(&Verb::Manage)));
    }
    assert!(
        AccessPolicy::parse("version: 1\nrules: [{ who: [anyone], can: [manage], repos: [a] }]").is_err()
    );
    assert!(Restriction::parse(&[Verb::Manage], &["a".to_owned()]).is_err());
}

#[test]
fn an_account_is_named_after_the_rules_that_contain_its_patterns() {
    let (ann, ops, root) = (sso("ann", "a"), Caller::User("ops".into()), sso("root", ""));
    for (caller, repos, expected) in [
        (&ann, "a/app a/web/**", "a+ci"),
        (&ann, "a/app charts/a/*", "a~charts+a+ci"),
        (&ann, "a/**", "does not manage a/release/**"),
        (&ann, "a/*/app", "does not manage a/release/**"),
        (&ann, "a*/app", "does not manage all of"),
        (&ann, "a/app base/os", "does not manage all of base/os"),
        (&ann, "home/ann/**", "does not manage all of"),
        (&ops, "home/ops/**", "home+ops+ci"),
        (&ops, "home/*/x", "does not manage all of"),
        (&ops, "a/release/app", "a+release+ci"),
        (&ops, "base/os", "b*+ci"),
        (&Caller::User("*".into()), "home/*/x", "does not manage all of"),
        (&root, "home/ann/x", "home+ann+ci"),
        (&root, "**", "includes f/**"),
        (&root, "*/app", "includes f/**"),
        (&root, "trow-*", "includes trow-restore"),
        (&root, "public/**", "no rule lets anyone manage"),
    ] {
        let (rules, restriction) = (rules(), restriction(Verb::Push, repos));
        let checked = rules.permissions(caller.clone()).check_manages(&restriction);
        match checked.and_then(|()| account_name(&rules.scopes_of(&restriction)?, "ci")) {
            Ok(name) => assert!(name == expected && super::is_scoped_name(&name), "{repos}: {name}"),
            Err(why) => assert!(why.contains(expected), "{repos}: {why}"),
        }
    }
}

#[test]
fn a_scoped_account_has_its_own_permissions_and_the_pulls_of_an_anonymous_client() {
    let account = scoped(restriction(Verb::Push, "a/app home/bob/**"));
    let permissions = rules().permissions(account.clone());
    for (repo, expected) in [
        ("a/app", "pull create push"),
        ("home/bob/x", "pull create push"),
        ("a/other", ""),
        ("base/os", ""),
        ("public/x", "pull"),
        ("scratch/x", "pull"),
    ] {
        assert_eq!(can(&permissions, repo), expected, "{repo}");
    }
    let upstream = "f/docker.io/library/nginx".parse().unwrap();
    assert!(permissions.may(Verb::Pull, &upstream) && !permissions.may_pull_private(&upstream));
    assert!(permissions.decide_cluster(ClusterPermission::View).is_none());
    assert_eq!(can(&rules_of(POLICY, false).permissions(account), "public/x"), "");
}

#[test]
fn a_scoped_account_has_no_access_where_no_person_can_manage() {
    let in_builds = scoped(restriction(Verb::Push, "a/app builds/**"));
    let without_b = POLICY.replace("'b*/**'", "b/**");
    assert_eq!(can(&rules_of(&without_b, true).permissions(in_builds.clone()), "builds/x"), "");
    let demoted = rules_of(&POLICY.replace("can: [manage], repos: [a/**", "can: [push], repos: [a/**"), true);
    assert_eq!(can(&demoted.permissions(in_builds), "a/app"), "");
}

#[test]
fn the_managers_of_an_account_change_only_with_the_rules_for_its_repositories() {
    let account = restriction(Verb::Push, "a/app/**");
    for (from, to, differs) in [
        ("'b*/**'", "c/**", false),
        ("repos: [a/**, charts", "repos: [a/app/**, charts", false),
        ("'b*/**'", "a/app/x", true),
        ("groups: a }", "groups: b }", true),
        ("except: [a/release/**]", "except: [a/app/x]", true),
    ] {
        let changed = rules_of(&POLICY.replace(from, to), true);
        assert_eq!(changed.managers_of(&account) != rules().managers_of(&account), differs, "{to}");
    }
}

fn any_restriction() -> impl Strategy<Value = Restriction> {
    let words =
        &["a", "b", "a*", "*", "**", "app", "release", "charts", "home", "ann", "f", "public", "x"][..];
    let pattern =
        proptest::collection::vec(proptest::sample::select(words), 1..4).prop_map(|words| words.join("/"));
    (proptest::sample::select(&Verb::CONTENT[..]), pattern)
        .prop_map(|(verb, pattern)| restriction(verb, &pattern))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, rng_seed: proptest::test_runner::RngSeed::Fixed(16), ..Default::default() })]

    #[test]
    fn neither_a_token_nor_an_account_exceeds_the_person_who_created_it(restriction in any_restriction()) {
        let rules = rules();
        let anonymous = rules.permissions(Caller::Anonymous);
        for person in [sso("ann", "a"), sso("root", ""), sso("eve", "")] {
            let own = rules.permissions(person.clone());
            let (token, account) = (token(&person, restriction.clone()), scoped(restriction.clone()));
            let (token, account) = (rules.permissions(token), rules.permissions(account));
            prop_assert!(ClusterPermission::ALL.iter().all(|(_, it)| token.decide_cluster(*it).is_none()));
            for (repo, (_, verb)) in REPOS.iter().flat_map(|repo| Verb::ALL.map(|verb| (repo.parse().unwrap(), verb))) {
                let is_public = verb == Verb::Pull && anonymous.may(verb, &repo);
                let is_within = own.may(verb, &repo) && restriction.allows(verb, &repo) && repo.kind().follows_access_rules();
                prop_assert_eq!(token.may(verb, &repo), is_within || is_public);
                if own.check_manages(&restriction).is_ok() && account.may(verb, &repo) {
                    prop_assert!(is_public || own.may(Verb::Manage, &repo));
                }
                for caller in [&token, &account].into_iter().filter(|caller| caller.may(Verb::Pull, &repo)) {
                    prop_assert!(caller.pull_prefixes().iter().any(|prefix| repo.as_str().starts_with(prefix)));
                }
            }
        }
    }
}
