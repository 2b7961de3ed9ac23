//! The settings about access.

use std::time::Duration;

use trow_api_policy::access::AnonymousLimits;
use trow_raft_consensus::Metadata;

use super::client::Network;
use super::users::Users;
use crate::current_rules::CurrentRules;

/// The settings in `[auth]`, and those in `[server]` that say how clients reach this node.
#[derive(Clone, Debug)]
pub struct AuthSettings {
    /// `auth.htpasswd`: who can log in. None if nobody can.
    pub users: Option<Users>,
    /// `auth.anonymous_pull`.
    pub anonymous_pull: bool,
    /// `auth.anonymous_push`. Without users everybody who may pull may push anyway.
    pub anonymous_push: bool,
    /// `auth.token_life`.
    pub token_life: Duration,
    /// `auth.login_life`.
    pub login_life: Duration,
    /// `audit.addresses`: whether log entries may have the address of a client.
    pub record_addresses: bool,
    /// `auth.realm`: the URL where clients get tokens, if it is not the one by which they reach this node.
    pub realm: Option<String>,
    /// `server.trusted_proxies`.
    pub trusted_proxies: Vec<Network>,
    /// Whether the listener speaks TLS (`server.tls`).
    pub tls: bool,
}

impl AuthSettings {
    /// The rules that are in force on a node with these settings.
    pub fn rules(&self, metadata: Metadata) -> CurrentRules {
        // The configuration lets a node without users listen beyond loopback only if `anonymous_push` is set explicitly.
        let push = self.anonymous_push || self.users.is_none();
        CurrentRules::new(metadata, AnonymousLimits { pull: self.anonymous_pull, push })
    }
}

impl Default for AuthSettings {
    fn default() -> Self {
        AuthSettings {
            users: None,
            anonymous_pull: true,
            anonymous_push: false,
            token_life: Duration::from_secs(3600),
            login_life: Duration::from_secs(12 * 3600),
            record_addresses: true,
            realm: None,
            trusted_proxies: Vec::new(),
            tls: false,
        }
    }
}
