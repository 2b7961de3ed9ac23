//! Reports the external services that this node cannot use, as warnings in its status.
//!
//! Neither the leadership nor the leader's jobs move because of them, so each remedy says what the operator must do.

use std::sync::Arc;
use std::time::Duration;

use trow_api_admin::text::{human_duration, truncate};
use trow_api_admin::types::node::NodeProblem;
use trow_audit::events::EventDispatcher;
use trow_auth::oidc::OidcVerifier;
use trow_auth::sso::Sso;
use trow_cache::cooldown::ReleaseDates;
use trow_cache::upstream::{EgressProblem, EgressProblemKind, Registries};
use trow_cluster::peers::PeerStatus;
use trow_kubernetes::{ApiError, Kubernetes};
use trow_replication::Replication;

/// The kind of warning about upstream credentials that cannot be loaded.
const AUTH_FILE: &str = "upstream_auth_file";
const KUBERNETES_UNREACHABLE: &str = "kubernetes_unreachable";
const KUBERNETES_ERROR: &str = "kubernetes_error";
/// The maximum number of warnings about upstream registries. Clients can request any host.
const UPSTREAMS_MAX: usize = 10;
/// The maximum length of a cause, in bytes. Peers receive the warnings with every status.
const CAUSE_MAX: usize = 300;
/// How long a failed request to the single sign-on provider is reported. Only logins and rechecks repeat it.
const SSO_FAILURE_TTL: Duration = Duration::from_secs(900);

const CHECK_NETWORK: &str = "check its network, DNS, proxy and CA certificates";

/// The components that connect to external services.
pub(in crate::run) struct Outbound {
    pub registries: Registries,
    pub release_dates: ReleaseDates,
    pub replication: Replication,
    pub kubernetes: Option<Kubernetes>,
    pub verifier: OidcVerifier,
    pub sso: Sso,
    pub events: Arc<EventDispatcher>,
}

impl Outbound {
    /// Returns the current warnings.
    pub(super) fn warnings(&self, is_leader: bool) -> Vec<NodeProblem> {
        [self.upstreams(), self.services(is_leader), Vec::from_iter(self.webhook())].concat()
    }

    fn webhook(&self) -> Option<NodeProblem> {
        let why = self.kubernetes.as_ref()?.missing_webhook()?;
        let text = "is the leader, and cannot confirm that Kubernetes calls the admission webhook";
        Some(warning("webhook_missing", text, &why, "fix that cause, because Pods may be admitted unchecked"))
    }

    fn upstreams(&self) -> Vec<NodeProblem> {
        let files = self.registries.auth_file_errors();
        let problems = self.registries.egress().problems();
        let file = |why: &String| {
            let remedy =
                "restore the file: the node uses its previous content, but cannot restart without it";
            warning(AUTH_FILE, "cannot load its upstream credentials", why, remedy)
        };
        let dates = self.release_dates.local_failure().map(|(age, why)| {
            let text = format!("could not get a release date from Docker Hub's API {}", ago(age));
            let remedy = format!("{CHECK_NETWORK}; other nodes look the dates up meanwhile");
            warning("release_dates_unavailable", &text, &why, &remedy)
        });
        files.iter().map(file).chain(problems.iter().take(UPSTREAMS_MAX).map(upstream)).chain(dates).collect()
    }

    fn services(&self, is_leader: bool) -> Vec<NodeProblem> {
        let mut warnings = Vec::new();
        let mut add = |kind, text: String, why: &str, service| {
            let (role, move_jobs) = match is_leader {
                true => (
                    "is the leader, and ",
                    "; if only this node is affected, restart it so that another one becomes the leader",
                ),
                false => ("", ""),
            };
            let remedy = format!("check {service} and this node's connection to it{move_jobs}");
            warnings.push(warning(kind, &format!("{role}{text}"), why, &remedy));
        };
        match self.kubernetes.as_ref().and_then(Kubernetes::api_failure) {
            Some(ApiError::Unreachable(why)) => {
                let text = "cannot reach the Kubernetes API".to_owned();
                add(KUBERNETES_UNREACHABLE, text, &why, "the API server");
            }
            Some(ApiError::Rejected { code, why }) => {
                let text = format!("gets HTTP {code} from the Kubernetes API");
                add(KUBERNETES_ERROR, text, &why, "the Pod's service account token, the API server");
            }
            None => {}
        }
        for (name, why) in self.verifier.failing_providers() {
            add(
                "oidc_unreachable",
                format!("cannot fetch the keys of OIDC provider {name}"),
                &why,
                "the provider",
            );
        }
        if let Some((age, why)) = self.sso.last_failure().filter(|(age, _)| *age < SSO_FAILURE_TTL) {
            let text = format!("could not reach the OIDC provider for single sign-on {}", ago(age));
            add("oidc_unreachable", text, &why, "the provider");
        }
        for (name, EgressProblem { age, why, .. }) in self.replication.unreachable_remotes() {
            add(
                "remote_unreachable",
                format!("could not reach remote {name} {}", ago(age)),
                &why,
                "the remote",
            );
        }
        for (name, why) in self.events.unreachable_sinks() {
            add("event_sink_unreachable", format!("cannot reach event sink {name}"), &why, "the sink");
        }
        warnings
    }
}

/// Returns whether `peer` reports that it cannot use the Kubernetes API.
pub(in crate::run) fn lacks_kubernetes(peer: &PeerStatus) -> bool {
    let mut warnings = peer.health.iter().flat_map(|health| &health.warnings);
    warnings.any(|warning| [KUBERNETES_UNREACHABLE, KUBERNETES_ERROR].contains(&warning.kind.as_str()))
}

fn upstream(EgressProblem { host, kind, why, age, is_local }: &EgressProblem) -> NodeProblem {
    let why = why.strip_prefix(&format!("upstream {host}: ")).unwrap_or(why);
    let (kind, now, then, remedy) = match kind {
        EgressProblemKind::Unreachable if *is_local => {
            ("upstream_unreachable", "cannot reach", "", CHECK_NETWORK)
        }
        EgressProblemKind::Unreachable => (
            "upstream_unreachable",
            "",
            "could not reach",
            "check the registry's name and status, and this node's connection to it",
        ),
        EgressProblemKind::RateLimited => (
            "upstream_rate_limited",
            "is rate limited by",
            "was rate limited by",
            "add credentials for the registry, or lower upstream.rate",
        ),
        EgressProblemKind::NoCredentials => (
            AUTH_FILE,
            "cannot get credentials for",
            "could not get credentials for",
            "check its credential helper",
        ),
        EgressProblemKind::CredentialsRejected => (
            "upstream_credentials_rejected",
            "has its credentials rejected by",
            "had its credentials rejected by",
            "update them in the auth_file; public images from that registry fail too",
        ),
    };
    match is_local {
        true => warning(
            kind,
            &format!("{now} upstream {host}"),
            why,
            &format!("{remedy}; other nodes fetch from the registry meanwhile"),
        ),
        false => warning(kind, &format!("{then} upstream {host} {}", ago(*age)), why, remedy),
    }
}

fn warning(kind: &str, text: &str, why: &str, remedy: &str) -> NodeProblem {
    NodeProblem {
        kind: kind.to_owned(),
        text: format!("{text} ({})", truncate(why, CAUSE_MAX)),
        remedy: remedy.to_owned(),
    }
}

fn ago(age: Duration) -> String {
    format!("{} ago", human_duration(age.as_secs().max(1) * 1000))
}
