//! Rewrites a Pod's images: pins tags to their current digests, and redirects upstream images to this registry.
//!
//! - An image whose content an enforced policy checks is always pinned. Everything else needs the `mutate` section.
//! - The tag is kept alongside the digest, so that tag rules still apply.
//! - The original references are saved in an annotation. User-supplied entries that are inconsistent with the
//!   Pod are removed.
//! - An image is rewritten only if it exists and the policy may allow it, and is never rewritten twice.
//! - A preloaded image keeps its name, which is the only one that its Kubernetes node has.
//! - An update that repeats an image's original reference keeps the rewritten one, so the container does not restart.
//! - Templates are not modified, because tools that manage them externally would detect drift. Neither are
//!   mirror Pods, which only reflect Pods that a kubelet already runs.

use std::collections::{BTreeMap, HashMap};

use futures::{StreamExt, stream};
use serde_json::{Value, json};
use trow_api_policy::image_policy::{DecidedBy, EffectivePolicy, Fact, Mutate};
use trow_api_spec::{Host, ImageName, Repository, UpstreamName};

use crate::evaluator::{IMAGE_CONCURRENCY, ImageEvaluator, ReviewContext, decide_by_names};
use crate::image_names::ResolvedImage;
use crate::images::{self, PodImage};
use crate::pinning::{mutates, pins};
use crate::response::AdmissionResponse;
use crate::review::AdmissionRequest;

/// The annotation that stores the original image references, as a JSON object keyed by container.
pub const ORIGINAL_IMAGES: &str = "trow.io/original-images";

/// Returns the response that rewrites `images` in the Pod. Its patch is empty if nothing changes.
pub(super) async fn patch(
    judge: &ImageEvaluator,
    context: ReviewContext<'_>,
    mutate: &Mutate,
    request: &AdmissionRequest,
    images: &[PodImage],
) -> AdmissionResponse {
    let pod = &request.object;
    let annotations = pod.pointer("/metadata/annotations");
    if *mutate == Mutate::default() && !context.active.policy.pins_digests() {
        return AdmissionResponse::default();
    }
    let running = images_by_location(&request.old_object);
    // Iterate by index: the compiler does not accept a closure over the references here.
    let rewritings = (0..images.len())
        .map(|at| rewrite(judge, context, mutate, &images[at], running.get(&images[at].location())));
    let rewritten: Vec<Option<Rewritten>> =
        stream::iter(rewritings).buffered(IMAGE_CONCURRENCY).collect().await;
    let rewritten = images.iter().zip(rewritten).filter_map(|(named, image)| Some((named, image?)));
    let rewritten: Vec<(&PodImage, Rewritten)> =
        rewritten.filter(|(named, new)| named.image != new.image).collect();
    let warnings = rewritten
        .iter()
        .filter_map(|(named, new)| Some(format!("image {:?}: {}", named.image, new.warning?)));
    let replace = |(named, new): &(&PodImage, Rewritten)| json!({ "op": "replace", "path": named.pointer, "value": new.image });
    let mut operations: Vec<Value> = rewritten.iter().map(replace).collect();
    operations.extend(annotate(judge, context, pod, annotations, rewritten.iter().map(|(named, _)| *named)));
    AdmissionResponse { patch: operations, warnings: warnings.collect(), ..AdmissionResponse::default() }
}

/// A new image reference.
struct Rewritten {
    image: String,
    warning: Option<&'static str>,
}

/// Returns the rewritten image reference, or `None` if it is unchanged. `running` is the reference before an update.
async fn rewrite(
    judge: &ImageEvaluator,
    context: ReviewContext<'_>,
    mutate: &Mutate,
    image: &PodImage,
    running: Option<&String>,
) -> Option<Rewritten> {
    let (written, resolved) = judge.names.parse(&image.image, context.other_hosts).ok()?;
    let sections = || context.scope.possible();
    let is_mutated = !image.is_preloaded && sections().all(|policy| mutates(policy, &resolved));
    // Neither a pull policy nor unknown labels may detach a requirement from the digest that it checks.
    let must_pin = || sections().any(|policy| mutates(policy, &resolved) && needs_digest(policy, &resolved));
    let pin = written.digest.is_none()
        && (sections().any(|policy| pins(policy, &resolved))
            || mutate.tag_to_digest && (is_mutated || must_pin()));
    let mirror = mutate.mirror.as_ref().filter(|_| is_mutated);
    let moved = mirror.and_then(|mirror| mirrored_name(mirror, &written, &resolved));
    let may_pin = mirror.is_some() && written.digest.is_none() && has_minimum(context, &resolved);
    if !pin && !may_pin && moved.is_none() {
        return None;
    }
    if let Some(running) =
        running.filter(|running| is_possible_rewrite(judge, context, &image.image, running))
    {
        return Some(Rewritten { image: running.clone(), warning: None });
    }
    if !judge.may_run(context, &resolved) {
        return None;
    }
    let pin = pin || (may_pin && mirror_pins(judge, context, &resolved).await);
    let mut image = moved.unwrap_or(written);
    if !pin {
        // If the mirror does not have the image, rewriting would break a Pod that starts without it.
        let Fact::Known(Some(_)) = judge.sources.pull_digest(&resolved, context.deadline).await else {
            return None;
        };
        return Some(Rewritten { image: image.to_string(), warning: None });
    }
    let pin = judge.sources.pin(&resolved, context).await?;
    image.digest = Some(pin.digest);
    Some(Rewritten { image: image.to_string(), warning: pin.warning })
}

/// Returns whether the image is from an upstream registry, and has a minimum release age in some namespace.
pub(crate) fn has_minimum(context: ReviewContext<'_>, image: &ResolvedImage) -> bool {
    matches!(image.repository, Some(Repository::Upstream(_)))
        && !context.active.policy.release_age_anywhere(&image.name).is_zero()
}

/// Returns whether `mutate.mirror` adds a digest without `tagToDigest`. A node cannot fall back to the upstream if the
/// mirror denies the tag, but it can pull the digest.
pub(crate) async fn mirror_pins(
    judge: &ImageEvaluator,
    context: ReviewContext<'_>,
    image: &ResolvedImage,
) -> bool {
    let (policy, tenant) = (&context.active.policy, (context.namespace, context.scope));
    policy.mutate().mirror.is_some()
        && context.scope.possible().all(|section| mutates(section, image))
        && judge.sources.is_tag_unusable(image, policy, tenant, context.deadline).await
}

/// Returns whether the policy requires a digest for the image, or checks the one that its tag points to.
fn needs_digest(policy: EffectivePolicy<'_>, image: &ResolvedImage) -> bool {
    let (decision, required) = decide_by_names(policy, image);
    matches!(decision.rule, DecidedBy::RequireDigest(_))
        || required.iter().any(|(_, needs)| needs.depends_on_content())
}

fn images_by_location(pod: &Value) -> HashMap<String, String> {
    images::pod_images(pod).into_iter().map(|named| (named.location(), named.image)).collect()
}

/// Returns the name of an upstream image at `mirror`.
fn mirrored_name(mirror: &Host, written: &ImageName, image: &ResolvedImage) -> Option<ImageName> {
    let Some(Repository::Upstream(upstream)) = &image.repository else { return None };
    // An image that uses one of this registry's names is already pulled through it.
    let is_direct = UpstreamName::new(written.host.clone(), &written.path).as_ref() == Some(upstream);
    is_direct.then(|| ImageName {
        host: mirror.clone(),
        path: upstream.as_stored().clone(),
        ..written.clone()
    })
}

/// Returns the operation that updates the annotation, or `None` if it is already correct.
fn annotate<'n>(
    judge: &ImageEvaluator,
    context: ReviewContext<'_>,
    pod: &Value,
    annotations: Option<&Value>,
    rewritten: impl Iterator<Item = &'n PodImage>,
) -> Option<Value> {
    let recorded = annotations.and_then(|all| all.get(ORIGINAL_IMAGES));
    let earlier = recorded.and_then(Value::as_str);
    let earlier = earlier.and_then(|text| serde_json::from_str::<BTreeMap<String, String>>(text).ok());
    let mut originals = earlier.clone().unwrap_or_default();
    // Users can also write this annotation, so drop entries that are inconsistent with the Pod.
    let images = images_by_location(pod);
    originals.retain(|place, original| {
        images.get(place).is_some_and(|image| is_possible_rewrite(judge, context, original, image))
    });
    originals.extend(rewritten.map(|named| (named.location(), named.image.clone())));
    let path = format!("/metadata/annotations/{}", ORIGINAL_IMAGES.replace('/', "~1"));
    match (recorded, annotations) {
        (None, _) if originals.is_empty() => None,
        (Some(_), _) if earlier.as_ref() == Some(&originals) && !originals.is_empty() => None,
        (Some(_), _) if originals.is_empty() => Some(json!({ "op": "remove", "path": path })),
        (_, Some(Value::Object(_))) => {
            Some(json!({ "op": "add", "path": path, "value": json!(originals).to_string() }))
        }
        _ => {
            let annotations = json!({ ORIGINAL_IMAGES: json!(originals).to_string() });
            Some(json!({ "op": "add", "path": "/metadata/annotations", "value": annotations }))
        }
    }
}

/// Returns whether `image` could be a rewrite of `original`: the same image with a digest added, or under its
/// name in this registry.
fn is_possible_rewrite(
    judge: &ImageEvaluator,
    context: ReviewContext<'_>,
    original: &str,
    image: &str,
) -> bool {
    let parse = |text| judge.names.parse(text, context.other_hosts);
    let (Ok((_, before)), Ok((written, now))) = (parse(original), parse(image)) else { return false };
    let (before, now) = (before.name, now.name);
    let same = (&before.host, &before.path, &before.tag) == (&now.host, &now.path, &now.tag);
    let pinned = before.digest.is_none() && now.digest.is_some();
    let moved = written.host != now.host;
    same && (pinned || (moved && before.digest == now.digest))
}
