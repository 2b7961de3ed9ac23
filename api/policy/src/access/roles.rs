//! The rules that the Roles and bindings of Kubernetes amount to, as the cluster agrees on them: a JSON list.

use serde::{Deserialize, Serialize};

use super::who::Who;
use super::{Issuer, Rule, Verb};

/// What one binding gives to service accounts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RoleRule {
    /// As `explain` names it: `RoleBinding team-a/pullers`.
    pub binding: String,
    /// Service accounts as `<namespace>/<name>`, where either part may be `*`.
    pub accounts: Vec<String>,
    /// What they may do.
    pub can: Vec<Verb>,
    /// Patterns of repositories, as in the access document.
    pub repos: Vec<String>,
}

impl RoleRule {
    /// It counts for the tokens of those `issuers` that are Kubernetes.
    pub(super) fn into_rule(self, issuers: &[Issuer]) -> Rule {
        let kubernetes = issuers.iter().filter(|issuer| issuer.is_kubernetes());
        let who = kubernetes.flat_map(|issuer| {
            self.accounts
                .iter()
                .map(|account| Who::Subject { issuer: issuer.name.clone(), pattern: account.clone() })
        });
        Rule {
            who: who.collect(),
            repos: self.repos.iter().filter_map(|text| text.parse().ok()).collect(),
            name: self.binding,
            line: None,
            can: self.can,
            except: Vec::new(),
            cluster: Vec::new(),
        }
    }
}
