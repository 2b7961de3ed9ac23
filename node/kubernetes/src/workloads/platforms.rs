//! Determines the platforms on which a workload may run.

use std::collections::{BTreeSet, HashMap};

use kube::api::DynamicObject;
use serde_json::Value;
use trow_api_admin::types::platform::Platform;
use trow_api_oci::workloads::placement::{self, LABELS};

use super::images::specs;

/// An OS and an architecture.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodePlatform([String; 2]);

/// The Kubernetes nodes.
pub(super) struct Nodes {
    by_name: HashMap<String, Option<NodePlatform>>,
    /// Their platforms, or this Trow node's if none is known.
    platforms: BTreeSet<NodePlatform>,
}

/// Where a Pod runs or may run.
pub(super) struct Placement {
    node: Option<String>,
    allowed: placement::Placement,
}

impl NodePlatform {
    pub(super) fn of(node: &DynamicObject) -> Option<NodePlatform> {
        let read = |part: usize, field: &str| {
            let reported = node.data["status"]["nodeInfo"][field].as_str().filter(|it| !it.is_empty());
            reported
                .map(str::to_owned)
                .or_else(|| node.metadata.labels.as_ref()?.get(LABELS[part][0]).cloned())
        };
        Some(NodePlatform([
            read(0, "operatingSystem").unwrap_or("linux".to_owned()),
            read(1, "architecture")?,
        ]))
    }
}

impl Nodes {
    pub(super) fn new(by_name: HashMap<String, Option<NodePlatform>>) -> Nodes {
        let mut platforms: BTreeSet<NodePlatform> = by_name.values().flatten().cloned().collect();
        if platforms.is_empty() {
            let own = Platform::current().to_string();
            platforms
                .extend(own.split_once('/').map(|(os, arch)| NodePlatform([os, arch].map(str::to_owned))));
        }
        Nodes { by_name, platforms }
    }
}

impl Placement {
    pub(super) fn of(object: &Value) -> Placement {
        let spec = specs(object).last().unwrap_or(&Value::Null);
        Placement {
            node: spec["nodeName"].as_str().map(str::to_owned),
            allowed: placement::Placement::of(spec),
        }
    }

    /// Returns the platforms, as `os/architecture`.
    pub(super) fn platforms(&self, nodes: &Nodes) -> Vec<String> {
        let name = |platform: &NodePlatform| platform.0.join("/");
        if let Some(Some(platform)) = self.node.as_ref().and_then(|node| nodes.by_name.get(node)) {
            return vec![name(platform)];
        }
        let existing: Vec<String> = nodes.platforms.iter().filter(|it| self.allows(it)).map(name).collect();
        if !existing.is_empty() {
            return existing;
        }
        // A node pool may scale up from zero. Workloads for Windows, however, are often installed without any.
        let architectures = self.allowed.architectures();
        let on_linux =
            architectures.map(|architecture| NodePlatform(["linux".to_owned(), architecture.clone()]));
        on_linux.filter(|it| self.allows(it)).map(|it| name(&it)).collect()
    }

    fn allows(&self, NodePlatform([os, architecture]): &NodePlatform) -> bool {
        self.allowed.allows(os, architecture)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_workload_needs_the_platform_of_its_node_or_of_every_node_that_it_allows() {
        let node = |name: &str, object: Value| {
            (name.to_owned(), NodePlatform::of(&serde_json::from_value(object).unwrap()))
        };
        let nodes = Nodes::new(HashMap::from([
            node(
                "x",
                json!({ "metadata": {}, "status": { "nodeInfo": { "operatingSystem": "linux", "architecture": "amd64" } } }),
            ),
            node("a", json!({ "metadata": { "labels": { "kubernetes.io/arch": "arm64" } } })),
        ]));
        let affinity = |operator: &str, values: &[&str]| {
            let term = json!({ "matchExpressions": [{ "key": "kubernetes.io/arch", "operator": operator, "values": values }] });
            let required =
                json!({ "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [term] } });
            json!({ "affinity": { "nodeAffinity": required } })
        };
        for (spec, expected) in [
            (json!({}), "linux/amd64 linux/arm64"),
            (json!({ "nodeName": "a" }), "linux/arm64"),
            (json!({ "nodeName": "deleted", "nodeSelector": { "pool": "gpu" } }), "linux/amd64 linux/arm64"),
            (json!({ "nodeSelector": { "kubernetes.io/arch": "amd64" } }), "linux/amd64"),
            (json!({ "nodeSelector": { "kubernetes.io/arch": "s390x" } }), "linux/s390x"),
            (json!({ "nodeSelector": { "kubernetes.io/os": "windows" } }), ""),
            (affinity("In", &["arm64", "ppc64le"]), "linux/arm64"),
            (affinity("NotIn", &["arm64"]), "linux/amd64"),
        ] {
            for object in [json!({ "spec": spec }), json!({ "spec": { "template": { "spec": spec } } })] {
                assert_eq!(Placement::of(&object).platforms(&nodes).join(" "), expected, "{object}");
            }
        }
    }
}
