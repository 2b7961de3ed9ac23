//! Settings are part of the Pod template, and a hook validates them before a rollout.

use chaos_tests::chart::chart;
use chaos_tests::chart::helm::{Helm, text_of};

use crate::rendering::block;

/// The object that a template renders with these values, if any.
fn object(helm: &Helm, template: &str, values: &str) -> Option<String> {
    let all = helm.run(&["template", "trow", text_of(&chart()), "--set", values]).unwrap();
    let source = format!("# Source: trow/templates/{template}.yaml");
    all.split("---\n").find(|object| object.starts_with(&source)).map(str::to_owned)
}

fn pod_template(helm: &Helm, template: &str, values: &str) -> String {
    object(helm, template, values).unwrap().split_once("\n  template:\n").unwrap().1.to_owned()
}

#[test]
fn nodes_and_check_read_the_settings_from_their_pod_template() {
    let Some(helm) = Helm::new() else { return };
    for template in ["statefulset", "config-check"] {
        let pod = pod_template(&helm, template, "gc.grace=7h");
        assert!(block(&pod, "trow.io/settings").contains("grace = \"7h\""), "{pod}");
        assert!(pod.contains("fieldPath: metadata.annotations['trow.io/settings']"), "{pod}");
        assert!(pod.contains("value: /trow-settings/trow.toml"), "{pod}");
    }
}

#[test]
fn scaling_and_webhook_rules_do_not_restart_pods() {
    let Some(helm) = Helm::new() else { return };
    let pod = |values| pod_template(&helm, "statefulset", values);
    assert_eq!(pod("replicas=3"), pod("replicas=5,webhook.failurePolicy=Ignore,configCheck.enabled=false"));
}

#[test]
fn a_node_knows_its_grace_period_and_a_hung_one_does_not_get_it() {
    let Some(helm) = Helm::new() else { return };
    for (value, seconds) in [("null", 600), ("7200000", 7_200_000)] {
        let pod = pod_template(&helm, "statefulset", &format!("terminationGracePeriodSeconds={value}"));
        assert!(pod.contains(&format!("\n      terminationGracePeriodSeconds: {seconds}\n")), "{pod}");
        assert!(
            pod.contains(&format!("POD_GRACE_PERIOD_SECONDS\n              value: \"{seconds}\"")),
            "{pod}"
        );
        assert!(pod.contains("\n            terminationGracePeriodSeconds: 60\n"), "{pod}");
    }
}

#[test]
fn the_config_map_keeps_the_files_that_old_pods_need() {
    let Some(helm) = Helm::new() else { return };
    let map = object(&helm, "configmap", "webhook.enabled=false,auth.existingSecret=users").unwrap();
    for file in ["trow.toml", "htpasswd", "webhooks.yaml"] {
        assert!(map.contains(&format!("\n  {file}: ")), "{file} is missing");
    }
}

#[test]
fn the_check_needs_no_other_object_and_has_no_node_labels() {
    let Some(helm) = Helm::new() else { return };
    let pod = pod_template(&helm, "config-check", "podLabels.team=a");
    for text in ["configMap:", "secretName:", "serviceAccountName:", "/name: trow\n", "/instance:"] {
        assert!(!pod.contains(text), "the Pod has {text}");
    }
}

#[test]
fn the_check_is_skipped_when_disabled_or_unable_to_run() {
    let Some(helm) = Helm::new() else { return };
    for (values, runs) in [
        ("configCheck=null", true),
        ("configCheck.enabled=false", false),
        ("replicas=0", false),
        ("extraVolumes[0].name=a,extraVolumes[0].configMap.name=a", true),
        ("extraVolumes[0].name=a,extraVolumes[0].persistentVolumeClaim.claimName=a", false),
        ("extraVolumes[0].name=a,extraVolumes[0].csi.driver=a", false),
    ] {
        assert_eq!(object(&helm, "config-check", values).is_some(), runs, "{values}");
    }
}

#[test]
fn settings_too_large_for_an_annotation_are_rejected() {
    let Some(helm) = Helm::new() else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("config: a = '{}'", "a".repeat(250 << 10))).unwrap();
    let why = helm.run(&["template", text_of(&chart()), "--values", text_of(file.path())]).unwrap_err();
    assert!(why.contains("250 KiB"), "{why}");
}

#[test]
fn config_adds_to_the_settings_of_other_values_at_every_depth() {
    let Some(helm) = Helm::new() else { return };
    let values = "auth.sso.existingSecret=sso,config=auth.sso.check_earlier_logins = false";
    let settings = block(&pod_template(&helm, "statefulset", values), "trow.io/settings");
    assert!(
        settings.contains("client_secret_file") && settings.contains("check_earlier_logins = false"),
        "{settings}"
    );
}
