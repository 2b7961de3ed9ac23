//! The operating systems and architectures that a Pod spec allows.
//!
//! Other labels and taints are ignored, which can add a platform but never omits one.

use serde_json::Value;

/// The labels of the two parts of a platform, each with its deprecated name.
pub const LABELS: [[&str; 2]; 2] =
    [["kubernetes.io/os", "beta.kubernetes.io/os"], ["kubernetes.io/arch", "beta.kubernetes.io/arch"]];
const AFFINITY: &str =
    "/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";

/// Where a Pod may run. The default is anywhere.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The conditions of `nodeSelector`, which must all be met.
    selected: Vec<Condition>,
    /// If there are any, one term must also have all its conditions met.
    terms: Vec<Vec<Condition>>,
}

/// A condition on one part of a platform.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Condition {
    part: usize,
    values: Vec<String>,
    is_negated: bool,
}

impl Placement {
    /// Reads the node selector and the required node affinity of a Pod spec.
    pub fn of(spec: &Value) -> Placement {
        let selector = spec["nodeSelector"].as_object().into_iter().flatten();
        let selected = selector.filter_map(|(key, value)| Condition::new(key, "In", [value].into_iter()));
        let term = |term: &Value| {
            let required = items(&term["matchExpressions"]).filter_map(|it| {
                Condition::new(it["key"].as_str()?, it["operator"].as_str()?, items(&it["values"]))
            });
            required.collect()
        };
        let terms = spec.pointer(AFFINITY).into_iter().flat_map(items).map(term);
        Placement { selected: selected.collect(), terms: terms.collect() }
    }

    /// Returns whether the Pod may run on a node with this operating system and architecture.
    pub fn allows(&self, os: &str, architecture: &str) -> bool {
        let is_met = |it: &Condition| {
            it.values.iter().any(|value| value == [os, architecture][it.part]) != it.is_negated
        };
        self.selected.iter().all(is_met)
            && (self.terms.is_empty() || self.terms.iter().any(|term| term.iter().all(is_met)))
    }

    /// Returns the architectures that the conditions name.
    pub fn architectures(&self) -> impl Iterator<Item = &String> {
        let conditions = self.terms.iter().flatten().chain(&self.selected);
        conditions.filter(|it| it.part == 1).flat_map(|it| &it.values)
    }
}

impl Condition {
    fn new<'v>(label: &str, operator: &str, values: impl Iterator<Item = &'v Value>) -> Option<Condition> {
        let part = LABELS.iter().position(|names| names.contains(&label))?;
        let values = values.filter_map(Value::as_str).map(str::to_owned).collect();
        matches!(operator, "In" | "NotIn").then(|| Condition {
            part,
            values,
            is_negated: operator == "NotIn",
        })
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
