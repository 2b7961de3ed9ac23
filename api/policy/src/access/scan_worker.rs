//! The identity of the chart's scan worker, which needs no provider or rule in the access policy.

use super::principal::Principal;
use super::{ClusterPermission, OidcCaller, OidcProvider, Rule};

/// The provider in the worker's name. No provider in a policy can have a capital letter.
const PROVIDER: &str = "Kubernetes";

/// The service account of the chart's scan worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanWorker {
    provider: OidcProvider,
    namespace: String,
    account: String,
}

impl ScanWorker {
    /// Describes a service account in the nodes' Kubernetes cluster, whose tokens have this audience.
    pub fn new(namespace: String, account: String, audience: String) -> ScanWorker {
        let name = PROVIDER.to_owned();
        let provider = OidcProvider { name, url: None, audience, ca: None, keys: None, login: None, line: 0 };
        ScanWorker { provider, namespace, account }
    }

    /// Returns the provider that verifies the worker's token. It must not be trusted for any other subject.
    pub fn provider(&self) -> &OidcProvider {
        &self.provider
    }

    /// Returns the `sub` claim of the worker's token.
    pub fn subject(&self) -> String {
        format!("system:serviceaccount:{}:{}", self.namespace, self.account)
    }

    /// Returns the worker's identity.
    pub fn caller(&self) -> OidcCaller {
        OidcCaller { name: self.principal().to_string(), claims: Vec::new() }
    }

    fn principal(&self) -> Principal {
        Principal::Subject {
            issuer: PROVIDER.to_owned(),
            pattern: format!("{}/{}", self.namespace, self.account),
        }
    }

    pub(super) fn rule(&self) -> Rule {
        Rule {
            name: "the chart's scan worker".to_owned(),
            line: None,
            who: vec![self.principal()],
            can: Vec::new(),
            repos: Vec::new(),
            except: Vec::new(),
            cluster: vec![ClusterPermission::Scan],
        }
    }
}
