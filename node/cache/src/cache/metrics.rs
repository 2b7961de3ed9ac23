//! Metrics for upstream manifests.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use trow_api_oci::upstreams::{PullError, PulledManifest};

/// The result of refreshing a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefreshResult {
    /// The tag is unchanged.
    Same,
    /// The tag points to another manifest, or was not cached before.
    Moved,
    /// The tag does not exist upstream.
    Gone,
    /// The upstream request failed.
    Failed,
}

/// The result of recording a cached manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordResult {
    /// The manifest is in the metadata store.
    Stored,
    /// The update was dropped because the tag was moved concurrently.
    Dropped,
    /// The manifest could not be recorded.
    Failed,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    result: &'static str,
}

const CHECKED: [&str; 4] = ["same", "moved", "gone", "failed"];
const ANSWERED: [&str; 5] = ["given", "stale", "missing", "refused", "unavailable"];
const RECORDED: [&str; 3] = ["recorded", "dropped", "failed"];

/// The manifest counters. Clones share the same values.
#[derive(Clone, Debug)]
pub struct ManifestMetrics {
    checks: Family<Labels, Counter>,
    answers: Family<Labels, Counter>,
    records: Family<Labels, Counter>,
}

impl Default for ManifestMetrics {
    fn default() -> ManifestMetrics {
        let from_zero = |results: &[&'static str]| {
            let family = Family::<Labels, Counter>::default();
            for result in results {
                drop(family.get_or_create(&Labels { result }));
            }
            family
        };
        ManifestMetrics {
            checks: from_zero(&CHECKED),
            answers: from_zero(&ANSWERED),
            records: from_zero(&RECORDED),
        }
    }
}

impl ManifestMetrics {
    /// Registers the metrics in `registry`.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Tag revalidations against upstream registries, by result";
        registry.register("trow_cache_tag_checks", help, self.checks.clone());
        let help = "Requests for upstream manifests through this node, by result";
        registry.register("trow_cache_manifest_answers", help, self.answers.clone());
        let help = "Attempts to record upstream manifests in the metadata store, by result";
        registry.register("trow_cache_records", help, self.records.clone());
    }

    /// Counts a refresh of a tag.
    pub fn count_refresh(&self, what: RefreshResult) {
        let result = match what {
            RefreshResult::Same => "same",
            RefreshResult::Moved => "moved",
            RefreshResult::Gone => "gone",
            RefreshResult::Failed => "failed",
        };
        self.checks.get_or_create(&Labels { result }).inc();
    }

    /// Counts a response to a client.
    pub fn count_response(&self, answer: &Result<PulledManifest, PullError>) {
        let result = match answer {
            Ok(pulled) if pulled.stale.is_some() => "stale",
            Ok(_) => "given",
            Err(PullError::NotFound | PullError::Offline) => "missing",
            Err(
                PullError::Denied(_)
                | PullError::InCooldown { .. }
                | PullError::LoginNeeded
                | PullError::Range { .. },
            ) => "refused",
            Err(
                PullError::Unavailable { .. }
                | PullError::Egress { .. }
                | PullError::Bad(_)
                | PullError::Failed,
            ) => "unavailable",
        };
        self.answers.get_or_create(&Labels { result }).inc();
    }

    /// Counts an attempt to record a manifest.
    pub fn count_record(&self, what: RecordResult) {
        let result = match what {
            RecordResult::Stored => "recorded",
            RecordResult::Dropped => "dropped",
            RecordResult::Failed => "failed",
        };
        self.records.get_or_create(&Labels { result }).inc();
    }
}
