//! The admission webhooks, which tell Kubernetes whether the images of a Pod may run.
//!
//! A review passes through these modules in order:
//!
//! 1. `webhook` receives it, and `review` parses it.
//! 2. `images` finds the images in the object, and `image_names` resolves their names.
//! 3. `current_policy` returns the policy, which without a quorum is this node's stored one.
//! 4. `evaluator` allows or denies each image, after looking up the `facts` that the rules require.
//! 5. `pinning` checks that the image that was evaluated is the one that will run.
//! 6. `decisions` denies the Pod if any of its images is denied.
//!
//! An image is denied, with the reason, if a required fact cannot be looked up. A request that changes no image is
//! always allowed, even without a quorum.

mod admitted;
mod current_policy;
mod decisions;
mod evaluator;
mod explain;
mod facts;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod image_names;
mod images;
mod kept_images;
mod metrics;
mod mutate;
mod namespaces;
mod offline;
mod pause;
mod pinning;
mod policy_warnings;
mod replication;
mod response;
mod review;
mod reviewer;
mod scans;
mod seen;
pub mod signature;
mod webhook;

pub use explain::{ExplainQuery, ExplainedImage, Explainer, PolicyExplanation, WorkloadWarning};
pub use facts::ImageFacts;
pub use metrics::AdmissionMetrics;
pub use mutate::ORIGINAL_IMAGES;
pub use namespaces::{Namespaces, NoNamespaces};
pub use offline::{AssumedFacts, OfflineEvaluator};
pub use pinning::{Pinning, Registration};
pub use policy_warnings::PrivateUpstreams;
pub use scans::{NoScans, ScanResults};
pub use seen::{SEEN_MAX, SeenImage, SeenImages, SeenList};
pub use webhook::{Admission, router};
