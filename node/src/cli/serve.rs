//! `trow serve`: its flags, and how they become the configuration of a node.

use std::path::PathBuf;

use clap::Args;
use trow_cli::failure::Failure;
use trow_cli::output::print_line;
use trow_server::config::{Config, FlagValue, Sources};
use trow_server::run::StaysOut;

const MANUAL: &str = "\
Configuration: flags override environment variables, which override the configuration file. For example, the \
variable for auth.htpasswd is TROW_AUTH_HTPASSWD. docs/trow.toml lists every setting with its default.

Authentication: without a login, clients can pull only public upstream images. Log in as admin, with the token in \
admin.token in the cluster directory as the password. To add users, create a file with `htpasswd -cB users.htpasswd \
NAME`, and set auth.htpasswd. It is reloaded when it changes. auth.anonymous_push = true lets anyone push and pull. \
By default, deletion and administration require the admin token.

Signals: on SIGTERM or SIGINT, the node transfers leadership, finishes open requests and exits within \
server.shutdown_timeout (10 min by default). SIGHUP is ignored, because changed files are reloaded automatically.

Exit codes: 0 stopped by a signal, or left the cluster; 1 the node failed, was left out of a recovery, or is too \
old for its cluster; 2 invalid configuration, or the node was removed earlier and --rejoin is not given.";

/// `trow serve`.
#[derive(Debug, Args)]
#[command(after_help = MANUAL)]
pub struct Serve {
    /// Configuration file
    #[arg(long, value_name = "FILE", env = "TROW_CONFIG")]
    config: Option<PathBuf>,
    /// Validate the configuration and exit
    #[arg(long)]
    check: bool,
    /// If the Raft log is corrupt or missing, rebuild it from the saved metadata and the readable entries [raft.repair_log]
    #[arg(long)]
    repair_log: bool,
    #[command(flatten)]
    pub(super) collector: Collector,
    #[command(flatten)]
    flags: ServeFlags,
    /// Exit when the parent process exits
    #[arg(long, hide = true)]
    stop_with_parent: bool,
    /// Use the defaults of `trow dev`
    #[arg(long, hide = true)]
    dev: bool,
    /// Accept the login link of `trow dev --demo`, whose hash is in this file
    #[arg(long, value_name = "FILE", hide = true)]
    demo_login: Option<PathBuf>,
}

/// Where traces go.
#[derive(Clone, Debug, Default, Args)]
pub struct Collector {
    /// OpenTelemetry collector for traces (OTLP over gRPC or HTTP), such as http://127.0.0.1:4317 [default:
    /// OTEL_EXPORTER_OTLP_ENDPOINT and related variables]
    #[arg(long, env = "TROW_OTLP_ENDPOINT", value_name = "URL")]
    otlp_endpoint: Option<String>,
}

impl Collector {
    /// Returns the `--otlp-endpoint` value. An empty one disables the collector from the `OTEL_…` variables.
    pub fn endpoint(&self) -> Option<&str> {
        self.otlp_endpoint.as_deref()
    }

    /// Returns the error message for an invalid endpoint, which names the flag and the variable.
    pub fn invalid(why: &str) -> String {
        format!("--otlp-endpoint (TROW_OTLP_ENDPOINT): {why}")
    }

    /// Returns the collector as `trow serve` arguments.
    pub fn arguments(&self) -> Vec<String> {
        let flag = |url: &str| ["--otlp-endpoint".to_owned(), url.to_owned()];
        self.endpoint().map(flag).into_iter().flatten().collect()
    }
}

/// The settings that are also flags, as text. The configuration checks them together with the file and the variables.
#[derive(Clone, Debug, Default, Args)]
pub struct ServeFlags {
    /// Data directory [data_dir, default: data]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Unique node name [cluster.name, default: the host name]
    #[arg(long)]
    pub name: Option<String>,
    /// Failure domain of this node [cluster.zone]
    #[arg(long)]
    pub zone: Option<String>,
    /// Listen address for clients [server.listen, default: 127.0.0.1:5000]
    #[arg(long, value_name = "ADDR")]
    pub listen: Option<String>,
    /// PEM certificate chain, which enables HTTPS for clients [server.tls.cert]
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<String>,
    /// PEM private key of the certificate [server.tls.key]
    #[arg(long, value_name = "FILE")]
    pub tls_key: Option<String>,
    /// Listen address for other nodes [cluster.peer_listen, default: 127.0.0.1:5001]
    #[arg(long, value_name = "ADDR")]
    pub peer_listen: Option<String>,
    /// Address advertised to other nodes [cluster.peer_advertise, default: the peer listener]
    #[arg(long, value_name = "HOST:PORT")]
    pub peer_advertise: Option<String>,
    /// Listen address for health checks and metrics [ops.listen, default: 127.0.0.1:5002]
    #[arg(long, value_name = "ADDR")]
    pub ops_listen: Option<String>,
    /// Listen address for the admission webhook (HTTPS) [webhook.listen, default: disabled]
    #[arg(long, value_name = "ADDR")]
    pub webhook_listen: Option<String>,
    /// Cluster directory created by `trow cluster init` [cluster.dir, default: cluster in the data directory]
    #[arg(long, value_name = "DIR")]
    pub cluster_dir: Option<String>,
    /// Peer address to join through, or a DNS name for several peers (repeatable) [cluster.join]
    #[arg(long, value_name = "HOST:PORT")]
    pub join: Vec<String>,
    /// Bootstrap a new cluster of this many nodes, including this one [cluster.bootstrap_expect]
    #[arg(long, value_name = "N")]
    pub bootstrap_expect: Option<String>,
    /// Bootstrap even if the data directory contains blobs; unreferenced blobs are deleted after gc.grace [cluster.bootstrap_with_blobs]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub bootstrap_with_blobs: Option<String>,
    /// Move this node to the recovered cluster with this ID [cluster.join_recovered]
    #[arg(long, value_name = "CLUSTER")]
    pub join_recovered: Option<String>,
    /// If this node was drained or removed, join the cluster again with a new ID [cluster.rejoin]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub rejoin: Option<String>,
}

impl ServeFlags {
    /// Returns the given flags as settings.
    pub fn values(&self) -> Vec<FlagValue> {
        let one = |key, flag, value: &Option<String>| FlagValue {
            key,
            flag,
            values: value.iter().cloned().collect(),
        };
        vec![
            one("data_dir", "--data-dir", &self.data_dir),
            one("cluster.name", "--name", &self.name),
            one("cluster.zone", "--zone", &self.zone),
            one("server.listen", "--listen", &self.listen),
            one("server.tls.cert", "--tls-cert", &self.tls_cert),
            one("server.tls.key", "--tls-key", &self.tls_key),
            one("cluster.peer_listen", "--peer-listen", &self.peer_listen),
            one("cluster.peer_advertise", "--peer-advertise", &self.peer_advertise),
            one("ops.listen", "--ops-listen", &self.ops_listen),
            one("webhook.listen", "--webhook-listen", &self.webhook_listen),
            one("cluster.dir", "--cluster-dir", &self.cluster_dir),
            FlagValue { key: "cluster.join", flag: "--join", values: self.join.clone() },
            one("cluster.bootstrap_expect", "--bootstrap-expect", &self.bootstrap_expect),
            one("cluster.bootstrap_with_blobs", "--bootstrap-with-blobs", &self.bootstrap_with_blobs),
            one("cluster.join_recovered", "--join-recovered", &self.join_recovered),
            one("cluster.rejoin", "--rejoin", &self.rejoin),
        ]
    }

    /// Returns the flags as command-line arguments.
    pub fn arguments(&self) -> Vec<String> {
        let pairs = self
            .values()
            .into_iter()
            .flat_map(|f| f.values.into_iter().map(move |value| [f.flag.to_owned(), value]));
        pairs.flatten().collect()
    }
}

impl Serve {
    pub(super) fn run(self) -> Result<(), Failure> {
        let mut flags = self.flags.values();
        if self.repair_log {
            flags.push(FlagValue {
                key: "raft.repair_log",
                flag: "--repair-log",
                values: vec!["true".to_owned()],
            });
        }
        let sources = Sources { is_dev: self.dev, ..Sources::with_process_env(flags, self.config) };
        let mut config =
            Config::load(sources.clone()).map_err(|problems| Failure::Usage(problems.to_string()))?;
        if let Some(file) = self.demo_login {
            config.enable_demo_login(file).map_err(Failure::Usage)?;
        }
        config.log_warnings();
        if self.check {
            trow_cache::upstream::log_file_problems(&config.upstream);
            return print_line("the configuration is valid");
        }
        if self.stop_with_parent {
            stop_with_parent()?;
        }
        trow_server::run::run(config, &sources).map_err(|error| match error.is::<StaysOut>() {
            true => Failure::Usage(error.to_string()),
            false => Failure::Failed(format!("{error:#}")),
        })
    }
}

/// Asks the kernel to send SIGTERM to this process when its parent exits, even if the parent is killed.
fn stop_with_parent() -> Result<(), Failure> {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};
    let before = getppid();
    set_parent_process_death_signal(Some(Signal::TERM))
        .map_err(|error| Failure::Failed(format!("watch the parent process: {error}")))?;
    // The parent may have exited just before that call.
    if getppid() != before {
        return Err(Failure::Failed("the parent process has exited".to_owned()));
    }
    Ok(())
}
