//! The program `trow`: a node of a registry cluster, and the commands to manage the cluster.
//!
//! It is a library only so that fuzz targets can reach its parsers. A panic in any task ends the process, because a node must
//! not go on without one of its parts. The exit codes are 0 for done, 1 for failed, 2 for wrong usage or configuration, and 3
//! for no server or no quorum.

// `println!` and `eprintln!` panic when nobody reads the output any more.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod audit;
mod backup;
mod blobs;
mod cli;
mod cluster;
mod config;
mod console;
mod diff;
mod events;
mod failpoint;
mod image_layout;
mod issuers;
mod kubernetes;
mod observed;
mod proxy;
mod reclaim;
mod recovery;
mod run;
mod scrub;
mod server;
mod text;
mod tls;
mod traces;
mod watch;

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;

use std::process::ExitCode;

use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer};

use cli::{Cli, Collector, LogFormat};
use traces::TraceConfig;

/// Runs the command that the arguments name.
pub fn main() -> ExitCode {
    let cli = Cli::of_process();
    let was_installed = rustls::crypto::ring::default_provider().install_default().is_err();
    let traces = cli.collector().map(|collector| traces::configure(collector.endpoint())).transpose();
    let traces = traces.map_err(|why| Collector::invalid(&why)).map(Option::unwrap_or_default);
    if let Err(why) = traces.and_then(|traces| start_logging(&cli.log, cli.log_format, traces)) {
        cli::note(&why);
        return ExitCode::from(2);
    }
    end_on_panic();
    if was_installed {
        tracing::debug!("a TLS provider was installed before");
    }
    let code = cli.run();
    traces::finish();
    code
}

/// Completes the filter of `--log`: a level without a target is for Trow alone, and its dependencies log only warnings.
fn directives(filter: &str) -> String {
    let (level, rest) = filter.split_once(',').map_or((filter, None), |(level, rest)| (level, Some(rest)));
    if level.contains('=') {
        return filter.to_owned();
    }
    let own = format!(
        "warn,openraft=error,rustls_platform_verifier=off,kube_client=off,trow={level},trow_api={level},trow_raft={level}"
    );
    rest.map_or_else(|| own.clone(), |rest| format!("{own},{rest}"))
}

/// Starts to write log lines to standard error, and traces to a collector if there is one.
///
/// A line that cannot be written is lost. Internal errors of the logger are not logged, since that is done by a macro that
/// panics if standard error is closed.
fn start_logging(filter: &str, format: LogFormat, traces: TraceConfig) -> Result<(), String> {
    let TraceConfig { settings, mut unusable } = traces;
    let filter = directives(filter);
    let filter = EnvFilter::try_new(&filter).map_err(|error| format!("--log: {error}"))?;
    let traces = settings.map(traces::layer).transpose().unwrap_or_else(|why| {
        unusable.push(why);
        None
    });
    if let Some(traces) = traces {
        // Each has its own filter, so that traces do not depend on the log level.
        let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).log_internal_errors(false);
        let lines = match format {
            LogFormat::Text => lines.with_ansi(is_terminal()).boxed(),
            LogFormat::Json => lines.json().flatten_event(true).boxed(),
        };
        let both = tracing_subscriber::registry().with(lines.with_filter(filter)).with(traces);
        both.try_init().map_err(|error| error.to_string())?;
    } else {
        let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
        let lines = lines.log_internal_errors(false);
        match format {
            LogFormat::Text => lines.with_ansi(is_terminal()).try_init(),
            LogFormat::Json => lines.json().flatten_event(true).try_init(),
        }
        .map_err(|error| error.to_string())?;
    }
    traces::warn(&unusable);
    Ok(())
}

fn is_terminal() -> bool {
    std::io::IsTerminal::is_terminal(&std::io::stderr())
}

/// Ends the process when a task panics. Otherwise the node would go on without it.
fn end_on_panic() {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default(panic);
        if std::thread::current().name() == Some(trow_raft::metadata::CHECKING_THREAD) {
            return;
        }
        tracing::error!(panic = %panic, "a part of this node failed and the process ends; nothing acknowledged is lost: start it again, and report this line");
        std::process::exit(1);
    }));
}

#[cfg(test)]
mod tests {
    use super::directives;

    #[test]
    fn a_level_is_trows_and_what_follows_is_added() {
        assert!(directives("info").ends_with("trow=info,trow_api=info,trow_raft=info"));
        assert!(directives("info,trow::access=off").ends_with("trow_raft=info,trow::access=off"));
        assert_eq!(directives("trow=debug,hyper=info"), "trow=debug,hyper=info");
    }
}
