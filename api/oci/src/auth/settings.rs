//! Authentication and access settings.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use trow_api_policy::access::{AccessPolicy, AnonymousLimits, OidcProvider, ScanWorker, defaults};
use trow_raft_consensus::Metadata;
use trow_raft_state::{AccessVersions, StateError, View};
use trow_raft_types::command::KeptAccess;

use super::client::Network;
use super::users::Users;
use crate::current_rules::CurrentRules;

/// The `[auth]` settings, and the `[server]` settings that describe how clients reach this node.
#[derive(Clone, Debug)]
pub struct AuthSettings {
    /// `auth.htpasswd`: the users who can log in. `None` if it is not set.
    pub users: Option<Users>,
    /// `auth.anonymous_pull`.
    pub anonymous_pull: bool,
    /// `auth.anonymous_push`.
    pub anonymous_push: bool,
    /// `server.listen`.
    pub listen: SocketAddr,
    /// `auth.catalog_challenge`: whether a request for the catalog without credentials gets a challenge.
    pub catalog_challenge: bool,
    /// `auth.token_life`.
    pub token_life: Duration,
    /// `auth.login_life`.
    pub login_life: Duration,
    /// `auth.sso.max_token_ttl`.
    pub max_token_ttl: Duration,
    /// `server.console`.
    pub has_console: bool,
    /// `audit.addresses`: whether Raft log entries may contain client addresses.
    pub record_addresses: bool,
    /// `auth.realm`: the token endpoint URL, if it differs from the URL that clients use to reach this node.
    pub realm: Option<String>,
    /// `auth.extra_realms`: further such URLs, each for the clients that have requested its host.
    pub extra_realms: Vec<String>,
    /// `server.hostnames`.
    pub hostnames: Vec<String>,
    /// The short names of this registry's Kubernetes Service.
    pub service_names: Vec<String>,
    /// `server.trusted_proxies`.
    pub trusted_proxies: Vec<Network>,
    /// Whether the listener uses TLS (`server.tls`).
    pub tls: bool,
    /// The chart's scan worker, if scanning is enabled.
    pub scan_worker: Option<ScanWorker>,
}

impl AuthSettings {
    /// Returns the access rules in effect on a node with these settings.
    pub fn rules(&self, metadata: Metadata) -> CurrentRules {
        let limits = AnonymousLimits { pull: self.anonymous_pull, push: self.anonymous_push };
        CurrentRules::new(metadata, limits, self.earlier_limits(), self.scan_worker.clone())
    }

    /// Describes what clients can do before the cluster has safe defaults, so that the upgrade can keep it.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn kept_access(&self, view: &View) -> Result<KeptAccess, StateError> {
        let policy =
            view.access()?.and_then(|row| AccessPolicy::parse(&String::from_utf8_lossy(&row.document)).ok());
        Ok(KeptAccess {
            policy: defaults::kept_text(self.earlier_limits()).into(),
            has_public_imports: !self
                .has_accounts(view.access_versions()?, &policy.unwrap_or_default().issuers),
        })
    }

    /// Returns whether anyone other than the holder of the admin token can log in.
    pub(super) fn has_accounts(&self, versions: AccessVersions, issuers: &[OidcProvider]) -> bool {
        self.users.is_some() || versions.robots > 0 || !issuers.is_empty()
    }

    /// Before safe defaults, anyone can push to a node on loopback that has no users.
    fn earlier_limits(&self) -> AnonymousLimits {
        let push = self.anonymous_push || self.listen.ip().is_loopback() && self.users.is_none();
        AnonymousLimits { pull: self.anonymous_pull, push }
    }
}

impl Default for AuthSettings {
    fn default() -> Self {
        AuthSettings {
            users: None,
            anonymous_pull: true,
            anonymous_push: false,
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 5000)),
            catalog_challenge: false,
            token_life: Duration::from_secs(3600),
            login_life: Duration::from_secs(12 * 3600),
            max_token_ttl: Duration::from_secs(365 * 24 * 3600),
            has_console: true,
            record_addresses: true,
            realm: None,
            extra_realms: Vec::new(),
            hostnames: Vec::new(),
            service_names: Vec::new(),
            trusted_proxies: Vec::new(),
            tls: false,
            scan_worker: None,
        }
    }
}
