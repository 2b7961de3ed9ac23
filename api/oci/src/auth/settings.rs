//! Authentication and access settings.

use std::time::Duration;

use trow_api_policy::access::{AnonymousLimits, ScanWorker};
use trow_raft_consensus::Metadata;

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
    /// `auth.anonymous_push`. Without users, anyone who may pull may also push, regardless of this setting.
    pub anonymous_push: bool,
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
        // The configuration lets a node without users listen beyond loopback only if `anonymous_push` is set explicitly.
        let push = self.anonymous_push || self.users.is_none();
        CurrentRules::new(
            metadata,
            AnonymousLimits { pull: self.anonymous_pull, push },
            self.scan_worker.clone(),
        )
    }
}

impl Default for AuthSettings {
    fn default() -> Self {
        AuthSettings {
            users: None,
            anonymous_pull: true,
            anonymous_push: false,
            catalog_challenge: false,
            token_life: Duration::from_secs(3600),
            login_life: Duration::from_secs(12 * 3600),
            max_token_ttl: Duration::from_secs(365 * 24 * 3600),
            has_console: true,
            record_addresses: true,
            realm: None,
            extra_realms: Vec::new(),
            trusted_proxies: Vec::new(),
            tls: false,
            scan_worker: None,
        }
    }
}
