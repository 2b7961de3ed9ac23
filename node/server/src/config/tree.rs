//! All settings with their defaults, in the order of `docs/trow.toml`.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::Url;
use trow_api_oci::WithoutQuorum;
use trow_api_oci::auth::Network;
use trow_audit::AuditSettings;
use trow_audit::events::sink::EventSinkSettings;
use trow_blobs::scrub::ScrubSettings;
use trow_cache::upstream::UpstreamSettings;
use trow_cache::upstream::remote::RemoteSettings;
use trow_console::demo_login::DemoLogin;

use super::reader::{ConfigError, Reader};
use super::value::{ByteRate, ByteSize, Percent};
use super::{audit, remote, upstream};
use crate::tls::files::{CertificateFiles, TlsListener};

/// All settings of a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The directory for all of this node's data.
    pub data_dir: PathBuf,
    /// The client listener.
    pub server: Server,
    /// The listen address for health checks and metrics.
    pub ops_listen: SocketAddr,
    /// The admission webhook.
    pub webhook: Webhook,
    /// The cluster, and this node's membership.
    pub cluster: Cluster,
    /// The Raft settings.
    pub raft: Raft,
    /// The replication factor. It applies only when the cluster is bootstrapped.
    pub factor: u32,
    /// How long a node may be unreachable before its partitions are reassigned.
    pub repair_grace: Duration,
    /// The rate limit for repair transfers.
    pub repair_rate: ByteRate,
    /// The grace period for unreferenced blobs.
    pub gc_grace: Duration,
    /// The interval between retention and garbage collection runs. Zero disables them.
    pub gc_interval: Duration,
    /// Whether images in use in Kubernetes are protected from retention.
    pub retention_running: bool,
    /// Limits of upload sessions.
    pub uploads: UploadSettings,
    /// The interval and rate limit of the scrub.
    pub scrub: ScrubSettings,
    /// Vulnerability scanning.
    pub scan: trow_scan::Settings,
    /// How often the built-in trust roots are refreshed. Zero disables that.
    pub trust_root_refresh: Duration,
    /// The behavior of reads by name when there is no quorum.
    pub without_quorum: WithoutQuorum,
    /// The operations that the registry permits.
    pub registry: Registry,
    /// Authentication and anonymous access.
    pub auth: Auth,
    /// The audit log.
    pub audit: AuditSettings,
    /// The event sinks.
    pub events: Vec<EventSinkSettings>,
    /// The disk space limits of the caches.
    pub cache: CacheSettings,
    /// The Kubernetes cluster that this node runs in.
    pub kubernetes: trow_kubernetes::Settings,
    /// The upstream registries, and the prefixes that map to them.
    pub upstream: UpstreamSettings,
    /// The registries that replication rules copy from, by name.
    pub remotes: BTreeMap<String, RemoteSettings>,
    /// The settings that are ignored or probably a mistake.
    pub warnings: Vec<ConfigError>,
    /// The login link of `trow dev --demo`. No setting enables it: see [`Config::enable_demo_login`].
    pub(crate) demo_login: Option<DemoLogin>,
}

/// The client listener.
#[derive(Clone, Debug, PartialEq)]
pub struct Server {
    /// The listen address.
    pub listen: SocketAddr,
    /// The names by which clients reach this registry.
    pub hostnames: Vec<String>,
    /// The networks of proxies that are trusted to report the client's address.
    pub trusted_proxies: Vec<Network>,
    /// The certificate; without it plain HTTP is served.
    pub tls: Option<CertificateFiles>,
    /// The time limit for a graceful shutdown.
    pub shutdown_timeout: Duration,
    /// Whether the console is served.
    pub console: bool,
}

/// The admission webhook.
#[derive(Clone, Debug, PartialEq)]
pub struct Webhook {
    /// The listen address. `None` disables the webhook.
    pub listen: Option<SocketAddr>,
    /// Additional names for the webhook's certificate.
    pub hostnames: Vec<String>,
    /// The `<service>.<namespace>` through which the API server calls the webhook.
    pub service: String,
    /// A certificate to use instead of the cluster's own.
    pub tls: Option<CertificateFiles>,
    /// The CAs that sign client certificates. If unset, any client may call the webhook.
    pub client_ca: Option<PathBuf>,
    /// The allowed names in client certificates. If empty, any name is allowed.
    pub client_names: Vec<String>,
    /// How long the webhook may use a policy that no quorum has confirmed, if that is limited.
    pub max_staleness: Option<Duration>,
    /// Whether the operator has registered the mutating webhook.
    pub mutation_registered: bool,
}

/// The cluster, and this node's membership.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// This node's name.
    pub name: String,
    /// This node's failure domain, or empty if not configured.
    pub zone: String,
    /// The cluster directory. It is created if missing, unless there are peers to join.
    pub dir: PathBuf,
    /// The listen address for peers.
    pub peer_listen: SocketAddr,
    /// The `host:port` at which other nodes reach this one.
    pub peer_advertise: Option<String>,
    /// The addresses of peers through which to join the cluster.
    pub join: Vec<String>,
    /// The number of nodes that bootstrap the cluster, including this one.
    pub bootstrap_expect: Option<u64>,
    /// Whether a new cluster may be bootstrapped on a data directory that has blobs.
    pub bootstrap_with_blobs: bool,
    /// A recovered cluster that this node leaves its own for, if both have the same origin.
    pub join_recovered: Option<trow_raft_types::ClusterId>,
    /// Whether a node that was removed from its cluster joins it with a new ID when it starts.
    pub rejoin: bool,
    /// The delay after the last node is upgraded before the feature level is raised.
    pub rollback_window: Duration,
    /// Addresses to dial instead of the members' advertised ones, by node name.
    pub dial: BTreeMap<String, String>,
}

/// The Raft settings.
#[derive(Clone, Debug, PartialEq)]
pub struct Raft {
    /// How often an idle leader sends a heartbeat.
    pub heartbeat: Duration,
    /// The range of the election timeout.
    pub election: Range<Duration>,
    /// The log growth that triggers compaction.
    pub log_limit: ByteSize,
    /// The size of the metadata store's page cache.
    pub cache_size: ByteSize,
    /// Whether a corrupt or missing log is rebuilt at startup.
    pub repair_log: bool,
}

/// Limits of upload sessions on this node.
#[derive(Clone, Debug, PartialEq)]
pub struct UploadSettings {
    /// How long an idle session lives.
    pub expiry: Duration,
    /// The maximum number of concurrent sessions.
    pub max_sessions: u64,
    /// The maximum total size of staged data.
    pub max_bytes: ByteSize,
}

/// The operations that the registry permits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Registry {
    /// Whether a manifest may refer to blobs that are not in the registry.
    pub sparse: bool,
    /// Whether deletion is enabled.
    pub delete: bool,
}

/// Authentication and anonymous access.
#[derive(Clone, Debug, PartialEq)]
pub struct Auth {
    /// The htpasswd file of users.
    pub htpasswd: Option<PathBuf>,
    /// Whether anonymous clients may pull.
    pub anonymous_pull: bool,
    /// Whether anonymous clients may push even if users are configured, or if other hosts can connect.
    pub anonymous_push: bool,
    /// Whether a client without credentials is asked to log in before it lists the repositories.
    pub catalog_challenge: bool,
    /// The lifetime of a token issued in exchange for a password.
    pub token_ttl: Duration,
    /// The lifetime of a login with an OIDC token.
    pub session_ttl: Duration,
    /// The URL of the token endpoint, if it differs from the address that clients use.
    pub realm: Option<Url>,
    /// Further such URLs, each for the clients that have requested its host.
    pub extra_realms: Vec<Url>,
    /// The settings for single sign-on logins and rechecks.
    pub sso: trow_auth::sso::Settings,
    /// The maximum lifetime of a personal access token, and of a scoped robot account's secret.
    pub max_token_ttl: Duration,
}

impl Auth {
    /// Returns whether users are configured.
    pub fn has_users(&self) -> bool {
        self.htpasswd.is_some() || self.sso.client_secret_file.is_some()
    }
}

/// The cache's disk usage watermarks, and its handling of the images in use.
#[derive(Clone, Debug, PartialEq)]
pub struct CacheSettings {
    /// The usage above which the least recently used blobs are evicted.
    pub high: Percent,
    /// The usage at which eviction stops.
    pub low: Percent,
    /// The size limit of the read cache, as a share of the disk.
    pub read_cache_size: Percent,
    /// Whether the images in use are fetched continuously.
    pub warm_running: bool,
    /// The upstream repositories that are neither checked nor fetched for being in use.
    pub check_ignore: Vec<trow_api_spec::pattern::Pattern>,
    /// The account with which the Kubernetes nodes pull.
    pub check_as: Option<String>,
}

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

impl Config {
    /// Reads every setting.
    pub(super) fn read(r: &mut Reader) -> Config {
        let data_dir = r.or("data_dir", PathBuf::from("data"));
        let server = Server {
            listen: r.or("server.listen", loopback(5000)),
            hostnames: r.or("server.hostnames", Vec::new()),
            trusted_proxies: r.or("server.trusted_proxies", Vec::new()),
            tls: tls(r, TlsListener::Server),
            shutdown_timeout: r.or("server.shutdown_timeout", 10 * MINUTE),
            console: r.or("server.console", true),
        };
        let ops_listen = r.or("ops.listen", loopback(5002));
        let webhook = Webhook {
            listen: r.optional("webhook.listen"),
            hostnames: r.or("webhook.hostnames", Vec::new()),
            service: r.or("webhook.service", "trow.trow".to_owned()),
            tls: tls(r, TlsListener::Webhook),
            client_ca: r.optional("webhook.client_ca"),
            client_names: r.or("webhook.client_names", Vec::new()),
            max_staleness: r.optional("webhook.max_staleness"),
            mutation_registered: r.or("webhook.mutation_registered", false),
        };
        let kubernetes = trow_kubernetes::Settings {
            statefulset: r.or("kubernetes.statefulset", String::new()),
            pod: r.or("kubernetes.pod", String::new()),
            namespace: r.or("kubernetes.namespace", String::new()),
            roles: r.or("kubernetes.roles", true),
            webhooks: r.optional("kubernetes.webhooks").filter(|path: &PathBuf| !path.as_os_str().is_empty()),
        };
        let cluster = Cluster {
            name: r.optional("cluster.name").unwrap_or_else(host_name),
            zone: r.or("cluster.zone", String::new()),
            dir: r.optional("cluster.dir").unwrap_or_else(|| data_dir.join("cluster")),
            peer_listen: r.or("cluster.peer_listen", loopback(5001)),
            peer_advertise: r.optional("cluster.peer_advertise"),
            join: r.or("cluster.join", Vec::new()),
            bootstrap_expect: r.optional("cluster.bootstrap_expect"),
            bootstrap_with_blobs: r.or("cluster.bootstrap_with_blobs", false),
            join_recovered: r.optional("cluster.join_recovered"),
            // A StatefulSet starts only the Pods that are wanted as members.
            rejoin: r.or("cluster.rejoin", !kubernetes.statefulset.is_empty()),
            rollback_window: r.or("cluster.rollback_window", 24 * HOUR),
            dial: r.map("cluster.dial"),
        };
        let raft = Raft {
            heartbeat: r.or("raft.heartbeat", Duration::from_millis(150)),
            election: r.or("raft.election", Duration::from_millis(500)..Duration::from_millis(800)),
            log_limit: r.or("raft.log_limit", ByteSize(trow_raft_consensus::Settings::LOG_LIMIT)),
            cache_size: r.or("raft.cache_size", ByteSize(trow_raft_consensus::Settings::CACHE_SIZE as u64)),
            repair_log: r.or("raft.repair_log", false),
        };
        let factor = r.or("replication.factor", 3_u64);
        let uploads = UploadSettings {
            expiry: r.or("uploads.expiry", 24 * HOUR),
            max_sessions: r.or("uploads.max_sessions", 10_000),
            max_bytes: r.or("uploads.max_bytes", ByteSize(64 << 30)),
        };
        let auth = Auth {
            htpasswd: r.optional("auth.htpasswd"),
            anonymous_pull: r.or("auth.anonymous_pull", true),
            anonymous_push: r.or("auth.anonymous_push", false),
            catalog_challenge: r.or("auth.catalog_challenge", false),
            token_ttl: r.or("auth.token_ttl", HOUR),
            session_ttl: r.or("auth.session_ttl", 12 * HOUR),
            realm: r.optional("auth.realm"),
            extra_realms: r.or("auth.extra_realms", Vec::new()),
            sso: trow_auth::sso::Settings {
                client_secret_file: r.optional("auth.sso.client_secret_file"),
                recheck_interval: r.or("auth.sso.recheck_interval", 15 * MINUTE),
                grace: r.or("auth.sso.grace", 72 * HOUR),
                max_login_age: r.optional("auth.sso.max_login_age"),
                check_earlier_logins: r.or("auth.sso.check_earlier_logins", true),
            },
            max_token_ttl: r.or("auth.sso.max_token_ttl", 365 * 24 * HOUR),
        };
        Config {
            data_dir,
            server,
            ops_listen,
            webhook,
            cluster,
            raft,
            factor: u32::try_from(factor).unwrap_or(u32::MAX),
            repair_grace: r.or("repair.grace", 10 * MINUTE),
            repair_rate: r.or("repair.rate", ByteRate(100 << 20)),
            gc_grace: r.or("gc.grace", 24 * HOUR),
            uploads,
            gc_interval: r.or("gc.interval", HOUR),
            retention_running: r.or("retention.running", !kubernetes.statefulset.is_empty()),
            scrub: ScrubSettings {
                interval: r.or("scrub.interval", 30 * 24 * HOUR),
                rate: r.or("scrub.rate", ByteRate(20 << 20)).0,
            },
            scan: scan(r),
            trust_root_refresh: r.or("sigstore.refresh_interval", 24 * HOUR),
            without_quorum: r.or("reads.without_quorum", WithoutQuorum::Stale),
            registry: Registry {
                sparse: r.or("registry.sparse", false),
                delete: r.or("registry.delete", true),
            },
            auth,
            audit: audit::audit_log(r),
            events: audit::event_sinks(r),
            cache: CacheSettings {
                high: r.or("cache.high_watermark", Percent(90)),
                low: r.or("cache.low_watermark", Percent(80)),
                read_cache_size: r.or("cache.read_cache_size", Percent(25)),
                warm_running: r.or("cache.warm_running", false),
                check_ignore: r.or("cache.check_ignore", Vec::new()),
                check_as: r.optional("cache.check_as"),
            },
            kubernetes,
            upstream: upstream::read(r),
            remotes: remote::read(r),
            warnings: Vec::new(),
            demo_login: None,
        }
    }
}

fn scan(r: &mut Reader) -> trow_scan::Settings {
    let default = trow_scan::Settings::default();
    let settings = trow_scan::Settings {
        enabled: r.or("scan.enabled", default.enabled),
        repos: r.or("scan.repos", default.repos),
        platforms: r.or("scan.platforms", default.platforms),
        database: r.or("scan.database", default.database),
        java_database: r.or("scan.java_database", default.java_database),
        results_max: default.results_max,
    };
    if settings.platforms.is_empty() {
        r.problem("scan.platforms", "is empty: list a platform such as linux/amd64, or remove the setting");
    }
    settings
}

/// Reads a listener's certificate and key. Setting only one of them is an error.
fn tls(r: &mut Reader, of: TlsListener) -> Option<CertificateFiles> {
    let (cert_setting, key_setting) = (of.cert_setting(), of.key_setting());
    let (cert, key) = (r.optional(cert_setting), r.optional(key_setting));
    match (cert, key) {
        (Some(cert), Some(key)) => Some(CertificateFiles { listener: of, cert, key }),
        (None, None) => None,
        (Some(_), None) => {
            r.problem(key_setting, format!("required with {cert_setting}: set the private key"));
            None
        }
        (None, Some(_)) => {
            r.problem(cert_setting, format!("required with {key_setting}: set the certificate"));
            None
        }
    }
}

/// Returns the host name, which in Kubernetes is the Pod's name.
pub fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    if name.trim().is_empty() { "trow".to_owned() } else { name.trim().to_owned() }
}
