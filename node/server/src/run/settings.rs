//! Converts the configuration into the settings of each component.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use trow_api_oci::AuthSettings;
use trow_api_oci::auth::{Htpasswd, Users};
use trow_api_spec::Prefixes;
use trow_auth::users;
use trow_blobs::UploadLimits;
use trow_blobs::store::Store;
use trow_cache::eviction::Watermarks;
use trow_cluster::problems::Problems;
use trow_raft_types::command::max_level;
use trow_raft_types::{Member, MemberState, NodeId};

use super::ports::Addresses;
use crate::config::Config;
use crate::tls::certificate::{self, ServerTls};

/// Returns this node's member record, as advertised to the others.
pub(super) fn member(config: &Config, id: NodeId, listening: &Addresses, store: &Store) -> Member {
    let client = listening.clients;
    let peer = config.cluster.peer_advertise.clone().unwrap_or_else(|| listening.peers.to_string());
    let client = match (client.ip().is_unspecified(), peer.rsplit_once(':')) {
        (true, Some((host, _))) => format!("{host}:{}", client.port()),
        _ => client.to_string(),
    };
    Member {
        id,
        name: config.cluster.name.clone(),
        zone: config.cluster.zone.clone(),
        state: MemberState::Joining,
        // From the join onwards, this node's confirmations of blobs are valid only with this generation.
        generation: store.generation(),
        max_level: max_level(),
        weight: super::disk::weight(store),
        client,
        peer,
    }
}

/// Returns the interval at which cluster time advances. It lags by up to one tick, which must be small compared
/// with the durations that it measures.
pub(super) fn tick(config: &Config) -> Duration {
    let level_delay = Some(config.cluster.rollback_window).filter(|delay| !delay.is_zero());
    let shortest = level_delay.map_or(config.gc_grace, |delay| delay.min(config.gc_grace));
    (shortest / 8).clamp(Duration::from_secs(1), trow_raft_consensus::Settings::TICK)
}

/// Returns the garbage collection settings.
pub(super) fn gc(config: &Config) -> trow_blobs::gc::Settings {
    trow_blobs::gc::Settings {
        grace: config.gc_grace,
        interval: config.gc_interval,
        tick: tick(config),
        tracks_running: config.retention_running,
        deletion_enabled: config.registry.delete,
    }
}

/// Returns the number of nodes that bootstrap the cluster.
///
/// A node without join addresses bootstraps alone, unless its cluster directory is supplied. That directory outlives
/// the disk, so the node would return from a lost one as an empty registry with the cluster's keys.
pub(super) fn bootstrap_expect(config: &Config) -> Option<usize> {
    let expect = config.cluster.bootstrap_expect.and_then(|n| usize::try_from(n).ok());
    expect.or((config.cluster.join.is_empty() && config.has_own_cluster_dir()).then_some(1))
}

/// Returns the upload limits.
pub(super) fn limits(config: &Config) -> UploadLimits {
    UploadLimits {
        expiry: config.uploads.expiry,
        max_sessions: usize::try_from(config.uploads.max_sessions).unwrap_or(usize::MAX),
        max_bytes: config.uploads.max_bytes.0,
    }
}

/// Returns the cache's disk usage watermarks.
pub(super) fn watermarks(config: &Config) -> Watermarks {
    Watermarks { high: config.cache.high.0, low: config.cache.low.0 }
}

/// Returns the TLS configuration for clients, if any. The certificate is reloaded on change until `closing`.
pub(super) fn tls(config: &Config, closing: &CancellationToken) -> anyhow::Result<Option<ServerTls>> {
    let tls = config.server.tls.as_ref();
    Ok(tls.map(|tls| certificate::load_and_watch(tls, closing.clone())).transpose()?)
}

/// Returns the API settings, except the prefixes, which come from the upstreams. The htpasswd file is reloaded
/// on change until `closing`.
pub(super) fn api(
    config: &Config,
    problems: &Problems,
    closing: &CancellationToken,
) -> anyhow::Result<trow_api_oci::Settings> {
    Ok(trow_api_oci::Settings {
        hostnames: config.server.hostnames.clone(),
        prefixes: Prefixes::default(),
        without_quorum: config.without_quorum,
        sparse: config.registry.sparse,
        delete: config.registry.delete,
        gc_grace: config.gc_grace,
        auth: auth(config, problems, closing)?,
    })
}

/// Returns the authentication and authorization settings.
fn auth(config: &Config, problems: &Problems, closing: &CancellationToken) -> anyhow::Result<AuthSettings> {
    let users = config
        .auth
        .htpasswd
        .clone()
        .map(|file| users::load_and_watch(file, problems.clone(), closing.clone()));
    let users =
        users.transpose().map_err(|problems| anyhow::anyhow!("auth.htpasswd: {}", problems.join("; ")))?;
    let users = users.or_else(|| config.auth.has_users().then(|| Users::new(Htpasswd::default())));
    if config.server.tls.is_none() && !config.server.listen.ip().is_loopback() {
        let what = "passwords and the admin token are sent unencrypted unless a proxy terminates TLS: set server.tls";
        // This is the chart's default, and its nodes are reached from inside the Kubernetes cluster.
        match config.kubernetes.statefulset.is_empty() {
            true => tracing::warn!("{what}"),
            false => tracing::info!("{what}"),
        }
    }
    Ok(AuthSettings {
        users,
        anonymous_pull: config.auth.anonymous_pull,
        anonymous_push: config.auth.anonymous_push,
        listen: config.server.listen,
        catalog_challenge: config.auth.catalog_challenge,
        token_life: config.auth.token_ttl,
        login_life: config.auth.session_ttl,
        max_token_ttl: config.auth.max_token_ttl,
        has_console: config.server.console,
        record_addresses: config.audit.addresses,
        realm: config.auth.realm.as_ref().map(ToString::to_string),
        extra_realms: config.auth.extra_realms.iter().map(ToString::to_string).collect(),
        hostnames: config.server.hostnames.clone(),
        service_names: Vec::new(),
        trusted_proxies: config.server.trusted_proxies.clone(),
        tls: config.server.tls.is_some(),
        scan_worker: None,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::{self, Write};
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;
    use crate::config::Sources;

    /// Takes the lines of a log.
    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// What is warned of with the settings that the chart makes, in a Pod or elsewhere.
    fn warned_of(set: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        let users = dir.path().join("htpasswd");
        std::fs::write(&users, "").unwrap();
        let env = [
            ("TROW_SERVER_LISTEN", "0.0.0.0:5000"),
            ("TROW_AUTH_HTPASSWD", users.to_str().unwrap()),
            ("TROW_KUBERNETES_SET", set),
        ];
        let env: BTreeMap<_, _> = env.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let config = Config::load(Sources { env, ..Sources::default() }).unwrap();
        let lines = Lines::default();
        let writer = lines.clone();
        let log = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::WARN)
            .with_writer(move || writer.clone());
        let closing = CancellationToken::new();
        tracing::subscriber::with_default(log.finish(), || {
            api(&config, &Problems::default(), &closing).unwrap()
        });
        closing.cancel();
        let text = lines.0.lock().clone();
        String::from_utf8(text).unwrap()
    }

    #[tokio::test]
    async fn a_default_installation_on_kubernetes_warns_of_nothing() {
        assert_eq!(warned_of("trow"), "");
        let elsewhere = warned_of("");
        assert!(elsewhere.contains("unencrypted") && elsewhere.lines().count() == 1, "{elsewhere}");
    }
}
