//! Extracts the images that a Pod runs or that a template references.

use serde_json::Value;
use trow_api_spec::ImageName;
use trow_blobs::gc::in_use::ImageUse;

/// The JSON pointers to the Pod `spec` in the watched kinds.
const SPECS: [&str; 4] =
    ["/spec", "/spec/template/spec", "/data/spec/template/spec", "/spec/jobTemplate/spec/template/spec"];
/// The container lists, each with its status list.
const CONTAINERS: [(&str, &str); 3] = [
    ("containers", "containerStatuses"),
    ("initContainers", "initContainerStatuses"),
    ("ephemeralContainers", "ephemeralContainerStatuses"),
];

pub(super) fn extract(object: &Value) -> Vec<ImageUse> {
    let mut images = Vec::new();
    for spec in SPECS.iter().filter_map(|at| object.pointer(at)) {
        for (containers, states) in CONTAINERS {
            for container in items(&spec[containers]) {
                let state = items(&object["status"][states]).find(|state| state["name"] == container["name"]);
                // An image ID without a repository is a config digest, not a manifest digest.
                let runs =
                    state.and_then(|state| state["imageID"].as_str()?.rsplit_once('@')?.1.parse().ok());
                // Also count the image reference. The ID may be another index with the same config, even from
                // another registry, and a restart may pull the tag again.
                images.extend(
                    runs.map(ImageUse::Digest).into_iter().chain(parse_reference(&container["image"])),
                );
            }
        }
        images.extend(
            items(&spec["volumes"]).filter_map(|volume| parse_reference(&volume["image"]["reference"])),
        );
    }
    images
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn parse_reference(image: &Value) -> Option<ImageUse> {
    let image: ImageName = image.as_str()?.parse().ok()?;
    image.digest.map(ImageUse::Digest).or_else(|| Some(ImageUse::Tag(image.path, image.tag?)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trow_raft_types::Digest;

    use super::*;

    #[test]
    fn a_container_counts_by_the_digest_that_it_runs_and_by_its_name() {
        let digest = Digest::sha256(b"web");
        let tag = |repo: &str, tag: &str| ImageUse::Tag(repo.parse().unwrap(), tag.parse().unwrap());
        let spec = json!({
            "containers": [{ "name": "web", "image": "a.example:5000/shop/web:1" }],
            "initContainers": [{ "name": "init", "image": "trow.internal/init" }],
            "volumes": [{ "image": { "reference": "trow.internal/model:2" } }, { "emptyDir": {} }],
        });
        let status = json!({
            "containerStatuses": [{ "name": "web", "imageID": format!("b.example/other@{digest}") }],
            "initContainerStatuses": [{ "name": "init", "imageID": "" }],
        });
        let rest = [tag("init", "latest"), tag("model", "2")];
        assert_eq!(
            extract(&json!({ "spec": spec, "status": status })),
            [&[ImageUse::Digest(digest), tag("shop/web", "1")][..], &rest].concat()
        );
        let set = json!({ "spec": { "template": { "spec": spec } } });
        for object in [json!({ "data": set }), json!({ "spec": { "jobTemplate": set } }), set] {
            assert_eq!(extract(&object), [&[tag("shop/web", "1")][..], &rest].concat());
        }
    }
}
