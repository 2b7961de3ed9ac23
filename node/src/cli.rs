//! The command line: the global flags, and the commands that work on this machine's files and processes.
//!
//! The commands that call a server are in `trow_cli`.

#[cfg(test)]
mod compatibility;
mod dev;
mod discard;
mod help;
mod node_config;
mod node_files;
mod salvage;
mod serve;
mod shell;

use std::process::ExitCode;

use clap::{Arg, Command, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};

use trow_cli::failure::Failure;
use trow_cli::output::{self, note};
use trow_telemetry::logging;

use node_files::NodeFiles;
pub use serve::Collector;

/// A highly available OCI image registry for Kubernetes.
#[derive(Debug, Parser)]
#[command(name = "trow", version, after_help = EXIT_CODES, max_term_width = 100)]
pub struct Cli {
    /// Log level (error, warn, info, debug, trace) or a filter such as `info,trow::access=off`; logs go to standard
    /// error
    #[arg(long, env = "TROW_LOG", value_name = "FILTER", default_value = LOG, global = true, help_heading = LOGGING)]
    pub log: String,
    /// Log format
    #[arg(long, env = "TROW_LOG_FORMAT", default_value = "text", global = true, help_heading = LOGGING)]
    pub log_format: LogFormat,
    #[command(subcommand)]
    command: Action,
}

/// The help heading of the global flags, which follow a command's own flags.
const LOGGING: &str = "Logging";
/// The default log filter.
const LOG: &str = "info";

const EXIT_CODES: &str = "\
To get started, run `trow dev` for a local three-node cluster, then push to 127.0.0.1:5000. `trow serve` runs a \
single node. To use an existing registry, run `trow login HOST` and `trow ls`.

Exit codes: 0 success; 1 failed, denied or timed out; 2 usage or configuration error; 3 server unreachable or no \
quorum; 4 backup or restore incomplete; 5 a revocation is in force, but a member has not confirmed it; 6 \
a check is inconclusive, because its data is incomplete or outdated.

Configure `trow serve` with flags, TROW_<SECTION>_<KEY> environment variables or a configuration file. See \
docs/reference/configuration.md.";

/// How log lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl From<LogFormat> for logging::Format {
    fn from(format: LogFormat) -> logging::Format {
        match format {
            LogFormat::Text => logging::Format::Text,
            LogFormat::Json => logging::Format::Json,
        }
    }
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Run a registry node (by default, a standalone registry with its data in ./data)
    Serve(Box<serve::Serve>),
    /// Run a local multi-node cluster for development and evaluation
    Dev(dev::Dev),
    #[command(flatten)]
    Client(Box<trow_cli::Command>),
    /// Extract unrecovered images from a node's disk, for `trow import`
    Salvage(salvage::Salvage),
    /// Delete a node's previous metadata (raft.before) or the output of `trow salvage`
    Discard(discard::Discard),
    /// Configure containerd, CRI-O or Docker to use Trow as a registry mirror
    NodeConfig(node_config::NodeConfig),
    /// Generate a shell completion script
    Completions {
        /// Target shell
        shell: clap_complete::Shell,
    },
}

/// Prints the error and returns the exit code.
fn report(failure: Failure) -> ExitCode {
    let code = match &failure {
        Failure::OutputClosed => return ExitCode::SUCCESS,
        Failure::Failed(_) | Failure::Denied(_) | Failure::DiskFull(_) => 1,
        Failure::Usage(_) => 2,
        Failure::Unavailable(_) | Failure::Stale => 3,
        Failure::Incomplete(_) => 4,
        Failure::Unconfirmed(_) => 5,
        Failure::Inconclusive(_) => 6,
    };
    note(&failure);
    ExitCode::from(code)
}

/// Treats empty environment variables as unset, as the configuration does. Deployment templates produce them.
fn without_empty_variables(command: Command) -> Command {
    let is_empty = |arg: &Arg| arg.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
    command
        .mut_args(|arg| if is_empty(&arg) { arg.env(None) } else { arg })
        .mut_subcommands(without_empty_variables)
}

impl Cli {
    /// Parses the process arguments. For `--help` or invalid arguments, prints a message and exits.
    pub fn from_process_args() -> Cli {
        let command = help::grouped(without_empty_variables(Cli::command()));
        let arguments = help::with_connection_flags_last(&command, std::env::args_os().collect());
        let typed = command.get_matches_from(arguments);
        if !output::is_wide(&typed) {
            trow_cli::table::fit_to_terminal();
        }
        Cli::from_arg_matches(&typed).unwrap_or_else(|error| error.exit())
    }

    /// Returns the trace collector settings. Only `trow serve` exports traces.
    pub fn collector(&self) -> Option<&Collector> {
        match &self.command {
            Action::Serve(serve) => Some(&serve.collector),
            _ => None,
        }
    }

    /// Returns the non-default logging flags, to pass to the nodes of `trow dev`.
    fn logging(&self) -> Vec<String> {
        let filter = (self.log != LOG).then(|| ["--log".to_owned(), self.log.clone()]);
        let format = self.log_format.to_possible_value().filter(|_| self.log_format != LogFormat::Text);
        let format = format.map(|format| ["--log-format".to_owned(), format.get_name().to_owned()]);
        filter.into_iter().chain(format).flatten().collect()
    }

    /// Runs the command.
    pub fn run(self) -> ExitCode {
        let logging = self.logging();
        // These commands store images, which may be private.
        if matches!(self.command, Action::Serve(_) | Action::Dev(_) | Action::Salvage(_)) {
            trow_raft_disk::umask::exclude_other_users();
        }
        let done = match self.command {
            Action::Serve(serve) => serve.run(),
            Action::Dev(dev) => dev.run(&logging),
            Action::Client(command) => command.run(&NodeFiles),
            Action::Salvage(salvage) => salvage.run(),
            Action::Discard(discard) => discard.run(),
            Action::NodeConfig(config) => config.run(),
            Action::Completions { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut Cli::command(), "trow", &mut script);
                output::print(&script)
            }
        };
        done.map_or_else(report, |()| ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn help_names_what_a_new_user_needs() {
        let mut command = Cli::command();
        let serve = command.find_subcommand_mut("serve").unwrap().render_help().to_string();
        for word in [
            "Exit codes:",
            "TROW_AUTH_HTPASSWD",
            "auth.anonymous_push",
            "admin.token",
            "SIGTERM",
            "OTEL_EXPORTER_OTLP_ENDPOINT",
        ] {
            assert!(serve.contains(word), "{word}: {serve}");
        }
        let mut commands = vec![command];
        while let Some(command) = commands.pop() {
            for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
                let name = argument.get_id();
                assert!(argument.get_help().is_some(), "{} of {} has no help", name, command.get_name());
            }
            commands.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn logging_flags_are_passed_on_unless_they_are_the_defaults() {
        for (typed, passed_on) in [
            (&[][..], &[][..]),
            (&["--log", "info", "--log-format", "text"], &[]),
            (&["--log", "info,trow::access=off"], &["--log", "info,trow::access=off"]),
            (&["--log-format", "json"], &["--log-format", "json"]),
        ] {
            let cli = Cli::try_parse_from([&["trow", "dev"], typed].concat()).unwrap();
            assert_eq!(cli.logging(), passed_on, "{typed:?}");
        }
    }

    #[test]
    fn every_command_is_typed_as_documented() {
        for line in [
            "login registry.example.com -u ann --password-stdin --ca-file ca.pem",
            "ls team/app --match v* -n 10 -o json",
            "inspect registry.example.com:5000/team/app:v1 --platform linux/arm64",
            "delete team/app:v1 team/app:v2",
            "serve --check --config trow.toml --join a:1 --join b:1 --bootstrap-expect 3 --webhook-listen 127.0.0.1:1",
            "dev --nodes 5 --base-port 6000 --data-dir d --config f --output json",
            "dev stop n2 n3 --data-dir d",
            "dev --demo -o wide",
            "tag add staging/app@sha256:0123456789ab prod/app:v1",
            "dev start n3",
            "dev restart",
            "cluster init --out dir",
            "cluster status --output json --server http://127.0.0.1:1 --token-file t",
            "cluster status --watch",
            "cluster status --watch 500ms --output json",
            "cluster wait --for settled --timeout 60s",
            "cluster drain n1",
            "cluster remove 0123456789abcdef",
            "cluster upgrade --output json",
            "cluster upgrade --finish",
            "blob locate sha256:00 --output json",
            "scrub --output json",
            "webhook ca --output json",
            "webhook ca --replace",
            "cache list --host docker.io --output json",
            "cache pin nginx:1.27",
            "cache unpin quay.io/a/b",
            "cache purge nginx",
            "cache purge --host localhost:5001",
            "cache purge --all --output json",
            "node-config containerd --mirror http://a:1 --mirror https://b --upstream quay.io,_default --ca f --user u --password-file f --write d --force",
            "node-config containerd --follow --daemonset trow/trow-mirror --mirror http://a:1 --own trow.internal --upstream quay.io --keep-foreign --write d --containerd-config f",
            "access set access.yaml --revision 3 --force",
            "access test --file access.yaml github:repo:a/b push a/b --claim ref=refs/heads/main",
            "access explain alice a/b",
            "access explain --token t a/b",
            "robot create ci --expires never --group a --group b",
            "robot rotate robot+ci --overlap 0s",
            "audit --since 7d --who robot+* --repo team/** --type image.deleted --type login.* --follow --output json",
            "policy get --output json",
            "policy set policy.yaml --revision 12",
            "policy diff -",
            "policy test --file policy.yaml nginx quay.io/a:1 --namespace dev-1 --output json",
            "policy test --file policy.yaml --config trow.toml --hostname a --hostname b:1 --assume exists,signedBy=k nginx",
            "policy explain nginx --namespace dev-1",
            "policy convert trow.yaml",
            "policy schema",
            "node-config crio --output json",
            "warm nginx quay.io/a/b:1.2 --platform linux/amd64 --platform linux/arm/v7 --output json",
            "warm registry.example.com:5000/a@sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855 --all-platforms",
            "node-config docker --upstream docker.io",
            "bench run --server http://a:1 --server http://b:1 --peer http://c --ops http://a:2 --round 1s --rounds 2 --only put-manifest --output json",
            "bench fill --manifests 10 --repositories 2 --prefix a/b --user admin --password-file t --resume",
            "bench read --manifests 10 --repositories 2 --clients 8",
            "completions bash",
        ] {
            let words = std::iter::once("trow").chain(line.split(' '));
            assert!(Cli::try_parse_from(words).is_ok(), "{line}");
        }
    }
}
