//! The rules that apply to a caller, in the form that is shown to that caller.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::pattern::RepoPattern;
use super::permissions::ADMIN_TOKEN;
use super::{Caller, ClusterPermission, Permissions, Verb};

/// The permissions that one rule grants to a caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallerRule {
    /// The rule's path, such as `rules[2]`, or the name of its Kubernetes binding.
    pub name: String,
    /// The verbs allowed on `repos`.
    pub can: Vec<Verb>,
    /// Repository patterns, with the caller's name and namespace substituted.
    pub repos: Vec<String>,
    /// Patterns excluded from `repos`.
    pub except: Vec<String>,
    /// The cluster permissions.
    pub cluster: Vec<ClusterPermission>,
}

impl Permissions {
    /// Returns the rules that grant permissions to an authenticated caller, in policy order.
    pub fn caller_rules(&self) -> Vec<CallerRule> {
        if self.caller == Caller::Admin {
            let (name, cluster) = (ADMIN_TOKEN.rule.to_owned(), vec![ClusterPermission::Admin]);
            return vec![CallerRule {
                name,
                can: Vec::new(),
                repos: Vec::new(),
                except: Vec::new(),
                cluster,
            }];
        }
        let filled = |patterns: &[RepoPattern]| {
            patterns.iter().filter_map(|pattern| pattern.substitute(self.placeholders())).collect()
        };
        let rules = self.applicable_rules().map(|rule| CallerRule {
            name: rule.name.clone(),
            can: rule.can.clone(),
            repos: filled(&rule.repos),
            except: filled(&rule.except),
            cluster: rule.cluster.clone(),
        });
        rules.filter(|rule| !rule.repos.is_empty() || !rule.cluster.is_empty()).collect()
    }
}
