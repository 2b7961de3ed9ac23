//! The admission webhooks, which tell Kubernetes whether the images of a Pod may run.
//!
//! A review passes through these modules in order:
//!
//! 1. `webhook` receives it, and `review` parses it.
//! 2. `images` finds the images in the object, and `image_names` resolves their names.
//! 3. `current_policy` returns the policy, unless this node's copy is too stale.
//! 4. `judge_image` allows or denies each image, after looking up the `facts` that the rules require.
//! 5. `judge_review` denies the Pod if any of its images is denied.
//!
//! An image is denied, with the reason, if a required fact cannot be looked up. A request that changes no image is
//! always allowed, even without a quorum.

mod copies;
mod current_policy;
mod explain;
mod facts;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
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
