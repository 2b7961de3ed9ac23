//! The values `policies` and `robots`.

use std::collections::BTreeMap;

use chaos_tests::chart::helm::{Helm, text_of};
use chaos_tests::chart::{chart, examples};
use serde_json::{Value, json};
use trow_api_policy::declaration::{CHART, Declaration};

const ROBOT: &str = "--set=robots[0].name=ci,robots[0].expires=never,robots[0].existingSecret=ci-secret";
const ACCESS: &str = "--set=policies.access.version=1";

fn render(helm: &Helm, arguments: &[&str]) -> Vec<Value> {
    let text = helm.run(&[&["template", "trow", text_of(&chart())], arguments].concat()).unwrap();
    text.split("\n---\n").map(|object| serde_saphyr::from_str(object).unwrap()).collect()
}

fn find<'o>(objects: &'o [Value], kind: &str, name: &str) -> Option<&'o Value> {
    objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name)
}

#[test]
fn every_example_renders_a_declaration_that_trow_accepts() {
    let Some(helm) = Helm::new() else { return };
    for (name, values) in examples() {
        let objects = render(&helm, &["--values", text_of(&values)]);
        let Some(text) = objects.iter().find_map(|object| object["data"]["declaration.yaml"].as_str()) else {
            assert!(!["default", "policies", "production"].contains(&&*name), "{name} has no declaration");
            continue;
        };
        let files = BTreeMap::from([(name.clone(), text.to_owned())]);
        let declaration = Declaration::parse(&files, Some(CHART)).unwrap();
        assert!(
            declaration.robots.is_some() && declaration.trust_roots.is_some() && declaration.pins.is_some(),
            "{name}"
        );
    }
}

#[test]
fn declaring_objects_restarts_nothing_and_opens_only_their_secrets() {
    let Some(helm) = Helm::new() else { return };
    let (plain, declared) = (render(&helm, &[]), render(&helm, &[ROBOT, ACCESS]));
    let [before, after] = [&plain, &declared].map(|objects| find(objects, "StatefulSet", "trow").unwrap());
    assert_eq!(before["spec"], after["spec"]);
    assert_eq!(before["metadata"]["annotations"]["trow.io/declared"], "none");
    assert_eq!(after["metadata"]["annotations"]["trow.io/declared"], "access,robots");

    let readable = |objects: &[Value]| -> Vec<Value> {
        let rules = find(objects, "Role", "trow").unwrap()["rules"].as_array().unwrap().iter();
        let reads = rules
            .filter(|rule| rule["resources"] == json!(["secrets"]) && rule["verbs"] != json!(["create"]));
        reads.map(|rule| rule["resourceNames"].clone()).collect()
    };
    assert_eq!(readable(&plain), [json!(["trow-cluster"])]);
    assert_eq!(readable(&declared), [json!(["trow-cluster"]), json!(["ci-secret"])]);
}

#[test]
fn values_that_could_not_be_applied_are_rejected() {
    let Some(helm) = Helm::new() else { return };
    let without_api = "--set=kubernetes.enabled=false,cluster.existingSecret=keys";
    for (arguments, expected) in [
        (&[ROBOT, without_api][..], "kubernetes.enabled"),
        (&[ACCESS, without_api], "kubernetes.enabled"),
        (&["--set-string=policies.access="], "policies"),
        (&["--set=robots[0].name=ci,robots[0].existingSecret=ci"], "expires"),
        (&[ROBOT, "--set=robots[0].secret=x"], "secret"),
    ] {
        let error = helm
            .run(&[&["template", "trow", text_of(&chart())], arguments].concat())
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{arguments:?}: {error}");
    }
}
