//! Rules that name scoped robot accounts.

use std::sync::Arc;

use trow_api_spec::Prefixes;

use super::{POLICY, can, restriction, rules_of, sso, token};
use crate::access::check::{Accounts, Validator};
use crate::access::{AccessPolicy, AnonymousLimits, Caller, RobotCaller, ScopedRobotCaller, Verb};

const SHARED: &str = "
  - { who: [robot+*+*], can: [pull], repos: [base/**, f/docker.io/**, trow-*], except: [base/secret] }
  - { who: [robot+a+*], can: [pull], repos: [tools/a] }
  - { who: [anyone, robot+home+bob+*], can: [pull], repos: [tools/bob] }
";

fn policy() -> String {
    format!("{}{SHARED}", POLICY.trim_end())
}

fn account(scopes: &str, repos: &str) -> Arc<ScopedRobotCaller> {
    Arc::new(ScopedRobotCaller {
        name: "robot+x+ci".to_owned(),
        scopes: scopes.split(' ').map(|scope| scope.parse().unwrap()).collect(),
        restriction: restriction(Verb::Push, repos),
        expires_at: 0,
    })
}

/// Returns which of the shared repositories the caller can pull from, without anonymous pulls.
fn pulls(policy: &str, caller: Caller) -> String {
    let permissions = rules_of(policy, false).permissions(caller);
    let repos = ["base/os", "base/secret", "tools/a", "tools/bob", "trow-restore"];
    assert!(repos.iter().all(|repo| matches!(&*can(&permissions, repo), "" | "pull")));
    Vec::from_iter(repos.into_iter().filter(|repo| !can(&permissions, repo).is_empty())).join(" ")
}

#[test]
fn a_rule_matches_all_scoped_accounts_or_those_of_exactly_one_scope() {
    for (scopes, repos, expected) in [
        ("a", "a/app", "base/os tools/a"),
        ("a/release", "a/release/app", "base/os"),
        ("home/bob", "home/bob/**", "base/os tools/bob"),
        ("a charts/a", "a/app charts/a/*", "base/os tools/a"),
        ("builds", "builds/x", "base/os"),
        ("gone", "gone/app", ""),
    ] {
        assert_eq!(pulls(&policy(), Caller::ScopedRobot(account(scopes, repos))), expected, "{scopes}");
    }
}

#[test]
fn a_rule_for_scoped_accounts_matches_no_other_caller() {
    let policy = policy().replace("anyone, ", "");
    let robot = RobotCaller { name: "robot+a".to_owned(), groups: Vec::new(), expires_at: None };
    let personal = token(&sso("eve", ""), restriction(Verb::Pull, "**"));
    for caller in [Caller::Robot(Arc::new(robot)), Caller::User("robot+a+*".into()), personal] {
        assert_eq!(pulls(&policy, caller), "");
    }
}

#[test]
fn a_shared_upstream_repository_includes_private_images_and_is_listed() {
    let permissions = rules_of(&policy(), false).permissions(Caller::ScopedRobot(account("a", "a/app")));
    let is_private = |repo: &str| permissions.may_pull_private(&repo.parse().unwrap());
    assert!(is_private("f/docker.io/acme/base") && !is_private("f/ghcr.io/acme/base"));
    assert!(permissions.may_below(Verb::Pull, "base/") && !permissions.may_below(Verb::Pull, "public/"));
    assert!(!permissions.may_below(Verb::Create, "base/"));
    assert!(permissions.pull_prefixes().iter().any(|prefix| "base/os".starts_with(prefix)));
    let shown: Vec<String> = permissions.caller_rules().into_iter().map(|rule| rule.name).collect();
    assert_eq!(shown, ["the account's own permissions", "rules[9]", "rules[10]"]);
}

#[test]
fn a_rule_applies_only_while_a_person_manages_the_scope() {
    for (to, expected) in [
        ("can: [push], repos: [a/**", ""),
        ("can: [manage], repos: [a/app/**, a/app", ""),
        ("can: [manage], repos: ['**'", "base/os tools/a"),
        ("can: [manage], repos: [a/*", "base/os tools/a"),
    ] {
        let policy = policy().replace("can: [manage], repos: [a/**", to);
        assert_eq!(pulls(&policy, Caller::ScopedRobot(account("a", "a/app"))), expected, "{to}");
    }
    let excepted = policy().replace("except: [a/release/**]", "except: [a/app]");
    assert_eq!(pulls(&excepted, Caller::ScopedRobot(account("a", "a/app"))), "");
    let demoted = policy().replace("can: [manage], repos: [a/**, ", "can: [manage], repos: [");
    assert_eq!(pulls(&demoted, Caller::ScopedRobot(account("a charts/a", "a/app charts/a/x"))), "base/os");
}

#[test]
fn scoped_accounts_are_rejected_in_groups_and_with_any_other_permission() {
    for (text, expected) in [
        ("groups: { ci: [robot+*+*] }", "cannot be a group member"),
        ("rules: [{ who: [ann, robot+a+*], can: [pull, create], repos: [a] }]", "only `can: [pull]`"),
        ("rules: [{ who: [robot+*+*], can: [manage], repos: [a] }]", "only `can: [pull]`"),
        ("rules: [{ who: [robot+*+*], cluster: [view] }]", "only `can: [pull]`"),
        ("rules: [{ who: [robot+a+ci], can: [pull], repos: [a] }]", "single scoped robot account"),
        ("rules: [{ who: [robot+*], can: [pull], repos: [a] }]", "robot+*+*"),
        ("rules: [{ who: [robot+a/b+*], can: [pull], repos: [a] }]", "write one scope"),
        ("rules: [{ who: [robot+a~b+*], can: [pull], repos: [a] }]", "write one scope"),
        ("rules: [{ who: [robot+a+*+*], can: [pull], repos: [a] }]", "write one scope"),
        ("rules: [{ who: [robot++*], can: [pull], repos: [a] }]", "write one scope"),
        ("rules: [{ who: ['robot+home+<user>+*'], can: [pull], repos: [a] }]", "write one scope"),
    ] {
        let errors = AccessPolicy::parse(&format!("version: 1\n{text}")).unwrap_err();
        assert!(errors.iter().any(|error| error.why.contains(expected)), "{text}: {errors:?}");
    }
}

#[test]
fn a_scope_that_no_manage_rule_has_causes_a_warning() {
    let policy = AccessPolicy::parse(&policy().replace("robot+a+*", "robot+a+*, robot+a*+*")).unwrap();
    let limits = AnonymousLimits { pull: true, push: true };
    let mut warnings = Validator::new(&policy, &Accounts::default()).warnings(limits, &Prefixes::default());
    warnings.retain(|warning| warning.contains("scope"));
    assert!(warnings.len() == 1 && warnings[0].contains("the scope a*,"), "{warnings:?}");
}

#[test]
fn a_change_names_the_managers_who_gain_access() {
    let gains = |old: &str, new: &str, accounts: &[Arc<ScopedRobotCaller>]| {
        let all = rules_of(new, false).manager_gains(&rules_of(old, false), accounts);
        Vec::from_iter(all.iter().map(|it| format!("{}: {}", it.repos.join(" "), it.managers.join(", "))))
    };
    let with = |rule: &str| format!("{}  - {rule}\n", policy());
    let team = "corp with groups=a (in group:a)";
    let for_all = with("{ who: [robot+*+*], can: [pull], repos: [new, base/os] }");
    assert_eq!(gains(&policy(), &for_all, &[]), [format!("new: {team}, ops, users")]);
    let for_scope = with("{ who: [robot+a+*], can: [pull], repos: [new] }");
    assert_eq!(gains(&policy(), &for_scope, &[]), [format!("new: {team}")]);
    assert_eq!(gains(&policy(), &for_scope, &[account("a", "a/app")]), [format!("new: {team}")]);

    let crossing =
        |text: &str| format!("{text}  - {{ who: [eve], can: [manage], repos: ['*/b', '*/docs'] }}\n");
    let for_charts = with("{ who: [robot+charts+a+*], can: [pull], repos: [new] }");
    assert_eq!(gains(&crossing(&policy()), &crossing(&for_charts), &[]), [format!("new: {team}")]);
    let deeper = |text: &str| crossing(text).replace("'*/b'", "'**/b'");
    assert_eq!(gains(&deeper(&policy()), &deeper(&for_charts), &[]), [format!("new: {team}, eve")]);

    let narrower = with("{ who: [eve], can: [manage], repos: [a/app] }");
    assert_eq!(gains(&policy(), &narrower, &[]), ["base/** f/docker.io/** trow-*: eve"]);
    assert_eq!(
        gains(&policy(), &narrower, &[account("a", "a/app")]),
        ["base/** f/docker.io/** tools/a trow-*: eve"]
    );

    let no_exception = policy().replace(", except: [base/secret]", "");
    assert!(gains(&policy(), &no_exception, &[]).iter().any(|gain| gain.starts_with("base/**: ")));
    for (old, new) in [(&*no_exception, &*policy()), (&policy(), &policy()), (&policy(), POLICY)] {
        assert_eq!(gains(old, new, &[]), [""; 0]);
    }
}
