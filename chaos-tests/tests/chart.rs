//! The Helm chart renders deterministically, produces settings that nodes accept, and rejects invalid values by name.
//! Its generated files match their sources.

#[path = "chart/backup.rs"]
mod backup;
#[path = "chart/declaration.rs"]
mod declaration;
#[path = "chart/platforms.rs"]
mod platforms;
#[path = "chart/rendering.rs"]
mod rendering;
#[path = "chart/upgrade.rs"]
mod upgrade;

use std::fs;
use std::path::PathBuf;

use chaos_tests::chart::helm::{Helm, text_of};
use chaos_tests::chart::{self, Generated, chart, examples};

/// Asserts that each file has the generated content.
fn assert_current(files: Generated) {
    for (file, expected) in files {
        let found = fs::read_to_string(&file).unwrap_or_default();
        let line =
            found.lines().zip(expected.lines()).take_while(|(found, expected)| found == expected).count();
        assert!(
            found == expected,
            "{} is out of date: line {} is {:?} instead of {:?}. Run `cargo xtask generate`",
            file.display(),
            line + 1,
            found.lines().nth(line),
            expected.lines().nth(line),
        );
    }
}

#[test]
fn helm_finds_nothing_wrong_with_the_chart() {
    let Some(helm) = Helm::new() else { return };
    for (_, values) in examples() {
        let said = helm.run(&["lint", "--strict", text_of(&chart()), "--values", text_of(&values)]);
        said.unwrap_or_else(|why| panic!("{}: {why}", values.display()));
    }
}

#[test]
fn the_same_values_always_give_the_same_objects() {
    let Some(helm) = Helm::new() else { return };
    // Twice, because a template could use the time or random values.
    assert_current(chart::renderings(&helm));
    assert_current(chart::renderings(&helm));
}

#[test]
fn nodes_accept_every_setting_that_the_chart_writes() {
    let Some(helm) = Helm::new() else { return };
    let refused = |(name, values): (String, PathBuf)| {
        let machine = tempfile::tempdir().unwrap();
        rendering::lay_out(&helm.template(&chart(), &values), machine.path());
        rendering::check(machine.path()).err().map(|why| format!("ci/{name}.yaml: {why}"))
    };
    let refused: Vec<String> = examples().into_iter().filter_map(refused).collect();
    assert!(refused.is_empty(), "{}", refused.concat());
}

#[test]
fn wrong_values_are_refused_by_name() {
    let Some(helm) = Helm::new() else { return };
    let chart = chart();
    let refused = [
        ("replica=3", "replica"),
        ("replicas=many", "replicas"),
        ("replicas=null", "replicas"),
        ("image.tags=1", "tags"),
        ("persistence.size=20GB", "size"),
        ("persistence.size=20m", "size"),
        ("persistence.size=20Mi", "size"),
        ("webhook.failurePolicy=Never", "failurePolicy"),
        ("webhook.timeoutSeconds=60", "timeoutSeconds"),
        ("scan.repo=a", "repo"),
        ("scan.tempSize=30GB", "tempSize"),
        ("scan.trivy.image.digest=x", "digest"),
        ("zone=rack", "zone"),
        ("mirror.runtime=docker", "runtime"),
        ("backup.keep=0", "keep"),
        ("backup.url=https://s3.example.com/backups", "url"),
        ("backup.enabled=true,backup.url=s3://backups", "needs credentials"),
        ("backup.size=50GB", "size"),
        ("backup.schedule=daily", "schedule"),
        ("backup.claim=nfs", "claim"),
        ("auth.sessionTTL=long", "sessionTTL"),
        ("auth.loginLife=long", "loginLife"),
        ("access.audience=*", "audience"),
        ("audit.maxSize=1Gi", "maxSize"),
        ("events.flux.existingSecret=token", "url"),
        ("events.Flux.url=http://flux", "Flux"),
        ("events.flux.url=http://flux,events.flux.sendSecret=true", "events.flux.existingSecret"),
        ("configCheck.deadlineSeconds=0", "deadlineSeconds"),
        (r"podAnnotations.trow\.io/settings=x", "podAnnotations"),
        ("config=a = [b", "config"),
        ("kubernetes.enabled=false", "cluster.existingSecret"),
        ("ingress.enabled=true", "ingress.host"),
        ("httpRoute.enabled=true", "httpRoute.parentRefs"),
        ("mirror.enabled=true,tls.existingSecret=tls", "mirror.url"),
    ];
    for (value, key) in refused {
        let words = ["template", "trow", text_of(&chart), "--set", value];
        let why = helm.run(&words).expect_err(value);
        assert!(why.contains(key), "{value}: the answer does not name {key}: {why}");
    }
}

#[test]
fn the_table_of_values_is_made_from_their_comments() {
    assert_current(chart::value_tables());
}

#[test]
fn alerts_and_dashboard_are_those_of_the_documentation() {
    assert_current(chart::monitoring());
}

#[test]
fn the_kubernetes_object_takes_the_language_of_policies() {
    assert_current(chart::policy_schema());
}

#[test]
fn the_version_is_that_of_the_program() {
    let chart = fs::read_to_string(chart().join("Chart.yaml")).unwrap();
    let version = env!("CARGO_PKG_VERSION");
    for line in [format!("version: {version}"), format!("appVersion: {version}")] {
        assert!(chart.lines().any(|found| found == line), "Chart.yaml does not say {line:?}");
    }
}
