//! Finds the images in a Kubernetes object that are to be judged.
//!
//! Every image that a kubelet would run or mount for the object is found, or else the object counts as not
//! understood. On an update an image is left out if the same container had the same image before. Names of images are
//! not parsed here.

use std::collections::HashSet;

use serde_json::Value;
use trow_api_spec::text::excerpt;

use super::review::{AdmissionRequest, Operation};

/// The most images in an object. Anybody who may create a Pod can cause a review, so its work is limited.
pub(super) const IMAGES_MAX: usize = 1000;

/// An image in the spec of a Pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PodImage {
    /// What the image is for.
    pub(super) part: PodPart,
    /// The name of the container or volume.
    pub(super) name: String,
    /// The image as it is written.
    pub(super) image: String,
    /// The place of that text in the object, as a JSON Pointer.
    pub(super) pointer: String,
}

impl PodImage {
    /// The container or volume, as `containers/web`.
    pub(super) fn place(&self) -> String {
        format!("{}/{}", self.part.list(), self.name)
    }

    fn identity(&self) -> (PodPart, &str, &str) {
        (self.part, &self.name, &self.image)
    }
}

/// What an image is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum PodPart {
    Container,
    InitContainer,
    EphemeralContainer,
    Volume,
}

impl PodPart {
    const ALL: [PodPart; 4] =
        [PodPart::Container, PodPart::InitContainer, PodPart::EphemeralContainer, PodPart::Volume];

    /// The list in a Pod's spec that has them.
    pub(super) fn list(self) -> &'static str {
        match self {
            PodPart::Container => "containers",
            PodPart::InitContainer => "initContainers",
            PodPart::EphemeralContainer => "ephemeralContainers",
            PodPart::Volume => "volumes",
        }
    }

    /// Where in an entry of that list the name of the image is.
    fn image(self) -> &'static [&'static str] {
        match self {
            PodPart::Volume => &["image", "reference"],
            _ => &["image"],
        }
    }
}

/// The part of an object that is to be judged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ToJudge {
    /// Nothing: the object is allowed.
    Nothing,
    /// These images, of a Pod or of a template for Pods.
    Images { is_pod: bool, images: Vec<PodImage> },
}

/// Finds the images that are to be judged.
///
/// # Errors
/// The object cannot be understood; the text says why.
pub(super) fn images_to_judge(request: &AdmissionRequest) -> Result<ToJudge, String> {
    // Kubernetes ignores changes of the spec in requests for `status`.
    let changes_no_image = matches!(request.operation, Operation::Delete | Operation::Connect);
    if changes_no_image || request.sub_resource() == "status" {
        return Ok(ToJudge::Nothing);
    }
    let Some(path) = pod_spec(&request.kind.group, &request.kind.kind) else {
        // This subresource starts containers, so an unknown kind must not pass.
        if request.sub_resource() == "ephemeralcontainers" {
            return Err(format!(
                "unknown kind {:?} in a request for ephemeral containers",
                excerpt(&request.kind.kind)
            ));
        }
        return Ok(ToJudge::Nothing);
    };
    if request.namespace().is_empty() {
        return Err(format!("the {} has no namespace", request.kind.kind));
    }
    if !request.object.is_object() {
        return Err(format!("the review of a {} has no object", request.kind.kind));
    }
    let is_pod = path.len() == 1;
    let mut images = images_in(&request.object, path)?;
    if request.operation == Operation::Update && request.old_object.is_object() {
        // If the old object cannot be understood, all images of the new one are judged.
        let old = images_in(&request.old_object, path).unwrap_or_default();
        let old: HashSet<_> = old.iter().map(PodImage::identity).collect();
        images.retain(|new| !old.contains(&new.identity()));
    }
    // A template may leave an image open, for a controller or another webhook to fill in. It is judged when the Pod is
    // made.
    images.retain(|named| is_pod || !is_left_open(&named.image));
    Ok(if images.is_empty() { ToJudge::Nothing } else { ToJudge::Images { is_pod, images } })
}

/// Istio's gateways have this as their image until its injector puts in that of the proxy.
const ISTIO_PLACEHOLDER: &str = "auto";

/// Whether a template leaves the image open. Kubernetes accepts white space around a name in templates but not in Pods;
/// OpenShift writes `" "` until an image stream says which image it is.
fn is_left_open(image: &str) -> bool {
    image.is_empty() || image != image.trim() || image == ISTIO_PLACEHOLDER
}

/// Every image of a Pod. Empty if the Pod cannot be understood.
pub(super) fn of_pod(pod: &Value) -> Vec<PodImage> {
    images_in(pod, &["spec"]).unwrap_or_default()
}

/// Where a kind of object has the spec of its Pods. None for kinds without Pods.
fn pod_spec(group: &str, kind: &str) -> Option<&'static [&'static str]> {
    Some(match (group, kind) {
        ("", "Pod") => &["spec"],
        ("apps", "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet")
        | ("", "ReplicationController")
        | ("batch", "Job") => &["spec", "template", "spec"],
        ("batch", "CronJob") => &["spec", "jobTemplate", "spec", "template", "spec"],
        _ => return None,
    })
}

/// Every image in the spec at `path`, in the order in which they are written.
fn images_in(object: &Value, path: &[&str]) -> Result<Vec<PodImage>, String> {
    let (mut spec, mut at) = (object, String::new());
    for key in path {
        at = format!("{at}/{key}");
        // Without a template there are no Pods.
        match field(spec, key, &at)? {
            Some(next) => spec = next,
            None => return Ok(Vec::new()),
        }
    }
    let mut images = Vec::new();
    for part in PodPart::ALL {
        let at = format!("{at}/{}", part.list());
        let list = match field(spec, part.list(), &at)? {
            None => continue,
            Some(Value::Array(list)) => list,
            Some(_) => return Err(format!("{at} is not a list")),
        };
        for (index, entry) in list.iter().enumerate() {
            images.extend(image_of(part, entry, format!("{at}/{index}"))?);
            if images.len() > IMAGES_MAX {
                return Err(format!("the object has more than {IMAGES_MAX} images"));
            }
        }
    }
    Ok(images)
}

/// The image of a container or volume. Other volumes have none.
fn image_of(part: PodPart, entry: &Value, at: String) -> Result<Option<PodImage>, String> {
    let name = match field(entry, "name", &at)? {
        Some(Value::String(name)) => name.clone(),
        None => String::new(),
        Some(_) => return Err(format!("{at}/name is not a string")),
    };
    let (mut image, mut pointer) = (Some(entry), at);
    for key in part.image() {
        let Some(value) = image else { break };
        pointer = format!("{pointer}/{key}");
        image = field(value, key, &pointer)?;
        if part == PodPart::Volume && *key == "image" && image.is_none() {
            return Ok(None);
        }
    }
    let image = match image {
        Some(Value::String(image)) => image.clone(),
        None => String::new(),
        Some(_) => return Err(format!("{pointer} is not a string")),
    };
    Ok(Some(PodImage { part, name, image, pointer }))
}

/// The value under a key; `null` counts as missing.
fn field<'v>(value: &'v Value, key: &str, at: &str) -> Result<Option<&'v Value>, String> {
    match value {
        Value::Object(fields) => Ok(fields.get(key).filter(|value| !value.is_null())),
        _ => Err(format!("{at} is missing because its parent is not an object")),
    }
}

#[cfg(test)]
mod tests;
