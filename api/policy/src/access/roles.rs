//! Access rules derived from Kubernetes Roles and their bindings. The cluster replicates them as a JSON list.

use serde::{Deserialize, Serialize};

use super::principal::Principal;
use super::{OidcProvider, Rule, Verb};

/// The permissions that one binding grants to service accounts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RoleRule {
    /// The binding's name as shown by `explain`, such as `RoleBinding team-a/pullers`.
    pub binding: String,
    /// Service accounts as `<namespace>/<name>`, where either part may be `*`.
    pub accounts: Vec<String>,
    /// The allowed verbs.
    pub can: Vec<Verb>,
    /// Repository patterns, in the syntax of the access policy.
    pub repos: Vec<String>,
}

impl RoleRule {
    /// Converts the binding into a rule that applies to tokens from the Kubernetes providers in `issuers`.
    pub(super) fn into_rule(self, issuers: &[OidcProvider]) -> Rule {
        let kubernetes = issuers.iter().filter(|issuer| issuer.is_kubernetes());
        let who = kubernetes.flat_map(|issuer| {
            self.accounts
                .iter()
                .map(|account| Principal::Subject { issuer: issuer.name.clone(), pattern: account.clone() })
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
