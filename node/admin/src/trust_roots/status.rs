//! The ages of the trust roots, for lists, warnings and metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use trow_api_admin::types::finding::Finding;
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::types::trust_root::TrustRootInfo;
use trow_api_admin::warnings::WarningSource;
use trow_api_oci::records::Record as _;
use trow_api_oci::trust_roots::StoredRoot;
use trow_api_policy::declaration::ObjectName;
use trow_api_policy::signature::sigstore::{BUILT_IN, BUILT_IN_AT};
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, clock};

use super::{TrustRoots, named_in};
use crate::apply::owner::Owner;

const DAY: u64 = 24 * 3_600_000;
/// The age in milliseconds from which a root is stale. Sigstore's logs rotate about every six months.
const STALE: u64 = 90 * DAY;
/// The interval at which the metric is updated.
const METRIC_INTERVAL: Duration = Duration::from_secs(5);

impl TrustRoots {
    /// Returns the names of the roots that the image policy uses. Blocks.
    pub(super) fn used(&self, view: &View) -> Result<BTreeSet<String>, StateError> {
        let mut used = self.used.lock();
        if used.0 != view.policy_revision()?
            && let Some(row) = view.policy()?
        {
            *used = (Some(row.revision), named_in(&String::from_utf8_lossy(&row.document)));
        }
        Ok(used.1.clone())
    }

    /// Returns the roots in effect, ordered by name. Blocks.
    pub(super) fn list(&self, view: &View) -> Result<Vec<TrustRootInfo>, StateError> {
        let (used, mut roots) = (self.used(view)?, BTreeMap::new());
        let mut add = |name: &str, source: &str, json: &str, at: u64| {
            let (digest, age_ms) = (Digest::sha256(json.as_bytes()), clock::now().saturating_sub(at));
            let info = TrustRootInfo {
                name: name.to_owned(),
                source: source.to_owned(),
                digest,
                age_ms,
                is_used: used.contains(name),
                declared_by: None,
            };
            roots.insert(name.to_owned(), info);
        };
        BUILT_IN.iter().for_each(|root| add(root.name, "built-in", root.json, BUILT_IN_AT));
        StoredRoot::scan(view, |name, stored| {
            let StoredRoot { json, is_imported, at, .. } = stored.value;
            add(name, if is_imported { "imported" } else { "refreshed" }, &json, at);
        })?;
        for (name, root) in &mut roots {
            root.declared_by =
                Owner::of(view, &ObjectName::TrustRoot(name.clone()))?.map(|owner| owner.source);
        }
        Ok(roots.into_values().collect())
    }

    /// Registers `trow_trust_root_age_seconds`, and returns the task that updates it.
    pub fn register(&self, registry: &mut Registry) -> impl Future<Output = ()> + use<> {
        let (this, ages) = (self.clone(), Family::<[(&str, String); 1], Gauge>::default());
        let help = "Time since a trust root that the image policy uses was refreshed or imported";
        registry.register("trow_trust_root_age_seconds", help, ages.clone());
        async move {
            loop {
                let state = this.clone();
                // An unreadable metadata store terminates the process elsewhere.
                let roots = blocking(move || state.list(&state.metadata.local())).await.unwrap_or_default();
                ages.clear();
                for root in roots.into_iter().filter(|root| root.is_used) {
                    ages.get_or_create(&[("root", root.name)]).set((root.age_ms / 1000) as i64);
                }
                tokio::time::sleep(METRIC_INTERVAL).await;
            }
        }
    }
}

impl WarningSource for TrustRoots {
    fn warnings(&self, view: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        let used = self.used(view)?;
        let roots = if used.is_empty() { Vec::new() } else { self.list(view)? };
        let warning = |name: &String| match roots.iter().find(|root| root.name == *name) {
            Some(root) if root.age_ms < STALE => None,
            Some(root) => {
                let text = format!(
                    "trust root {name} is {} days old, and may not verify new signatures",
                    root.age_ms / DAY
                );
                let action = match &*root.source {
                    _ if root.declared_by.is_some() => {
                        "declare a current one, or confirm that it is unchanged with `trow trust-root import`"
                    }
                    "imported" => "import a current one with `trow trust-root import`",
                    _ => "run `trow trust-root refresh`, or import a current one",
                };
                Some(Finding::warning("trust_root_stale", text, action))
            }
            None => {
                let text = format!("the image policy uses trust root {name}, which does not exist");
                Some(Finding::warning("trust_root_missing", text, "add it with `trow trust-root import`"))
            }
        };
        Ok(used.iter().filter_map(warning).collect())
    }
}
