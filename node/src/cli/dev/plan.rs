//! The addresses, directories and commands of the nodes of `trow dev`.

use std::fs::{File, TryLockError};
use std::io::{ErrorKind, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use trow_cli::failure::Failure;
use trow_raft_types::limits::VOTERS_MAX;
use trow_server::config::{Config, Sources};

use crate::cli::serve::ServeFlags;

/// The connect timeout for checking a loopback port.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The initial content of the default configuration file.
const DEFAULT_CONFIG: &str = include_str!("trow.toml");

/// All nodes.
pub(super) struct Plan {
    /// Absolute.
    pub(super) data_dir: PathBuf,
    pub(super) cluster_dir: PathBuf,
    /// Absolute.
    pub(super) config: PathBuf,
    /// Whether `config` is the file in the data directory, and not one that the user named.
    is_default_config: bool,
    pub(super) nodes: Vec<PlannedNode>,
}

/// A node to start.
#[derive(Clone, Debug)]
pub(super) struct PlannedNode {
    pub(super) name: String,
    pub(super) client: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) ops: SocketAddr,
    pub(super) webhook: SocketAddr,
    pub(super) data_dir: PathBuf,
    pub(super) log: PathBuf,
    /// The `trow serve` command, for a child of this process.
    pub(super) command: Vec<String>,
    flags: ServeFlags,
}

impl PlannedNode {
    /// Returns the command that starts the node from any directory, if no Trow or OpenTelemetry variables are set.
    pub(super) fn standalone_command(&self) -> Vec<String> {
        [environment(), self.command.clone()].concat()
    }

    /// Returns the node's addresses on which a process is listening.
    pub(super) fn ports_in_use(&self) -> Vec<String> {
        [self.client, self.peer, self.ops, self.webhook]
            .iter()
            .filter(|address| std::net::TcpStream::connect_timeout(address, CONNECT_TIMEOUT).is_ok())
            .map(SocketAddr::to_string)
            .collect()
    }
}

impl Plan {
    /// Plans the nodes. `common_flags` are `trow serve` flags for every node that are not settings.
    pub(super) fn new(
        count: u16,
        base: u16,
        data_dir: &Path,
        config: Option<&Path>,
        common_flags: &[String],
    ) -> Result<Plan, Failure> {
        let absolute = |path: &Path| {
            std::path::absolute(path).map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))
        };
        let data_dir = absolute(data_dir)?;
        let is_default_config = config.is_none();
        let config = config.map_or_else(|| Ok(data_dir.join("trow.toml")), absolute)?;
        let cluster_dir = data_dir.join("cluster");
        let port = |node: u16, offset: u16| {
            let port = u32::from(base) + 10 * u32::from(node) + u32::from(offset);
            let port = u16::try_from(port).map_err(|_| {
                Failure::Usage(format!(
                    "--base-port {base}: node {} would need port {port}, but the maximum is 65535",
                    node + 1
                ))
            });
            port.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
        };
        let join: Vec<String> =
            (0..count).map(|node| Ok(port(node, 1)?.to_string())).collect::<Result<_, Failure>>()?;
        let founders = usize::from(count).min(VOTERS_MAX);
        let exe = std::env::current_exe()
            .map_err(|error| Failure::Failed(format!("locate the trow binary: {error}")))?;
        let mut nodes = Vec::new();
        for node in 0..count {
            let name = format!("n{}", node + 1);
            let dir = data_dir.join(&name);
            let founder = usize::from(node) < founders;
            let flags = ServeFlags {
                data_dir: Some(dir.display().to_string()),
                name: Some(name.clone()),
                listen: Some(port(node, 0)?.to_string()),
                peer_listen: Some(port(node, 1)?.to_string()),
                ops_listen: Some(port(node, 2)?.to_string()),
                webhook_listen: Some(port(node, 3)?.to_string()),
                cluster_dir: Some(cluster_dir.display().to_string()),
                // All bootstrap members must list the same nodes, or they do not agree to bootstrap.
                join: if founder { join[..founders].to_vec() } else { join.clone() },
                bootstrap_expect: founder.then(|| founders.to_string()),
                ..ServeFlags::default()
            };
            let mut command = vec![exe.display().to_string(), "serve".to_owned(), "--dev".to_owned()];
            command.extend(["--config".to_owned(), config.display().to_string()]);
            command.extend(flags.arguments());
            command.extend_from_slice(common_flags);
            nodes.push(PlannedNode {
                client: port(node, 0)?,
                peer: port(node, 1)?,
                ops: port(node, 2)?,
                webhook: port(node, 3)?,
                log: data_dir.join(format!("{name}.log")),
                data_dir: dir,
                name,
                command,
                flags,
            });
        }
        Ok(Plan { data_dir, cluster_dir, config, is_default_config, nodes })
    }

    /// Fails if one of the ports is in use, since another cluster there would be mistaken for this one.
    pub(super) fn check_ports(&self) -> Result<(), Failure> {
        let taken: Vec<String> = self.nodes.iter().flat_map(PlannedNode::ports_in_use).collect();
        if taken.is_empty() {
            return Ok(());
        }
        Err(Failure::Failed(format!(
            "{} in use by another process: stop it, or choose other ports with --base-port",
            taken.join(", ")
        )))
    }

    /// Creates the data directory and, on the first run, the cluster directory and the configuration file.
    /// Returns a lock that keeps another `trow dev` out of the directory, even while all nodes are stopped.
    pub(super) fn prepare(&self) -> Result<File, Failure> {
        let dir = self.data_dir.display();
        let lock = std::fs::create_dir_all(&self.data_dir)
            .and_then(|()| File::open(&self.data_dir))
            .map_err(|error| Failure::Failed(format!("create {dir}: {error}")))?;
        // Some network file systems cannot lock a directory. The nodes' own locks still protect the data.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            return Err(Failure::Failed(format!(
                "another `trow dev` is running in {dir}: stop it, or start its nodes with `trow dev start`"
            )));
        }
        if !self.cluster_dir.join("ca.crt").exists() {
            trow_cluster::directory::create(&self.cluster_dir)
                .map_err(|error| Failure::Failed(error.to_string()))?;
        }
        self.write_default_config()?;
        Ok(lock)
    }

    /// Creates the default configuration file if it is used and does not exist.
    fn write_default_config(&self) -> Result<(), Failure> {
        if !self.is_default_config {
            return Ok(());
        }
        match File::create_new(&self.config).and_then(|mut file| file.write_all(DEFAULT_CONFIG.as_bytes())) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                Err(Failure::Failed(format!("create {}: {error}", self.config.display())))
            }
            _ => Ok(()),
        }
    }

    /// Validates the configuration, so that the user sees an error once instead of in every node's log. Returns
    /// the shutdown timeout.
    pub(super) fn check_config(&self) -> Result<Duration, Failure> {
        self.check_with(Some(&self.config))
    }

    /// Like [`Plan::check_config`], but before [`Plan::prepare`] has created the default file.
    pub(super) fn check_initial_config(&self) -> Result<Duration, Failure> {
        let is_to_be_created = self.is_default_config && self.config.symlink_metadata().is_err();
        self.check_with((!is_to_be_created).then_some(&self.config))
    }

    fn check_with(&self, file: Option<&PathBuf>) -> Result<Duration, Failure> {
        let mut stop_within = Duration::ZERO;
        for node in &self.nodes {
            stop_within = self.load_config(node, file)?.server.shutdown_timeout;
        }
        Ok(stop_within)
    }

    /// Returns the configuration that `node` gets with this file.
    pub(super) fn load_config(&self, node: &PlannedNode, file: Option<&PathBuf>) -> Result<Config, Failure> {
        let mut flags = node.flags.clone();
        // With these the check would look for the cluster directory, which does not exist before the first run.
        flags.join.clear();
        flags.bootstrap_expect = None;
        let sources = Sources { is_dev: true, ..Sources::with_process_env(flags.values(), file.cloned()) };
        Config::load(sources).map_err(|problems| Failure::Usage(problems.to_string()))
    }
}

/// The variables that nodes do not inherit. Relevant ones are passed as flags instead.
pub(super) const NOT_INHERITED: [&str; 7] = [
    "TROW_CA_FILE",
    "TROW_CONFIG",
    "TROW_LOG",
    "TROW_LOG_FORMAT",
    "TROW_OTLP_ENDPOINT",
    "TROW_SERVER",
    "TROW_TOKEN_FILE",
];

/// Returns the `env` prefix that makes the command work anywhere: the variables for settings and traces, and
/// the working directory for relative paths in the configuration.
fn environment() -> Vec<String> {
    // Collector headers may contain secrets, which must not appear in a command line.
    let counts = |name: &str| match name.strip_prefix("OTEL_") {
        Some(name) => !name.ends_with("HEADERS"),
        None => name.starts_with("TROW_") && !NOT_INHERITED.contains(&name),
    };
    let variables = std::env::vars().filter(|(name, _)| counts(name));
    let mut variables: Vec<String> = variables.map(|(name, value)| format!("{name}={value}")).collect();
    variables.sort();
    let mut prefix = vec!["/usr/bin/env".to_owned()];
    if let Ok(dir) = std::env::current_dir() {
        prefix.extend(["-C".to_owned(), dir.display().to_string()]);
    }
    [prefix, variables].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::shell::quoted;

    #[test]
    fn ports_and_directories_are_as_documented() {
        let plan = Plan::new(7, 6000, Path::new("/d"), None, &[]).unwrap();
        let third = &plan.nodes[2];
        assert_eq!(third.name, "n3");
        assert_eq!(
            [third.client, third.peer, third.ops, third.webhook].map(|a| a.port()),
            [6020, 6021, 6022, 6023]
        );
        assert_eq!(third.data_dir, Path::new("/d/n3"));
        assert_eq!(third.flags.join.len(), 5);
        assert_eq!(plan.nodes[6].flags.join.len(), 7);
        assert_eq!(plan.nodes[6].flags.bootstrap_expect, None);
    }

    #[test]
    fn ports_beyond_the_last_are_a_usage_error() {
        assert!(matches!(Plan::new(3, 65530, Path::new("/d"), None, &[]), Err(Failure::Usage(_))));
    }

    #[test]
    fn the_default_configuration_sets_nothing_and_its_examples_are_valid() {
        assert_eq!(DEFAULT_CONFIG.parse::<toml::Table>().unwrap(), toml::Table::new());
        let dir = tempfile::tempdir().unwrap();
        let examples = DEFAULT_CONFIG.lines().filter_map(|line| line.strip_prefix("# "));
        let examples: Vec<_> =
            examples.filter(|line| line.starts_with('[') || line.contains(" = ")).collect();
        assert!(examples.contains(&"[auth]"), "{examples:?}");
        let mut text = examples.join("\n");
        for (name, content) in [("users.htpasswd", ""), ("config.json", r#"{"auths":{}}"#)] {
            let file = dir.path().join(name);
            std::fs::write(&file, content).unwrap();
            text = text.replace(name, file.to_str().unwrap());
        }
        std::fs::write(dir.path().join("trow.toml"), text).unwrap();
        Plan::new(3, 6000, dir.path(), None, &[]).unwrap().check_config().unwrap();
    }

    #[test]
    fn commands_survive_a_shell() {
        assert_eq!(quoted(&["a b".into(), "c".into(), "it's".into()]), r"'a b' c 'it'\''s'");
    }
}
