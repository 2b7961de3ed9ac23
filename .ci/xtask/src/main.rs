//! Development tasks, run with `cargo xtask`.

mod binaries;
mod generate;
mod nextest;
mod report;
mod runner;
mod shard;
mod suite;
mod workspace;

use std::env;
use std::ffi::OsString;
use std::process::ExitCode;

use suite::Suite;

const USAGE: &str = "\
Usage:
  cargo xtask test [SUITE] [FILTER]... [OPTIONS]           build and run tests
  cargo xtask list [SUITE] [FILTER]... [OPTIONS]           list tests
  cargo xtask shards                                       print the shards that CI runs for this commit
  cargo xtask lint                                         run all lints
  cargo xtask docs                                         build the manual and check its links
  cargo xtask generate                                     write the reference pages and the chart's files
  cargo xtask generate screenshot                          write the README's screenshots
  cargo xtask generate fixture NAME                        add a data fixture of the previous version
  cargo xtask package [--program FILE]                     build the release artifacts
  cargo xtask setup                                        install test tools and linters (root, Debian)

Suites:
  default      unit and HTTP tests, three-node CLI tests, checks of the docs
  system       real clients, faults, upgrades, the browser, the chart; needs root and `setup`
  core         the part of `system` that CI runs for every commit
  kubernetes   end-to-end tests on a real Kubernetes cluster; needs root and `setup`
  release      all scenarios at full size against the release build; needs the same

Options:
  --shard K/N   split the suite into N shards, and select shard K
  --skip-core   leave out the tests of `core`
  Other options are passed to nextest.

Examples:
  cargo xtask test                              the default suite
  cargo xtask test retention                    its tests with `retention` in their names
  cargo xtask test system --test chart          build and run one test binary
  cargo xtask test system kills:: --no-capture  show the output while a test runs
  cargo xtask list kubernetes --shard 7/16      list the tests of a shard";

const USAGE_ERROR: u8 = 2;

fn main() -> ExitCode {
    let arguments: Vec<OsString> = env::args_os().skip(1).collect();
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    let Some((task, arguments)) = arguments.split_first() else { return usage_error("no task given") };
    let (suite, options) = match arguments.first().and_then(|name| Suite::named(name)) {
        Some(suite) => (suite, &arguments[1..]),
        None => (Suite::Default, arguments),
    };
    let task = task.to_string_lossy();
    let result = match (&*task, arguments) {
        ("test", _) => runner::test(suite, options),
        ("list", _) => runner::list(suite, options),
        ("docs" | "lint" | "setup", []) => {
            workspace::exit_code(&mut workspace::script(&task)).map(ExitCode::from)
        }
        ("shards", []) => shard::print().map(|()| ExitCode::SUCCESS),
        ("docs" | "lint" | "setup" | "shards", _) => {
            return usage_error(&format!("`{task}` takes no arguments"));
        }
        ("generate", []) => generate::docs().map(|()| ExitCode::SUCCESS),
        ("generate", [what]) if what == "screenshot" => generate::screenshot().map(|()| ExitCode::SUCCESS),
        ("generate", [what, name]) if what == "fixture" => {
            generate::fixture(name.as_ref()).map(|()| ExitCode::SUCCESS)
        }
        ("generate", _) => {
            return usage_error("`generate` takes no arguments, `screenshot` or `fixture NAME`");
        }
        ("package", _) => {
            workspace::exit_code(workspace::script("package").args(arguments)).map(ExitCode::from)
        }
        ("provide", [variable]) => binaries::provide(&variable.to_string_lossy()).map(|()| ExitCode::SUCCESS),
        _ => return usage_error(&format!("unknown task `{task}`")),
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn usage_error(message: &str) -> ExitCode {
    eprintln!("error: {message}\n\n{USAGE}");
    ExitCode::from(USAGE_ERROR)
}
