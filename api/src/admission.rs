//! The admission webhooks, which tell Kubernetes whether the images of a Pod may run.
//!
//! A review goes through these files, in order:
//!
//! - `webhook` receives it, and `review` parses it.
//! - `images` finds the images in the object, and `image_names` resolves their names.
//! - `current_policy` gives the policy, if this node may still rely on it.
//! - `judge_image` allows or denies each image. It looks up the `facts` that the rules require.
//! - `judge_review` denies the Pod if one of its images is denied.
//!
//! `mutate` rewrites images, and `namespaces` is the trait that gives the labels of a namespace. `seen` remembers
//! the images of reviews.
//!
//! Whatever goes wrong, the answer is a denial with the reason. But a request that changes no image is always
//! allowed, even without a quorum.

mod copies;
mod current_policy;
mod explain;
mod facts;
mod image_names;
mod images;
mod judge_image;
mod judge_review;
mod metrics;
mod mutate;
mod namespaces;
mod offline;
mod pause;
mod policy_warnings;
mod reply;
mod review;
mod seen;
pub mod signature;
mod webhook;

pub use explain::{Explained, ExplainedImage, Explainer, Question};
pub use metrics::AdmissionMetrics;
pub use mutate::ORIGINAL_IMAGES;
pub use namespaces::{Namespaces, NoNamespaces};
pub use offline::{Assumed, Offline};
pub use seen::{SEEN_MAX, SeenImage, SeenImages, SeenList};
pub use webhook::{Admission, router};

/// For fuzz targets: the object of a review, and the images in it that are judged, each with its place. None if the
/// review is not understood.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn judged_in(bytes: &[u8]) -> Option<(serde_json::Value, Vec<(String, String)>)> {
    let review = review::parse(bytes).ok()?;
    assert!(!review.uid.is_empty(), "the review could not be answered");
    let request = review.request.ok()?;
    let images = match images::images_to_judge(&request).ok()? {
        images::ToJudge::Nothing => Vec::new(),
        images::ToJudge::Images { images, .. } => {
            images.into_iter().map(|found| (found.pointer, found.image)).collect()
        }
    };
    Some((request.object, images))
}
