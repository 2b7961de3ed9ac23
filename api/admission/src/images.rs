//! Extracts the images to evaluate from a Kubernetes object.
//!
//! Either every image that a kubelet would run or mount for the object is found, or the object is treated as
//! malformed. On an update, an image is skipped if the same container already had that image. Image
//! references are not parsed here.

use std::collections::HashSet;

use serde_json::Value;
use trow_api_oci::workloads::placement::Placement;
use trow_api_spec::text::excerpt;

use crate::review::{AdmissionRequest, Operation};

/// Maximum number of images in an object. Any user who can create a Pod can trigger a review, so the work per
/// review must be bounded.
pub(super) const IMAGES_MAX: usize = 1000;

/// An image in the spec of a Pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PodImage {
    /// The kind of container or volume that uses the image.
    pub(super) part: PodPart,
    /// The name of the container or volume.
    pub(super) name: String,
    /// The image reference as written.
    pub(super) image: String,
    /// The JSON Pointer to the image reference within the object.
    pub(super) pointer: String,
    /// Whether the pull policy is `Never`, so that the image must already be on the Kubernetes node.
    pub(super) is_preloaded: bool,
}

impl PodImage {
    /// Returns an identifier for the container or volume, such as `containers/web`.
    pub(super) fn location(&self) -> String {
        format!("{}/{}", self.part.field_name(), self.name)
    }

    fn identity(&self) -> (PodPart, &str, &str) {
        (self.part, &self.name, &self.image)
    }
}

/// The part of a Pod that uses an image.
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

    /// Returns the name of the Pod spec field that lists this kind of part.
    pub(super) fn field_name(self) -> &'static str {
        match self {
            PodPart::Container => "containers",
            PodPart::InitContainer => "initContainers",
            PodPart::EphemeralContainer => "ephemeralContainers",
            PodPart::Volume => "volumes",
        }
    }

    /// Returns the path to the image reference within an entry of that list.
    fn image_path(self) -> &'static [&'static str] {
        match self {
            PodPart::Volume => &["image", "reference"],
            _ => &["image"],
        }
    }
}

/// The images of an object that need evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ToEvaluate {
    /// No image needs evaluation, so the object is allowed.
    Nothing,
    /// The images of a Pod or Pod template.
    Images { object: ReviewedObject, images: Vec<PodImage> },
}

/// The properties of an object that matter for all its images. The default is a future Pod that may run anywhere.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ReviewedObject {
    pub(super) kind: ObjectKind,
    pub(super) placement: Placement,
}

/// What an object is to the kubelet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ObjectKind {
    /// A Pod that mutation has not seen yet, as in an explanation.
    #[default]
    FuturePod,
    /// An object from which a controller creates Pods.
    Template,
    /// A Pod. Validation sees it after mutation.
    Pod,
    /// The reflection of a static Pod, which its kubelet runs whatever the review decides.
    MirrorPod,
}

impl ObjectKind {
    /// Returns whether the object's image references are the ones that a kubelet pulls.
    pub(super) fn is_pod(self) -> bool {
        matches!(self, ObjectKind::Pod | ObjectKind::MirrorPod)
    }
}

/// Returns the images in `request` that need evaluation.
///
/// # Errors
/// Returns a description of the problem if the object is malformed.
pub(super) fn images_to_evaluate(request: &AdmissionRequest) -> Result<ToEvaluate, String> {
    // Kubernetes ignores spec changes in requests for the `status` subresource.
    let changes_no_image = matches!(request.operation, Operation::Delete | Operation::Connect);
    if changes_no_image || request.sub_resource() == "status" {
        return Ok(ToEvaluate::Nothing);
    }
    let Some(path) = pod_spec_path(&request.kind.group, &request.kind.kind) else {
        // This subresource starts containers, so an unknown kind must not pass.
        if request.sub_resource() == "ephemeralcontainers" {
            return Err(format!(
                "unknown kind {:?} in a request for ephemeral containers",
                excerpt(&request.kind.kind)
            ));
        }
        return Ok(ToEvaluate::Nothing);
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
        // If the old object is malformed, all images of the new object are evaluated.
        let old = images_in(&request.old_object, path).unwrap_or_default();
        let old: HashSet<_> = old.iter().map(PodImage::identity).collect();
        images.retain(|new| !old.contains(&new.identity()));
    }
    // A template may contain a placeholder for a controller or another webhook to fill in. The actual image is
    // evaluated when the Pod is created.
    images.retain(|named| is_pod || !is_placeholder(&named.image));
    let kind = match is_pod {
        false => ObjectKind::Template,
        true if request.object["metadata"]["annotations"].get(MIRROR_POD).is_some() => ObjectKind::MirrorPod,
        true => ObjectKind::Pod,
    };
    let placement = Placement::of(path.iter().fold(&request.object, |value, key| &value[key]));
    let object = ReviewedObject { kind, placement };
    Ok(if images.is_empty() { ToEvaluate::Nothing } else { ToEvaluate::Images { object, images } })
}

/// The annotation that identifies a mirror Pod.
const MIRROR_POD: &str = "kubernetes.io/config.mirror";

/// The placeholder image of Istio gateways, which Istio's injector replaces with the proxy image.
const ISTIO_PLACEHOLDER: &str = "auto";

/// Returns whether a template's image is a placeholder. Kubernetes accepts surrounding whitespace in templates
/// but not in Pods, and OpenShift uses `" "` until an image stream provides the image.
fn is_placeholder(image: &str) -> bool {
    image.is_empty() || image != image.trim() || image == ISTIO_PLACEHOLDER
}

/// Returns all images of a Pod, or an empty list if the Pod is malformed.
pub(super) fn pod_images(pod: &Value) -> Vec<PodImage> {
    images_in(pod, &["spec"]).unwrap_or_default()
}

/// Returns the path to the Pod spec within an object of this kind, or `None` if the kind has no Pods.
fn pod_spec_path(group: &str, kind: &str) -> Option<&'static [&'static str]> {
    Some(match (group, kind) {
        ("", "Pod") => &["spec"],
        ("apps", "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet")
        | ("", "ReplicationController")
        | ("batch", "Job") => &["spec", "template", "spec"],
        ("batch", "CronJob") => &["spec", "jobTemplate", "spec", "template", "spec"],
        _ => return None,
    })
}

/// Returns all images in the Pod spec at `path`, in spec order.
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
        let at = format!("{at}/{}", part.field_name());
        let list = match field(spec, part.field_name(), &at)? {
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

/// Returns the image of a container or image volume, or `None` for other volume types.
fn image_of(part: PodPart, entry: &Value, at: String) -> Result<Option<PodImage>, String> {
    let name = match field(entry, "name", &at)? {
        Some(Value::String(name)) => name.clone(),
        None => String::new(),
        Some(_) => return Err(format!("{at}/name is not a string")),
    };
    let (mut image, mut pointer) = (Some(entry), at);
    for key in part.image_path() {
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
    let policy =
        if part == PodPart::Volume { &entry["image"]["pullPolicy"] } else { &entry["imagePullPolicy"] };
    Ok(Some(PodImage { part, name, image, pointer, is_preloaded: policy == "Never" }))
}

/// Returns the value of `key`, treating `null` as missing.
fn field<'v>(value: &'v Value, key: &str, at: &str) -> Result<Option<&'v Value>, String> {
    match value {
        Value::Object(fields) => Ok(fields.get(key).filter(|value| !value.is_null())),
        _ => Err(format!("{at} is missing because its parent is not an object")),
    }
}

#[cfg(test)]
mod tests;
