//! The rules that name a caller, as that caller is told them.

use super::pattern::RepoPattern;
use super::{ClusterRight, Rights, Verb};

/// What one rule gives to a caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnRule {
    /// As `rules[2]`, or a binding in Kubernetes.
    pub name: String,
    /// What the caller may do to `repos`.
    pub can: Vec<Verb>,
    /// Patterns of repositories, with the caller's name and namespace filled in.
    pub repos: Vec<String>,
    /// Those of them that are left out.
    pub except: Vec<String>,
    /// The rights to the cluster.
    pub cluster: Vec<ClusterRight>,
}

impl Rights {
    /// The rules that give something to a caller with a name, in the order of the document.
    pub fn own_rules(&self) -> Vec<OwnRule> {
        let filled = |patterns: &[RepoPattern]| {
            patterns.iter().filter_map(|pattern| pattern.filled(self.placeholders())).collect()
        };
        let rules = self.named_in().map(|rule| OwnRule {
            name: rule.name.clone(),
            can: rule.can.clone(),
            repos: filled(&rule.repos),
            except: filled(&rule.except),
            cluster: rule.cluster.clone(),
        });
        rules.filter(|rule| !rule.repos.is_empty() || !rule.cluster.is_empty()).collect()
    }
}
