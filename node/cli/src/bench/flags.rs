//! The flags that the commands of `trow bench` share.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use trow_raft_types::RepoName;

use super::address::Address;
use super::contender::Contender;
use super::dataset::Dataset;
use super::named::{self, Named};
use super::plan::Plan;
use super::target::Target;
use crate::failure::Failure;

/// Which registry to measure, and as which user.
#[derive(Debug, Args)]
pub struct Registry {
    /// URL of a registry node, plain HTTP; repeat it to spread clients over several nodes
    #[arg(
        long,
        value_name = "URL",
        env = "TROW_SERVER",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:5000"
    )]
    server: Vec<Address>,
    /// Ops listener of a node, used to report fsyncs and apply time and to wait for replication (repeatable)
    #[arg(long, value_name = "URL")]
    pub(super) ops: Vec<Address>,
    /// Username
    #[arg(long, value_name = "NAME", requires = "password_file")]
    user: Option<String>,
    /// File containing the password; for `admin`, the admin token
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// Number of concurrent connections
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=4096))]
    pub(super) clients: u16,
}

/// How long to measure, and which registries to compare with.
#[derive(Debug, Args)]
pub struct Rounds {
    /// Name of the registry in the report
    #[arg(long, default_value = "trow", value_parser = named::parse_name)]
    name: String,
    /// Registry to compare with, plain HTTP, with comma-separated nodes (repeatable)
    #[arg(long, value_name = "[NAME=]URL", value_parser = named::addresses)]
    peer: Vec<Named<Address>>,
    /// Comma-separated ops listeners of a peer that also runs Trow
    #[arg(long, value_name = "NAME=URL", value_parser = named::addresses)]
    peer_ops: Vec<Named<Address>>,
    /// Comma-separated process IDs of a local registry, used to report CPU and memory usage (repeatable)
    #[arg(long, value_name = "NAME=PID", value_parser = named::processes)]
    process: Vec<Named<u32>>,
    /// Duration of each round
    #[arg(long, default_value = "4s", value_parser = trow_api_policy::duration::parse)]
    round: Duration,
    /// Number of rounds for each case
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
}

/// The manifests of a fill.
#[derive(Debug, Args)]
pub struct Manifests {
    /// Number of manifests
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub(super) manifests: u64,
    /// Number of repositories
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    repositories: u64,
    /// Prefix of the repository names
    #[arg(long, value_name = "NAME", default_value = "trow-bench/filled")]
    prefix: RepoName,
}

impl Registry {
    pub(super) fn target(&self) -> Result<Target, Failure> {
        let target = Target::new(self.server.clone());
        let (Some(user), Some(file)) = (&self.user, &self.password_file) else { return Ok(target) };
        let password = std::fs::read_to_string(file)
            .map_err(|error| Failure::Usage(format!("--password-file {}: {error}", file.display())))?;
        Ok(target.with_user(user, password.trim()))
    }
}

impl Manifests {
    pub(super) fn dataset(&self) -> Dataset {
        Dataset::new(self.prefix.clone(), self.manifests, self.repositories)
    }
}

impl Rounds {
    /// Builds the plan that benchmarks `registry` and its peers.
    pub(super) fn plan(self, registry: Registry) -> Result<Plan, Failure> {
        let contender = |name, target, ops| Contender { name, target, ops, processes: Vec::new() };
        let mut all = vec![contender(self.name, registry.target()?, registry.ops)];
        for Named { name, values } in self.peer {
            if all.iter().any(|other| other.name == name) {
                let why =
                    format!("duplicate registry name {name}; for several nodes, use --peer NAME=URL,URL");
                return Err(Failure::Usage(why));
            }
            all.push(contender(name, Target::new(values), Vec::new()));
        }
        for Named { name, values } in self.peer_ops {
            find(&mut all, "--peer-ops", &name)?.ops.extend(values);
        }
        for Named { name, values } in self.process {
            let processes = &mut find(&mut all, "--process", &name)?.processes;
            processes.extend(values);
            processes.sort_unstable();
            processes.dedup();
        }
        Ok(Plan {
            server: all.remove(0),
            peers: all,
            clients: usize::from(registry.clients),
            round: self.round,
            rounds: self.rounds,
            disk: None,
        })
    }
}

fn find<'a>(all: &'a mut [Contender], flag: &str, name: &str) -> Result<&'a mut Contender, Failure> {
    let names = all.iter().map(|one| one.name.as_str()).collect::<Vec<_>>().join(", ");
    let unknown = || Failure::Usage(format!("{flag}: unknown registry {name}; use one of {names}"));
    all.iter_mut().find(|one| one.name == name).ok_or_else(unknown)
}
