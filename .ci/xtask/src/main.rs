//! Development tasks, run with `cargo xtask`.

mod nextest;
mod suite;
mod workspace;

use std::env;
use std::ffi::OsString;
use std::process::ExitCode;

const USAGE: &str = "\
Usage: cargo xtask test [FILTER]... [NEXTEST OPTIONS]

Builds Trow and runs the default test suite with cargo-nextest, which is installed
under target/ if it is missing. A filter selects the tests whose names contain it.
Options are passed to `cargo nextest run`.

Examples:
  cargo xtask test                        the whole suite
  cargo xtask test retention              tests with `retention` in their names
  cargo xtask test --test documents       build and run one test binary
  cargo xtask test kills:: --no-capture   show the output while a test runs";

const USAGE_ERROR: u8 = 2;

fn main() -> ExitCode {
    let arguments: Vec<OsString> = env::args_os().skip(1).collect();
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    match arguments.split_first() {
        Some((task, options)) if task == "test" => suite::run(options).unwrap_or_else(|error| {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }),
        Some((task, _)) => {
            eprintln!("error: unknown task `{}`\n\n{USAGE}", task.display());
            ExitCode::from(USAGE_ERROR)
        }
        None => {
            eprintln!("{USAGE}");
            ExitCode::from(USAGE_ERROR)
        }
    }
}
