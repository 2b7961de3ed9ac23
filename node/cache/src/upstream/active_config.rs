//! The upstream settings in effect, and the registry clients created from them.
//!
//! Any change to the settings or their files creates a new [`ActiveConfig`], with new registries and
//! connections. Rate limiters are preserved in [`Shared`].

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use trow_api_spec::{Host, UpstreamName};

use super::clients::Clients;
use super::credentials::HostCredentials;
use super::dns::AddressGuard;
use super::error::UpstreamError;
use super::files::Files;
use super::registry::Registry;
use super::settings::{ConnectTo, EffectiveSettings, HostSettings, UpstreamSettings};
use super::shared::Shared;
use super::transport::Transport;

/// The number of registries above which unused ones are dropped. Clients can request any host.
const REGISTRIES_MAX: usize = 1024;

pub(super) struct ActiveConfig {
    pub(super) settings: UpstreamSettings,
    pub(super) files: Files,
    shared: Arc<Shared>,
    registries: Mutex<HashMap<(Host, Login), Arc<Registry>>>,
    clients: Mutex<HashMap<ClientKey, Arc<Clients>>>,
}

/// Whether requests carry the configured credentials.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Login {
    Configured,
    Anonymous,
}

/// The settings that affect connections. Hosts with equal settings share their clients.
#[derive(PartialEq, Eq, Hash)]
struct ClientKey {
    allow_private: bool,
    allow_unresolved: bool,
    ca: Option<PathBuf>,
    timeout: Duration,
    connect_to: Option<ConnectTo>,
}

impl ActiveConfig {
    pub(super) fn new(settings: UpstreamSettings, files: Files, shared: Arc<Shared>) -> ActiveConfig {
        shared.meter.set_configured_hosts(settings.hosts.keys().cloned());
        shared.egress.forget_logins();
        let prefixes = settings.prefixes.iter();
        // The configuration has been validated, so every prefix parses.
        let prefixes = prefixes.filter_map(|(prefix, host)| Some((prefix.parse().ok()?, host.clone())));
        shared.prefixes.replace(prefixes.collect());
        let (registries, clients) = (Mutex::default(), Mutex::default());
        let config = ActiveConfig { settings, files, shared, registries, clients };
        config.shared.credential_history.add(config.credential_patterns().into_iter());
        config
    }

    /// Returns the registries and registry paths that have credentials.
    fn credential_patterns(&self) -> Vec<String> {
        let files = self.settings.auth_files().filter_map(|path| self.files.credentials(path).ok());
        let mut logins: Vec<String> = files.flat_map(|file| file.patterns().collect::<Vec<_>>()).collect();
        let hosts = self.settings.hosts.keys();
        logins.extend(hosts.filter(|host| self.credentials(host).uses_store()).map(ToString::to_string));
        logins
    }

    /// Returns the effective settings for a repository.
    pub(super) fn rules(&self, name: &UpstreamName) -> EffectiveSettings {
        let host = self.settings.for_host(name.host());
        EffectiveSettings {
            allowed: self.settings.allows(name),
            offline: self.settings.offline,
            freshness: host.freshness,
            follow_deletes: host.follow_deletes,
            prefetch: host.prefetch,
            is_private: self.is_private(name),
        }
    }

    /// Returns whether the repository is private: it is or was fetched with credentials that are not `public`.
    pub(super) fn is_private(&self, name: &UpstreamName) -> bool {
        !self.settings.for_host(name.host()).public && self.uses_credentials(name)
    }

    /// Returns whether the repository has, had or may have had credentials.
    pub(super) fn uses_credentials(&self, name: &UpstreamName) -> bool {
        // While the file is unreadable, assume that it has credentials for the repository.
        !matches!(self.credentials(name.host()).find(name), Ok(None))
            || self.shared.credential_history.covers(name)
    }

    /// Returns whether any upstream has, had or may have had credentials.
    pub(super) fn had_credentials(&self) -> bool {
        self.settings.auth_files().next().is_some() || self.shared.credential_history.has_any()
    }

    /// Returns the registry for a repository, if the settings allow requests to it.
    pub(super) fn registry(&self, name: &UpstreamName, login: Login) -> Result<Arc<Registry>, UpstreamError> {
        self.settings.allows(name).map_err(UpstreamError::Denied)?;
        self.registry_at(name.host(), login)
    }

    /// Returns the client for a host, unless upstream requests are disabled.
    pub(super) fn registry_at(&self, host: &Host, login: Login) -> Result<Arc<Registry>, UpstreamError> {
        if self.settings.offline {
            return Err(UpstreamError::Denied(format!(
                "upstream {host}: requests are disabled, upstream.offline = true"
            )));
        }
        let mut registries = self.registries.lock();
        let key = (host.clone(), login);
        if let Some(registry) = registries.get(&key) {
            return Ok(registry.clone());
        }
        if registries.len() >= REGISTRIES_MAX {
            registries.retain(|_, registry| Arc::strong_count(registry) > 1);
        }
        let registry = Arc::new(match login {
            Login::Configured => self.new_registry(host)?,
            Login::Anonymous => self.new_registry(host)?.into_anonymous(),
        });
        registries.insert(key, registry.clone());
        Ok(registry)
    }

    fn new_registry(&self, host: &Host) -> Result<Registry, UpstreamError> {
        let settings = self.settings.for_host(host).clone();
        let endpoint = settings.endpoint_of(host);
        let endpoint = endpoint.ok_or_else(|| UpstreamError::bad(host, "its endpoint is not a URL"))?;
        let clients = self.clients(&settings);
        let budget = self.shared.limiter(host, &settings);
        let (meter, egress) = (self.shared.meter.clone(), self.shared.egress.clone());
        let transport = Transport { host: host.clone(), endpoint, settings, clients, meter, egress };
        Ok(Registry::new(
            transport,
            budget,
            self.credentials(host),
            self.shared.helpers.load_full(),
            self.shared.via.clone(),
        ))
    }

    fn credentials(&self, host: &Host) -> HostCredentials {
        let path = &self.settings.for_host(host).auth_file;
        HostCredentials {
            file: path.as_ref().map_or_else(|| Ok(Arc::default()), |path| self.files.credentials(path)),
            is_host_specific: *path != self.settings.defaults.auth_file,
        }
    }

    fn clients(&self, settings: &HostSettings) -> Arc<Clients> {
        let HostSettings { allow_private, allow_unresolved, timeout, .. } = *settings;
        let key = ClientKey {
            allow_private,
            allow_unresolved,
            ca: settings.ca.clone(),
            timeout,
            connect_to: settings.connect_to.clone(),
        };
        let mut clients = self.clients.lock();
        let new = || {
            let certificates = settings.ca.as_ref().map(|path| self.files.certificates(path));
            let guard = AddressGuard {
                lookup: self.shared.lookup.clone(),
                allow_private,
                allow_unresolved,
                connect_to: settings.connect_to.clone(),
            };
            Clients::new(guard, self.shared.proxies.clone(), certificates.unwrap_or_default(), timeout)
        };
        clients.entry(key).or_insert_with(new).clone()
    }
}
