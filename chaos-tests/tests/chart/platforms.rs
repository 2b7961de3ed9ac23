//! The values that platform teams expect: security contexts, metadata, scheduling and Services.

use chaos_tests::chart::chart;
use chaos_tests::chart::helm::{Helm, text_of};
use serde_json::{Value, json};

const OPENSHIFT: &str = "--api-versions=security.openshift.io/v1";

/// Renders the chart with the mirror, backups and `arguments`.
fn objects(helm: &Helm, arguments: &[&str]) -> Vec<Value> {
    let chart = chart();
    let always = [
        "template",
        "trow",
        text_of(&chart),
        "--set=mirror.enabled=true,backup.enabled=true,scan.enabled=true",
    ];
    let text = helm.run(&[&always, arguments].concat()).unwrap();
    text.split("\n---\n").map(|object| serde_saphyr::from_str(object).unwrap()).collect()
}

/// Returns the Pod or Pod template of each object that has one, with the object's kind.
fn pods(objects: &[Value]) -> Vec<(&str, &Value)> {
    let pods: Vec<_> = objects
        .iter()
        .filter_map(|object| {
            let paths = ["", "/spec/template", "/spec/jobTemplate/spec/template"];
            let pod = paths
                .iter()
                .filter_map(|path| object.pointer(path))
                .find(|pod| pod["spec"]["containers"].is_array());
            Some((object["kind"].as_str()?, pod?))
        })
        .collect();
    assert_eq!(
        pods.len(),
        8,
        "Trow, the mirror, the scan worker, the check, the test, and three for backups"
    );
    pods
}

fn named<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name).unwrap()
}

#[test]
fn pods_have_no_fixed_ids_on_openshift() {
    let Some(helm) = Helm::new() else { return };
    for (arguments, expected) in [
        (&[][..], json!([65532, 65532, 65532])),
        (&[OPENSHIFT], json!([null, null, null])),
        (&["--set=openshift=true"], json!([null, null, null])),
        (&[OPENSHIFT, "--set=openshift=false"], json!([65532, 65532, 65532])),
        (&[OPENSHIFT, "--set=podSecurityContext.runAsUser=1000"], json!([1000, null, null])),
        (&["--set=podSecurityContext.fsGroup=null"], json!([65532, 65532, null])),
    ] {
        let objects = objects(&helm, arguments);
        for (kind, pod) in pods(&objects).into_iter().filter(|(kind, _)| *kind != "DaemonSet") {
            let (context, container) =
                (&pod["spec"]["securityContext"], &pod["spec"]["containers"][0]["securityContext"]);
            let ids = json!([context["runAsUser"], context["runAsGroup"], context["fsGroup"]]);
            assert_eq!(ids, expected, "{kind} {arguments:?}");
            assert_eq!(
                (&context["runAsNonRoot"], &container["capabilities"]["drop"]),
                (&json!(true), &json!(["ALL"]))
            );
            assert!(container["runAsUser"].is_null(), "{kind} {arguments:?}");
        }
    }
}

#[test]
fn the_mirror_can_write_under_selinux_and_be_limited_to_some_nodes() {
    let Some(helm) = Helm::new() else { return };
    let values =
        "--set=mirror.nodeSelector.pool=true,mirror.tolerations[0].key=a,mirror.resources.limits.memory=1Gi";
    let objects = objects(&helm, &[OPENSHIFT, values]);
    let pod = &named(&objects, "DaemonSet", "trow-mirror")["spec"]["template"]["spec"];
    assert_eq!(pod["securityContext"]["seLinuxOptions"]["type"], "spc_t");
    assert_eq!(
        (&pod["nodeSelector"]["pool"], &pod["tolerations"]),
        (&json!("true"), &json!([{ "key": "a" }]))
    );
    assert_eq!(pod["containers"][0]["resources"]["limits"]["memory"], "1Gi");
}

#[test]
fn labels_reach_every_object_and_pod_but_no_immutable_field() {
    let Some(helm) = Helm::new() else { return };
    let (plain, labelled) =
        (objects(&helm, &[]), objects(&helm, &["--set=commonLabels.cost=12345678,podLabels.team=a"]));
    for (before, after) in plain.iter().zip(&labelled) {
        assert_eq!(after["metadata"]["labels"]["cost"], "12345678", "{}", after["metadata"]);
        for field in ["selector", "volumeClaimTemplates"] {
            assert_eq!(before["spec"][field], after["spec"][field], "{}", after["metadata"]);
        }
    }
    for (kind, pod) in pods(&labelled) {
        assert_eq!(pod["metadata"]["labels"]["team"], "a", "{kind}");
    }
}

#[test]
fn a_numeric_image_tag_keeps_its_digits_or_is_rejected() {
    let Some(helm) = Helm::new() else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "image: { tag: 12345678 }").unwrap();
    for arguments in [&["--set=image.tag=12345678"][..], &["--values", text_of(file.path())]] {
        for (kind, pod) in pods(&objects(&helm, arguments)) {
            assert!(pod["spec"]["containers"][0]["image"].as_str().unwrap().ends_with(":12345678"), "{kind}");
        }
    }
    std::fs::write(&file, "image: { tag: 1.10 }").unwrap();
    let why =
        helm.run(&["template", "trow", text_of(&chart()), "--values", text_of(file.path())]).unwrap_err();
    assert!(why.contains("tag"), "{why}");
}

#[test]
fn a_strict_mirror_must_not_cover_the_registry_of_trows_own_image() {
    let Some(helm) = Helm::new() else { return };
    for (repository, strict, is_accepted) in [
        ("ghcr.io/acme/trow", "docker.io,quay.io", true),
        ("ghcr.io/acme/trow", "_default", true),
        ("ghcr.io/acme/trow", "quay.io,https://GHCR.io/", false),
        ("acme/trow", "index.docker.io", false),
        ("trow", "docker.io", false),
        ("registry.example:5000/trow", "_default", false),
    ] {
        let values =
            format!("--set=mirror.enabled=true,image.repository={repository},mirror.strict={{{strict}}}");
        match helm.run(&["template", "trow", text_of(&chart()), &values]) {
            Ok(text) => assert!(is_accepted && text.contains("- --strict="), "{values}"),
            Err(why) => assert!(!is_accepted && why.contains("Trow's own image"), "{values}: {why}"),
        }
    }
}

#[test]
fn the_client_service_can_be_restricted() {
    let Some(helm) = Helm::new() else { return };
    let values = "--set=service.type=LoadBalancer,service.nodePort=30501,service.externalTrafficPolicy=Local,\
                  service.loadBalancerSourceRanges={10.0.0.0/8}";
    let objects = objects(&helm, &[values]);
    let spec = &named(&objects, "Service", "trow")["spec"];
    let found = json!([
        spec["ports"][0]["nodePort"],
        spec["externalTrafficPolicy"],
        spec["loadBalancerSourceRanges"]
    ]);
    assert_eq!(found, json!([30501, "Local", ["10.0.0.0/8"]]));
}

#[test]
fn the_mirror_prefers_its_own_kubernetes_node_where_that_is_supported() {
    let Some(helm) = Helm::new() else { return };
    for (version, expected) in [("1.33.0", "PreferClose"), ("1.34.0", "PreferSameNode")] {
        let objects = objects(&helm, &["--kube-version", version]);
        assert_eq!(named(&objects, "Service", "trow-mirror")["spec"]["trafficDistribution"], expected);
    }
}

#[test]
fn topology_zones_spread_the_pods_and_init_containers_precede_trow() {
    let Some(helm) = Helm::new() else { return };
    let values =
        "--set=enabled=true,zone=topology,extraInitContainers[0].name=helper,extraInitContainers[0].image=a";
    let objects = objects(&helm, &["--kube-version=1.35.0", values]);
    let pod = &named(&objects, "StatefulSet", "trow")["spec"]["template"]["spec"];
    let constraints = pod["topologySpreadConstraints"].as_array().unwrap();
    assert!(
        constraints.iter().any(|it| it["topologyKey"] == "topology.kubernetes.io/zone"),
        "{constraints:?}"
    );
    assert_eq!(pod["initContainers"][0]["name"], "helper");
}

#[test]
fn the_default_image_and_that_of_another_project_get_a_warning() {
    let Some(helm) = Helm::new() else { return };
    let install = |values| {
        helm.run(&["install", "trow", text_of(&chart()), "--dry-run=client", "--set", values]).unwrap()
    };
    let default = install("replicas=3");
    assert!(default.contains("no image is published") && !default.contains("trow-registry"));
    assert!(install("image.repository=ghcr.io/trow-registry/trow").contains("different project"));
    let own = install("image.repository=registry.test/trow,metrics.rules=true");
    assert!(!own.contains("no image is published") && !own.contains("trow-registry"));
    for file in ["Chart.yaml", "../../node/debian/control", "../../.ci/package"] {
        assert!(!std::fs::read_to_string(chart().join(file)).unwrap().contains("trow-registry"), "{file}");
    }
}

#[test]
fn only_trow_nodes_get_a_requested_sidecar_and_all_pods_get_an_opt_out() {
    let Some(helm) = Helm::new() else { return };
    let values = r"--set=podAnnotations.vault\.hashicorp\.com/agent-inject=true,podLabels.kuma\.io/sidecar-injection=disabled";
    for (kind, pod) in pods(&objects(&helm, &[values])) {
        let is_injected = pod["metadata"]["annotations"]["vault.hashicorp.com/agent-inject"] == "true";
        assert_eq!(is_injected, kind == "StatefulSet", "{kind}");
        assert_eq!(pod["metadata"]["labels"]["kuma.io/sidecar-injection"], "disabled", "{kind}");
    }
}
