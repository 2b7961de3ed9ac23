//! What Roles and bindings amount to.

use kube::api::DynamicObject;
use serde_json::{Value, json};
use trow_api_policy::access::roles::RoleRule;

use super::fit;
use super::objects::{Kind, Objects};

/// `team-a/x` is an object of a namespace, `x` one of the cluster.
fn object(place: &str, mut fields: Value) -> DynamicObject {
    fields["metadata"] = match place.split_once('/') {
        Some((namespace, name)) => json!({ "namespace": namespace, "name": name }),
        None => json!({ "name": place }),
    };
    serde_json::from_value(fields).unwrap()
}

fn role(objects: &mut Objects, place: &str, rule: Value) -> bool {
    let kind = if place.contains('/') { Kind::Role } else { Kind::ClusterRole };
    objects.put(kind, &object(place, json!({ "rules": [rule] })))
}

fn bind(objects: &mut Objects, place: &str, (of, role): (&str, &str), subjects: Value) -> bool {
    let kind = if place.contains('/') { Kind::RoleBinding } else { Kind::ClusterRoleBinding };
    objects
        .put(kind, &object(place, json!({ "roleRef": { "kind": of, "name": role }, "subjects": subjects })))
}

fn may(verbs: &[&str], names: &[&str]) -> Value {
    json!({ "apiGroups": ["trow.io"], "resources": ["repositories"], "verbs": verbs, "resourceNames": names })
}

fn accounts(names: &[&str]) -> Value {
    names.iter().map(|name| json!({ "kind": "ServiceAccount", "namespace": "ci", "name": name })).collect()
}

fn lines(objects: &Objects) -> Vec<String> {
    let line = |RoleRule { binding, accounts, can, repos }| {
        format!("{binding}: {} {can:?} {}", accounts.join(","), repos.join(","))
    };
    objects.rules().map(line).collect()
}

/// The rules of a ClusterRole with one rule, bound at `place`.
fn bound(place: &str, rule: Value, subjects: Value) -> Vec<String> {
    let mut objects = Objects::default();
    role(&mut objects, "r", rule);
    bind(&mut objects, place, ("ClusterRole", "r"), subjects);
    lines(&objects)
}

#[test]
fn a_binding_is_about_the_repositories_of_its_namespace_or_of_the_cluster() {
    let check = |place, names: &[&str]| bound(place, may(&["pull"], names), accounts(&["web"]));
    assert_eq!(check("team-a/b", &[]), ["RoleBinding team-a/b: ci/web [Pull] team-a/**"]);
    assert_eq!(
        check("team-a/b", &["app", "x/y"]),
        ["RoleBinding team-a/b: ci/web [Pull] team-a/app,team-a/x/y"]
    );
    assert_eq!(check("b", &[]), ["ClusterRoleBinding b: ci/web [Pull] **"]);
    assert_eq!(check("b", &["base/os"]), ["ClusterRoleBinding b: ci/web [Pull] base/os"]);
    assert_eq!(check("f/b", &[]), [""; 0], "f/** is other registries");
    assert_eq!(check("f/b", &["docker.io/library/nginx"]), [""; 0]);
}

#[test]
fn resource_names_are_never_patterns() {
    for wrong in ["*", "**", "a*", "<namespace>", "<user>/x", "../team-b/app", "/app", "App", "app:1", ""] {
        for place in ["team-a/b", "b"] {
            assert_eq!(bound(place, may(&["pull"], &[wrong]), accounts(&["web"])), [""; 0], "{wrong}");
        }
        let beside = bound("team-a/b", may(&["pull"], &[wrong, "app"]), accounts(&["web"]));
        assert_eq!(beside, ["RoleBinding team-a/b: ci/web [Pull] team-a/app"], "{wrong}");
    }
}

#[test]
fn only_rules_that_name_the_repositories_of_trow_and_its_verbs_count() {
    let check = |rule| bound("b", rule, accounts(&["web"]));
    assert_eq!(check(may(&["*"], &[])), ["ClusterRoleBinding b: ci/web [Pull, Create, Push, Delete] **"]);
    assert_eq!(check(may(&["get", "create"], &[])), ["ClusterRoleBinding b: ci/web [Create] **"]);
    assert_eq!(check(may(&["get", "list"], &[])), [""; 0]);
    for (group, resource) in
        [("*", "*"), ("*", "repositories"), ("trow.io", "*"), ("other.io", "repositories")]
    {
        assert_eq!(check(json!({ "apiGroups": [group], "resources": [resource], "verbs": ["*"] })), [""; 0]);
    }
    for odd in [json!(null), json!(7), json!({ "nonResourceURLs": ["*"], "verbs": ["*"] })] {
        assert_eq!(check(odd), [""; 0]);
    }
}

#[test]
fn only_service_accounts_and_their_groups_count() {
    let check = |place, kind: &str, name: &str| {
        let found = bound(place, may(&["pull"], &[]), json!([{ "kind": kind, "name": name }]));
        found.first().map(|line| line.split(' ').nth(2).unwrap().to_owned())
    };
    for (kind, name, expected) in [
        ("ServiceAccount", "web", Some("team-a/web")),
        ("User", "system:serviceaccount:ci:web", Some("ci/web")),
        ("Group", "system:serviceaccounts:ci", Some("ci/*")),
        ("Group", "system:serviceaccounts", Some("*/*")),
        ("ServiceAccount", "*", None),
        ("User", "alice", None),
        ("User", "system:serviceaccount:*:web", None),
        ("User", "system:serviceaccount:ci:*", None),
        ("User", "system:serviceaccounts", None),
        ("Group", "system:serviceaccounts:*", None),
        ("Group", "system:serviceaccounts:", None),
        ("Group", "system:authenticated", None),
    ] {
        assert_eq!(check("team-a/b", kind, name).as_deref(), expected, "{kind} {name}");
    }
    assert_eq!(check("b", "ServiceAccount", "web"), None, "there is no namespace to take");
}

#[test]
fn a_binding_follows_the_role_that_it_names_and_no_other_of_that_name() {
    let mut objects = Objects::default();
    assert!(bind(&mut objects, "team-a/b", ("Role", "r"), accounts(&["web"])));
    assert!(!bind(&mut objects, "team-a/b", ("Role", "r"), accounts(&["web"])), "nothing has changed");
    bind(&mut objects, "b", ("Role", "r"), accounts(&["web"]));
    role(&mut objects, "r", may(&["delete"], &[]));
    role(&mut objects, "team-b/r", may(&["push"], &[]));
    assert_eq!(lines(&objects), [""; 0]);
    assert!(role(&mut objects, "team-a/r", may(&["pull"], &[])));
    assert_eq!(lines(&objects), ["RoleBinding team-a/b: ci/web [Pull] team-a/**"]);
    assert!(role(&mut objects, "team-a/r", may(&["get"], &[])));
    assert_eq!(lines(&objects), [""; 0]);
    assert!(!role(&mut objects, "team-a/r", may(&["list"], &[])), "such a role is not kept");
    role(&mut objects, "team-a/r", may(&["pull"], &[]));
    assert!(bind(&mut objects, "team-a/b", ("Role", "r"), json!(null)));
    assert_eq!(lines(&objects), [""; 0]);
}

#[test]
fn beyond_the_limit_rights_still_go_and_new_bindings_push_out_no_others() {
    let mut objects = Objects::default();
    role(&mut objects, "r", may(&["pull"], &[]));
    for place in ["x/b", "y/b"] {
        bind(&mut objects, place, ("ClusterRole", "r"), accounts(&["one", "two"]));
    }
    let full = fit::encode(&objects, fit::EMPTY, usize::MAX).unwrap().document;
    let next = |objects: &Objects, before: &[u8]| {
        let fitted = fit::encode(objects, before, full.len()).unwrap();
        (String::from_utf8(fitted.document).unwrap(), Vec::from_iter(fitted.omitted))
    };
    assert_eq!(fit::encode(&objects, fit::EMPTY, full.len() - 1).unwrap().omitted.len(), 1);

    bind(&mut objects, "a/b", ("ClusterRole", "r"), accounts(&["new"]));
    let (document, left_out) = next(&objects, &full);
    assert_eq!((document.as_bytes(), left_out), (&*full, vec!["RoleBinding a/b".to_owned()]));

    bind(&mut objects, "y/b", ("ClusterRole", "r"), accounts(&["one"]));
    let (document, left_out) = next(&objects, &full);
    assert_eq!((document.matches("ci/one").count(), document.matches("ci/two").count()), (2, 1));
    assert_eq!(left_out, ["RoleBinding a/b"]);

    assert!(objects.remove(Kind::RoleBinding, &object("x/b", json!({}))));
    let (document, left_out) = next(&objects, document.as_bytes());
    assert!(!document.contains("x/**") && document.contains("a/**") && left_out.is_empty(), "{document}");
    assert_eq!(next(&objects, document.as_bytes()).0, document, "the same rules are the same bytes");
}

#[test]
fn the_limit_has_room_for_five_thousand_bindings() {
    let mut objects = Objects::default();
    role(&mut objects, "r", may(&["pull", "push"], &[]));
    for at in 0..5000 {
        let place = format!("a-team-of-the-company-{at}/pullers");
        bind(
            &mut objects,
            &place,
            ("ClusterRole", "r"),
            json!([{ "kind": "ServiceAccount", "name": "default" }]),
        );
    }
    assert!(fit::encode(&objects, fit::EMPTY, super::POLICY_MAX).unwrap().omitted.is_empty());
}

#[test]
fn one_namespace_takes_neither_the_room_nor_the_time_of_the_others() {
    let mut objects = Objects::default();
    objects.put(Kind::Role, &object("a/r", json!({ "rules": vec![may(&["pull"], &[]); 10_000] })));
    role(&mut objects, "r", may(&["pull"], &[]));
    let many: Vec<String> = (0..4000).map(|at| format!("account-{at}")).collect();
    let many = accounts(&many.iter().map(String::as_str).collect::<Vec<_>>());
    for at in 0..20 {
        bind(&mut objects, &format!("a/huge-{at}"), ("Role", "r"), many.clone());
        bind(&mut objects, &format!("a/wide-{at}"), ("ClusterRole", "r"), many.clone());
    }
    bind(&mut objects, "b/b", ("ClusterRole", "r"), accounts(&["web"]));
    let fitted = fit::encode(&objects, fit::EMPTY, super::POLICY_MAX).unwrap();
    assert!(String::from_utf8(fitted.document).unwrap().contains("RoleBinding b/b"));
    assert!(fitted.omitted.len() >= 39 && fitted.omitted.iter().all(|it| it.starts_with("RoleBinding a/")));
}
