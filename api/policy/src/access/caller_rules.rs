//! The rules that apply to a caller, in the form that is shown to that caller.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::pattern::RepoPattern;
use super::permissions::{ADMIN_TOKEN, SCOPED_ACCOUNT};
use super::{Caller, ClusterPermission, Permissions, Rule, Verb};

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
        let own = match &self.caller {
            Caller::ScopedRobot(robot) => Some(CallerRule {
                name: SCOPED_ACCOUNT.rule.to_owned(),
                can: robot.restriction.verbs().to_vec(),
                repos: robot.restriction.patterns(),
                except: Vec::new(),
                cluster: Vec::new(),
            }),
            _ => None,
        };
        let rules = own.into_iter().chain(self.applicable_rules().map(|rule| self.caller_rule(rule)));
        rules
            .filter(|rule| !rule.repos.is_empty() && !rule.can.is_empty() || !rule.cluster.is_empty())
            .collect()
    }

    fn caller_rule(&self, rule: &Rule) -> CallerRule {
        let filled = |patterns: &[RepoPattern]| {
            patterns.iter().filter_map(|pattern| pattern.substitute(self.placeholders())).collect()
        };
        let mut shown = CallerRule {
            name: rule.name.clone(),
            can: rule.can.clone(),
            repos: filled(&rule.repos),
            except: filled(&rule.except),
            cluster: rule.cluster.clone(),
        };
        if rule.can.contains(&Verb::Manage) && !self.caller.is_person() {
            shown.can = vec![Verb::Push, Verb::Delete];
        }
        let Some(restriction) = self.caller.restriction() else { return shown };
        if shown.cluster.contains(&ClusterPermission::Admin) {
            (shown.can, shown.repos) = (vec![Verb::Push, Verb::Delete], vec!["**".to_owned()]);
        } else if shown
            .cluster
            .iter()
            .any(|it| matches!(it, ClusterPermission::Scan | ClusterPermission::Replicate))
            && shown.can.is_empty()
        {
            (shown.can, shown.repos) = (vec![Verb::Pull], vec!["**".to_owned()]);
        }
        let is_usable = |verb: &Verb| match self.caller {
            Caller::ScopedRobot(_) => {
                *verb == Verb::Pull
                    && (self.rules.limits.pull || self.shared_rules().any(|it| std::ptr::eq(it, rule)))
            }
            _ => restriction.has_verb(*verb),
        };
        let usable = Verb::CONTENT.into_iter().filter(is_usable);
        let can = usable.filter(|verb| shown.can.iter().any(|given| given.includes(*verb))).collect();
        CallerRule { can, cluster: Vec::new(), ..shown }
    }
}
