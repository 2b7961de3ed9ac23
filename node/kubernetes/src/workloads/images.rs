//! Extracts the images that a Pod runs or that a template references.

use serde_json::Value;
use trow_api_spec::ImageName;
use trow_blobs::gc::in_use::ImageUse;
use trow_raft_types::Digest;

/// The JSON pointers to the Pod `spec` in the watched kinds.
const SPECS: [&str; 4] =
    ["/spec", "/spec/template/spec", "/data/spec/template/spec", "/spec/jobTemplate/spec/template/spec"];
/// The container lists, each with its status list.
const CONTAINERS: [(&str, &str); 3] = [
    ("containers", "containerStatuses"),
    ("initContainers", "initContainerStatuses"),
    ("ephemeralContainers", "ephemeralContainerStatuses"),
];

/// The placeholder image of Istio gateways, which Istio's injector replaces.
const PLACEHOLDER: &str = "auto";

/// A container or an image volume.
pub(super) struct Container {
    pub image: Option<ImageName>,
    /// The reference as written. Empty for a placeholder.
    pub written: String,
    /// The digest that the runtime reports: the config digest if it knows no manifest.
    pub reported: Option<Digest>,
    /// The manifest digest that the runtime reports.
    pub runs: Option<Digest>,
    /// Whether it reports that digest under another repository, from which the Kubernetes node has the same image.
    pub runs_elsewhere: bool,
    /// Whether a replacement of the Pod would pull the image.
    pub may_pull: bool,
    /// Whether it accepts the digest that the Kubernetes node already has for the tag.
    pub may_reuse: bool,
    pub is_volume: bool,
}

impl Container {
    /// Returns the reported digest and the reference. The former may be another index with the same config, even from
    /// another registry, and a restart may pull the tag again.
    pub(super) fn uses(&self) -> impl Iterator<Item = ImageUse> {
        let by_name = self.image.as_ref().and_then(|image| {
            image
                .digest
                .map(ImageUse::Digest)
                .or_else(|| Some(ImageUse::Tag(image.path.clone(), image.tag.clone()?)))
        });
        self.runs.map(ImageUse::Digest).into_iter().chain(by_name)
    }
}

/// Returns the Pod specs in an object.
pub(super) fn specs(object: &Value) -> impl Iterator<Item = &Value> {
    SPECS.iter().filter_map(|at| object.pointer(at))
}

pub(super) fn extract(object: &Value) -> Vec<Container> {
    let (mut found, parse) = (Vec::new(), |image: &Value| image.as_str()?.parse().ok());
    for spec in specs(object) {
        for (containers, states) in CONTAINERS {
            for container in items(&spec[containers]) {
                let state = items(&object["status"][states]).find(|state| state["name"] == container["name"]);
                let id = state.and_then(|state| state["imageID"].as_str());
                let reported = id.and_then(|id| id.rsplit(['@', '/']).next()?.parse().ok());
                // An image ID without a repository is a config digest, not a manifest digest.
                let id = id.and_then(|id| id.rsplit_once('@'));
                let written =
                    container["image"].as_str().filter(|it| *it != PLACEHOLDER || reported.is_some());
                let (image, runs) =
                    (parse(&container["image"]), id.and_then(|(_, digest)| digest.parse().ok()));
                let runs_elsewhere =
                    id.zip(image.as_ref()).is_some_and(|((repo, _), image)| is_other(repo, image));
                let may_pull = containers != "ephemeralContainers"
                    && container["imagePullPolicy"] != "Never"
                    && container["image"] != PLACEHOLDER;
                let written = written.unwrap_or_default().to_owned();
                let may_reuse = may_reuse(&container["imagePullPolicy"], image.as_ref());
                found.push(Container {
                    image,
                    written,
                    reported,
                    runs,
                    runs_elsewhere,
                    may_pull,
                    may_reuse,
                    is_volume: false,
                });
            }
        }
        for image in items(&spec["volumes"]).filter_map(|volume| volume.get("image")) {
            found.push(Container {
                image: parse(&image["reference"]),
                written: image["reference"].as_str().unwrap_or_default().to_owned(),
                reported: None,
                runs: None,
                runs_elsewhere: false,
                may_pull: image["pullPolicy"] != "Never",
                may_reuse: false,
                is_volume: true,
            });
        }
    }
    found
}

/// Returns whether a pull policy is not `Always`, which is the default only for `latest`.
fn may_reuse(policy: &Value, image: Option<&ImageName>) -> bool {
    let is_latest = || image.and_then(|it| it.tag.as_ref()).is_none_or(|tag| tag.as_str() == "latest");
    policy.as_str().map_or_else(|| !is_latest(), |policy| policy != "Always")
}

/// Returns whether the repository of an image ID differs from the image's.
fn is_other(repo: &str, image: &ImageName) -> bool {
    let reported = repo.trim_start_matches("docker-pullable://").parse::<ImageName>();
    reported.is_ok_and(|it| (&it.host, &it.path) != (&image.host, &image.path))
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_image_id_is_from_another_repository_only_if_its_full_name_differs() {
        let image = "nginx:1".parse().unwrap();
        let others =
            ["docker.io/library/nginx", "docker-pullable://nginx", "quay.io/library/nginx", "acme/nginx"];
        assert_eq!(others.map(|repo| is_other(repo, &image)), [false, false, true, true]);
    }

    #[test]
    fn a_container_counts_by_the_digest_that_it_runs_and_by_its_name() {
        let extract = |object: &Value| extract(object).iter().flat_map(Container::uses).collect::<Vec<_>>();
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
