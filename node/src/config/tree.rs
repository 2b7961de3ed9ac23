//! All settings with their defaults, in the order of `docs/trow.toml`.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::Url;
use trow_api_oci::WithoutQuorum;
use trow_api_oci::auth::Network;

use super::reader::Reader;
use super::value::{ByteRate, ByteSize, Percent};
use super::{audit, upstream};
use crate::audit::AuditSettings;
use crate::events::receiver::ReceiverSettings;
use crate::proxy::upstream::UpstreamSettings;
use crate::scrub::ScrubSettings;
use crate::tls::files::{CertificateFiles, CertificateOf};

/// All settings of a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// Where everything of this node is kept.
    pub data_dir: PathBuf,
    /// The client listener.
    pub server: Server,
    /// Where health and metrics are served.
    pub ops_listen: SocketAddr,
    /// The admission webhook.
    pub webhook: Webhook,
    /// The cluster, and this node in it.
    pub cluster: Cluster,
    /// Timers of consensus.
    pub raft: Raft,
    /// The replication factor. It counts only when the cluster is founded.
    pub factor: u32,
    /// How long a node may be silent before others take over its partitions.
    pub repair_grace: Duration,
    /// The most bytes that repair fetches in a second.
    pub repair_rate: ByteRate,
    /// How long a blob is kept that no manifest needs.
    pub gc_grace: Duration,
    /// How often the leader applies retention and reclaims; zero for never.
    pub gc_interval: Duration,
    /// Whether Kubernetes is asked which images run, so that they stay.
    pub retention_running: bool,
    /// Limits of upload sessions.
    pub uploads: UploadSettings,
    /// How often and how fast this node checks what it keeps.
    pub scrub: ScrubSettings,
    /// The answer to reads by name without a quorum.
    pub without_quorum: WithoutQuorum,
    /// What the registry permits.
    pub registry: Registry,
    /// Who may pull and push.
    pub auth: Auth,
    /// The audit trail.
    pub audit: AuditSettings,
    /// The receivers of events.
    pub events: Vec<ReceiverSettings>,
    /// How full the cache may make the disk.
    pub cache: CacheSettings,
    /// The Kubernetes cluster that this node runs in.
    pub kubernetes: Kubernetes,
    /// The upstream registries, and prefixes that stand for them.
    pub upstream: UpstreamSettings,
}

/// The client listener.
#[derive(Clone, Debug, PartialEq)]
pub struct Server {
    /// Its address.
    pub listen: SocketAddr,
    /// The names by which clients reach this registry.
    pub hostnames: Vec<String>,
    /// Networks of proxies that are trusted to name the client.
    pub trusted_proxies: Vec<Network>,
    /// The certificate; without it plain HTTP is served.
    pub tls: Option<CertificateFiles>,
    /// How long the node may take to stop.
    pub stop_within: Duration,
    /// Whether the console is served.
    pub console: bool,
}

/// The admission webhook.
#[derive(Clone, Debug, PartialEq)]
pub struct Webhook {
    /// Its address; without one there is no webhook.
    pub listen: Option<SocketAddr>,
    /// Further names in its certificate.
    pub hostnames: Vec<String>,
    /// `<service>.<namespace>` by which the API server calls it.
    pub service: String,
    /// A certificate to use instead of the cluster's own.
    pub tls: Option<CertificateFiles>,
    /// The CAs that sign callers' certificates. Without it anybody may call.
    pub client_ca: Option<PathBuf>,
    /// The names that callers may have; any, if this is empty.
    pub client_names: Vec<String>,
    /// How long it may decide by a policy that no quorum confirms.
    pub max_staleness: Duration,
}

/// The cluster, and this node in it.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// This node's name.
    pub name: String,
    /// Its failure domain; empty when not configured.
    pub zone: String,
    /// The cluster directory. A missing one is made, unless there are peers to join.
    pub dir: PathBuf,
    /// The address of the peer port.
    pub peer_listen: SocketAddr,
    /// The address that other nodes use for it, `host:port`.
    pub peer_advertise: Option<String>,
    /// Peers to find the cluster by.
    pub join: Vec<String>,
    /// How many nodes found the cluster, this one included.
    pub bootstrap_expect: Option<u64>,
    /// Whether a new cluster may be bootstrapped on a data directory that has blobs.
    pub bootstrap_with_blobs: bool,
    /// A recovered cluster for which this node leaves its own, if both have the same origin.
    pub join_recovered: Option<trow_raft_types::ClusterId>,
    /// How long after the last upgrade the feature level rises.
    pub level_delay: Duration,
    /// Addresses that are dialled instead of those that members advertise, by node name.
    pub dial: BTreeMap<String, String>,
}

/// Timers of consensus.
#[derive(Clone, Debug, PartialEq)]
pub struct Raft {
    /// How often an idle leader sends a heartbeat.
    pub heartbeat: Duration,
    /// How long a silent leader is waited for before an election.
    pub election: Range<Duration>,
    /// The log is cut when it has grown by this much.
    pub log_limit: ByteSize,
    /// The size of the metadata store's page cache.
    pub cache_size: ByteSize,
    /// Whether a corrupt or missing log is rebuilt at the start.
    pub repair_log: bool,
}

/// Limits of upload sessions on this node.
#[derive(Clone, Debug, PartialEq)]
pub struct UploadSettings {
    /// How long an idle session lives.
    pub expiry: Duration,
    /// The most sessions at once.
    pub max_sessions: u64,
    /// The most bytes staged at once.
    pub max_bytes: ByteSize,
}

/// What the registry permits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Registry {
    /// Whether a manifest may refer to blobs that are not in the registry.
    pub sparse: bool,
    /// Whether anything can be deleted.
    pub delete: bool,
}

/// Who can log in and how, and what anonymous clients may do.
#[derive(Clone, Debug, PartialEq)]
pub struct Auth {
    /// The file of users.
    pub htpasswd: Option<PathBuf>,
    /// Whether anonymous clients may pull.
    pub anonymous_pull: bool,
    /// Whether anonymous clients may push even if there are users, or if other machines can connect.
    pub anonymous_push: bool,
    /// How long the token is valid that a client gets for its password.
    pub token_life: Duration,
    /// How long a login with another issuer's token lasts.
    pub login_life: Duration,
    /// Where clients get tokens, if not at the address that they use.
    pub realm: Option<Url>,
}

/// How full the cache may make the disk.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CacheSettings {
    /// Above this the least recently used blobs are deleted.
    pub high: Percent,
    /// Until the disk is no fuller than this.
    pub low: Percent,
}

/// The Kubernetes cluster that this node runs in.
#[derive(Clone, Debug, PartialEq)]
pub struct Kubernetes {
    /// The StatefulSet that this node's Pod belongs to. If it is empty, the Kubernetes API is not used.
    pub set: String,
    /// The name of this node's Pod; the host name, if it is empty.
    pub pod: String,
    /// Its namespace; that of the Pod's service account, if it is empty.
    pub namespace: String,
    /// The file with the webhooks that the leader writes into the webhook configurations.
    pub webhooks: Option<PathBuf>,
    /// Whether Roles give rights to repositories.
    pub roles: bool,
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
            tls: tls(r, CertificateOf::Server),
            stop_within: r.or("server.shutdown_timeout", Duration::from_secs(30)),
            console: r.or("server.console", true),
        };
        let ops_listen = r.or("ops.listen", loopback(5002));
        let webhook = Webhook {
            listen: r.optional("webhook.listen"),
            hostnames: r.or("webhook.hostnames", Vec::new()),
            service: r.or("webhook.service", "trow.trow".to_owned()),
            tls: tls(r, CertificateOf::Webhook),
            client_ca: r.optional("webhook.client_ca"),
            client_names: r.or("webhook.client_names", Vec::new()),
            max_staleness: r.or("webhook.max_staleness", 5 * MINUTE),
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
            level_delay: r.or("cluster.rollback_window", Duration::ZERO),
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
            token_life: r.or("auth.token_ttl", HOUR),
            login_life: r.or("auth.session_ttl", 12 * HOUR),
            realm: r.optional("auth.realm"),
        };
        let kubernetes = Kubernetes {
            set: r.or("kubernetes.statefulset", String::new()),
            pod: r.or("kubernetes.pod", String::new()),
            namespace: r.or("kubernetes.namespace", String::new()),
            roles: r.or("kubernetes.roles", true),
            webhooks: r.optional("kubernetes.webhooks").filter(|path: &PathBuf| !path.as_os_str().is_empty()),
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
            retention_running: r.or("retention.running", false),
            scrub: ScrubSettings {
                interval: r.or("scrub.interval", 30 * 24 * HOUR),
                rate: r.or("scrub.rate", ByteRate(20 << 20)).0,
            },
            without_quorum: r.or("reads.without_quorum", WithoutQuorum::Stale),
            registry: Registry {
                sparse: r.or("registry.sparse", false),
                delete: r.or("registry.delete", true),
            },
            auth,
            audit: audit::trail(r),
            events: audit::receivers(r),
            cache: CacheSettings {
                high: r.or("cache.high_watermark", Percent(90)),
                low: r.or("cache.low_watermark", Percent(80)),
            },
            kubernetes,
            upstream: upstream::read(r),
        }
    }
}

/// A listener's certificate and key. If only one is set, the other one is a problem.
fn tls(r: &mut Reader, of: CertificateOf) -> Option<CertificateFiles> {
    let (cert_setting, key_setting) = (of.cert_setting(), of.key_setting());
    let (cert, key) = (r.optional(cert_setting), r.optional(key_setting));
    match (cert, key) {
        (Some(cert), Some(key)) => Some(CertificateFiles { of, cert, key }),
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

/// The name of this machine or, in Kubernetes, of the Pod.
pub fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    if name.trim().is_empty() { "trow".to_owned() } else { name.trim().to_owned() }
}
