use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::review::{self, API_VERSION, KIND};

fn asked(request: Value) -> AdmissionRequest {
    let mut whole = json!({ "uid": "u", "operation": "CREATE", "namespace": "team" });
    for (key, value) in request.as_object().unwrap() {
        whole[key] = value.clone();
    }
    let review = json!({ "apiVersion": API_VERSION, "kind": KIND, "request": whole });
    review::parse(review.to_string().as_bytes()).unwrap().request.unwrap()
}

fn pod(spec: Value) -> Value {
    json!({ "kind": { "kind": "Pod" }, "object": { "spec": spec } })
}

fn found(request: Value) -> Vec<String> {
    match images_to_evaluate(&asked(request)).unwrap() {
        ToEvaluate::Nothing => Vec::new(),
        ToEvaluate::Images { images, .. } => {
            images.iter().map(|named| format!("{} {} {}", named.name, named.image, named.pointer)).collect()
        }
    }
}

/// A spec with an image of each sort.
fn full() -> Value {
    json!({
        "containers": [{ "name": "a", "image": "i1" }, { "name": "b", "image": "i2" }],
        "initContainers": [{ "name": "c", "image": "i3" }],
        "ephemeralContainers": [{ "name": "d", "image": "i4", "targetContainerName": "a" }],
        "volumes": [
            { "name": "none", "emptyDir": {} },
            { "name": "e", "image": { "reference": "i5", "pullPolicy": "Always" } },
        ],
    })
}

#[test]
fn ephemeral_containers_of_an_unknown_kind_are_not_let_in() {
    let debugged = json!({ "kind": { "kind": "EphemeralContainers" }, "subResource": "ephemeralcontainers", "object": {} });
    let why = images_to_evaluate(&asked(debugged.clone())).unwrap_err();
    assert!(why.contains("unknown kind \"EphemeralContainers\""), "{why}");
    let mut deleted = debugged.clone();
    deleted["operation"] = "DELETE".into();
    assert_eq!(images_to_evaluate(&asked(deleted)), Ok(ToEvaluate::Nothing));
    let mut other = debugged;
    other["subResource"] = "binding".into();
    assert_eq!(images_to_evaluate(&asked(other)), Ok(ToEvaluate::Nothing));
}

#[test]
fn only_so_many_images_are_found() {
    let many = |count| pod(json!({ "containers": vec![json!({ "name": "a", "image": "i" }); count] }));
    assert_eq!(found(many(IMAGES_MAX)).len(), IMAGES_MAX);
    assert!(images_to_evaluate(&asked(many(IMAGES_MAX + 1))).unwrap_err().contains("more than 1000 images"));
}

#[test]
fn every_sort_of_image_is_found() {
    assert_eq!(
        found(pod(full())),
        [
            "a i1 /spec/containers/0/image",
            "b i2 /spec/containers/1/image",
            "c i3 /spec/initContainers/0/image",
            "d i4 /spec/ephemeralContainers/0/image",
            "e i5 /spec/volumes/1/image/reference",
        ]
    );
}

#[test]
fn every_kind_is_looked_into() {
    let template = json!({ "template": { "spec": full() } });
    for (group, kind, spec, at) in [
        ("apps", "Deployment", template.clone(), "/spec/template/spec"),
        ("apps", "StatefulSet", template.clone(), "/spec/template/spec"),
        ("apps", "DaemonSet", template.clone(), "/spec/template/spec"),
        ("apps", "ReplicaSet", template.clone(), "/spec/template/spec"),
        ("", "ReplicationController", template.clone(), "/spec/template/spec"),
        ("batch", "Job", template.clone(), "/spec/template/spec"),
        (
            "batch",
            "CronJob",
            json!({ "jobTemplate": { "spec": template } }),
            "/spec/jobTemplate/spec/template/spec",
        ),
    ] {
        let request = json!({ "kind": { "group": group, "kind": kind }, "object": { "spec": spec } });
        let all = found(request.clone());
        assert_eq!(all.len(), 5, "{kind}");
        assert!(all.iter().all(|one| one.contains(&format!(" {at}/"))), "{all:?}");
        let ToEvaluate::Images { object, .. } = images_to_evaluate(&asked(request)).unwrap() else {
            panic!("{kind}")
        };
        assert_eq!(object.kind, ObjectKind::Template, "{kind}");
    }
    for (group, kind) in [("", "Service"), ("example.com", "Pod"), ("autoscaling", "Scale"), ("", "Binding")]
    {
        let request = json!({ "kind": { "group": group, "kind": kind }, "object": { "spec": full() } });
        assert_eq!(images_to_evaluate(&asked(request)), Ok(ToEvaluate::Nothing), "{group}/{kind}");
    }
}

#[test]
fn what_changes_no_image_passes() {
    let old = json!({ "spec": full() });
    let update = |object: Value| {
        let kind = json!({ "kind": "Pod" });
        json!({ "kind": kind, "operation": "UPDATE", "object": object, "oldObject": old })
    };
    assert_eq!(found(update(old.clone())), Vec::<String>::new());

    let mut changed = old.clone();
    changed["spec"]["initContainers"][0]["image"] = "i9".into();
    assert_eq!(found(update(changed)), ["c i9 /spec/initContainers/0/image"]);

    // The same image in another container is judged again, since it was not running there.
    let mut moved = old.clone();
    moved["spec"]["containers"].as_array_mut().unwrap().push(json!({ "name": "z", "image": "i1" }));
    moved["spec"]["initContainers"][0] = json!({ "name": "a", "image": "i1" });
    assert_eq!(found(update(moved)), ["z i1 /spec/containers/2/image", "a i1 /spec/initContainers/0/image"]);

    // If the old object is missing or not understood, all images are judged.
    let mut request = update(old.clone());
    for before in [Value::Null, json!(7), json!({ "spec": { "containers": 7 } })] {
        request["oldObject"] = before;
        assert_eq!(found(request.clone()).len(), 5);
    }
    // For a new object the old one is ignored.
    let mut request = update(old.clone());
    request["operation"] = "CREATE".into();
    assert_eq!(found(request).len(), 5);
}

#[test]
fn deletes_connects_and_status_pass() {
    for (operation, sub_resource) in [
        ("DELETE", ""),
        ("CONNECT", "exec"),
        ("UPDATE", "status"),
        ("CREATE", "status"),
        ("DELETE", "status"),
    ] {
        let mut request = pod(full());
        request["operation"] = operation.into();
        request["subResource"] = sub_resource.into();
        assert_eq!(
            images_to_evaluate(&asked(request)),
            Ok(ToEvaluate::Nothing),
            "{operation} {sub_resource}"
        );
    }
    for sub_resource in ["", "ephemeralcontainers", "resize", "unheard-of"] {
        let mut request = pod(full());
        request["operation"] = "UPDATE".into();
        request["subResource"] = sub_resource.into();
        assert_eq!(found(request).len(), 5, "{sub_resource}");
    }
}

#[test]
fn what_is_not_understood_is_no_nothing() {
    let pods = [
        json!({ "containers": { "name": "a", "image": "i" } }),
        json!({ "containers": "i" }),
        json!({ "containers": [["a", "i"]] }),
        json!({ "containers": [{ "name": "a", "image": 1 }] }),
        json!({ "containers": [{ "name": 1, "image": "i" }] }),
        json!({ "containers": [{ "name": "a", "image": ["i"] }] }),
        json!({ "containers": [], "initContainers": 1 }),
        json!({ "containers": [], "ephemeralContainers": {} }),
        json!({ "containers": [], "volumes": [{ "name": "v", "image": "i" }] }),
        json!({ "containers": [], "volumes": [{ "name": "v", "image": { "reference": 1 } }] }),
        json!([]),
        json!("x"),
    ];
    for spec in pods {
        assert!(images_to_evaluate(&asked(pod(spec.clone()))).is_err(), "{spec}");
    }
    let deployment =
        |object: Value| json!({ "kind": { "group": "apps", "kind": "Deployment" }, "object": object });
    for object in [json!(null), json!([]), json!({ "spec": 1 }), json!({ "spec": { "template": [] } })] {
        assert!(images_to_evaluate(&asked(deployment(object.clone()))).is_err(), "{object}");
    }
    // Without a namespace its rules could not be applied.
    let mut request = pod(full());
    request["namespace"] = "".into();
    assert!(images_to_evaluate(&asked(request)).is_err());
}

#[test]
fn templates_may_leave_images_open_and_pods_may_not() {
    let open = json!({
        "containers": [
            { "name": "a" }, { "name": "b", "image": "" }, { "name": "c", "image": null },
            { "name": "d", "image": " " }, { "name": "e", "image": "\t \n" }, { "name": "f", "image": " nginx" },
            { "name": "istio-proxy", "image": "auto" },
        ],
        "volumes": [{ "name": "v", "image": {} }, { "name": "w", "image": { "reference": " " } }],
        "initContainers": null,
    });
    assert_eq!(found(pod(open.clone())).len(), 9);
    let template = json!({ "template": { "spec": open } });
    for (group, kind, spec) in [
        ("batch", "Job", template.clone()),
        ("apps", "Deployment", template.clone()),
        ("batch", "CronJob", json!({ "jobTemplate": { "spec": template } })),
    ] {
        let request = json!({ "kind": { "group": group, "kind": kind }, "object": { "spec": spec } });
        assert_eq!(images_to_evaluate(&asked(request)), Ok(ToEvaluate::Nothing), "{kind}");
    }
    // Other images beside them are judged, and so are images that only look like them.
    let named = ["auto:1", "docker.io/library/auto", "autos", "x", "A B"];
    let containers: Vec<Value> = named.iter().map(|image| json!({ "name": "a", "image": image })).collect();
    let spec =
        json!({ "template": { "spec": { "containers": containers, "initContainers": [{ "image": " " }] } } });
    let request = json!({ "kind": { "group": "apps", "kind": "Deployment" }, "object": { "spec": spec } });
    assert_eq!(found(request).len(), named.len());
    let request =
        json!({ "kind": { "kind": "ReplicationController" }, "object": { "spec": { "replicas": 0 } } });
    assert_eq!(images_to_evaluate(&asked(request)), Ok(ToEvaluate::Nothing));
}

/// The entries of each list in a Pod's spec: names and images. The image may be missing.
type Lists = [Vec<(String, Option<String>)>; 4];

fn lists() -> impl Strategy<Value = Lists> {
    let one = ("[a-z]{1,3}", proptest::option::of("[a-z]{1,2}"));
    let list = || proptest::collection::vec(one.clone(), 0..4);
    [list(), list(), list(), list()]
}

fn spec_of(lists: &Lists) -> Value {
    let mut spec = json!({ "restartPolicy": "Always" });
    for (part, list) in PodPart::ALL.into_iter().zip(lists) {
        let entries = list.iter().map(|(name, image)| match part {
            PodPart::Volume => json!({ "name": name, "image": { "reference": image } }),
            _ => json!({ "name": name, "image": image, "env": [{ "name": "image", "value": "i" }] }),
        });
        spec[part.field_name()] = entries.collect();
    }
    spec
}

proptest! {
    #[test]
    fn all_images_are_found_and_only_unchanged_ones_pass(old in lists(), new in lists(), update: bool) {
        let (operation, before) = if update { ("UPDATE", json!({ "spec": spec_of(&old) })) } else { ("CREATE", Value::Null) };
        let request = json!({
            "kind": { "kind": "Pod" }, "operation": operation, "object": { "spec": spec_of(&new) }, "oldObject": before,
        });
        let mut wanted = Vec::new();
        for (list, (old, new)) in old.iter().zip(&new).enumerate() {
            let is_new = |one: &&(String, Option<String>)| !(update && old.contains(one));
            wanted.extend(new.iter().filter(is_new).map(|(name, image)| (list, name.clone(), image.clone().unwrap_or_default())));
        }
        let found = match images_to_evaluate(&asked(request.clone())).unwrap() {
            ToEvaluate::Nothing => Vec::new(),
            ToEvaluate::Images { images, .. } => images,
        };
        for named in &found {
            let at = request["object"].pointer(&named.pointer).and_then(Value::as_str).unwrap_or_default();
            prop_assert_eq!(at, named.image.as_str());
        }
        let place = |part: PodPart| PodPart::ALL.iter().position(|one| *one == part).unwrap();
        let found: Vec<_> = found.into_iter().map(|named| (place(named.part), named.name, named.image)).collect();
        prop_assert_eq!(found, wanted);
    }

    #[test]
    fn whatever_an_object_is_somebody_says_what_it_is(text in "[\\[\\]{}\",:a-z0-9 ]{0,60}") {
        let object = serde_json::from_str(&text).unwrap_or(Value::String(text));
        for spec in [object.clone(), json!({ "containers": object }), json!({ "containers": [object] })] {
            // It must not panic, and everything that is found must be an image.
            if let Ok(ToEvaluate::Images { images, .. }) = images_to_evaluate(&asked(pod(spec))) {
                prop_assert!(images.iter().all(|named| named.pointer.starts_with("/spec/")));
            }
        }
    }
}
