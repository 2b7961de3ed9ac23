//! Runs or lists a suite with nextest.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs, iter};

use anyhow::{Context, Result};

use crate::report::Report;
use crate::shard::Shard;
use crate::suite::{NEED_OLDEST, Suite};
use crate::{nextest, workspace};

/// nextest's exit code when the filters select no test.
const NO_TESTS_RUN: u8 = 4;

/// Runs the tests of `suite` that `options` select, and prints a report.
pub fn test(suite: Suite, options: &[OsString]) -> Result<ExitCode> {
    let junit = workspace::root().join("target/nextest").join(suite.name()).join("junit.xml");
    if junit.exists() {
        fs::remove_file(&junit).with_context(|| format!("failed to remove {}", junit.display()))?;
    }
    let threads = suite.threads().to_string();
    let mut defaults = suite.variables().to_vec();
    // The report cannot find skipped tests in output that was not captured, so they fail instead.
    if options.iter().any(|option| option == "--no-capture" || option == "--nocapture") {
        defaults.push(("TROW_REQUIRE_ALL", "1"));
    } else {
        defaults.push(("NEXTEST_TEST_THREADS", &threads));
    }
    defaults.retain(|(name, _)| env::var_os(name).is_none());

    let code = workspace::exit_code(command("run", suite, options)?.envs(defaults))?;
    if code == NO_TESTS_RUN {
        eprintln!(
            "No test of the {} suite matches. Try another suite; see `cargo xtask --help`.",
            suite.name()
        );
    }
    if code == NO_TESTS_RUN || !junit.exists() {
        return Ok(code.into());
    }
    let report = Report::read(&junit).with_context(|| format!("failed to read {}", junit.display()))?;
    println!("{report}");
    let require_all = env::var_os("TROW_REQUIRE_ALL").is_some_and(|value| !value.is_empty() && value != "0");
    if require_all && report.has_skipped() {
        eprintln!("error: tests were skipped, and TROW_REQUIRE_ALL is set");
        return Ok(ExitCode::FAILURE);
    }
    Ok(code.into())
}

/// Prints the tests of `suite` that `options` select.
pub fn list(suite: Suite, options: &[OsString]) -> Result<ExitCode> {
    workspace::exit_code(&mut command("list", suite, options)?).map(ExitCode::from)
}

fn command(subcommand: &str, suite: Suite, options: &[OsString]) -> Result<Command> {
    let (root, target_dir, name) = (workspace::root(), workspace::target_dir()?, suite.name());
    let mut filter = suite.filter();
    let mut arguments = Vec::new();
    let mut options = options.iter();
    while let Some(option) = options.next() {
        if option == "--shard" {
            let shard: Shard =
                options.next().context("--shard needs a value, such as 1/2")?.to_string_lossy().parse()?;
            arguments.extend(["--partition".into(), suite.partition(shard).into()]);
        } else if option == "--skip-core" {
            filter = format!("({filter}) - ({})", Suite::Core.filter());
        } else {
            arguments.push(option.clone());
        }
    }

    let mut command = workspace::command(nextest::find_or_install(&target_dir)?);
    command.args(["nextest", subcommand, "--workspace", "--profile", name]);
    command.arg("--config-file").arg(write_config(suite, &filter, &target_dir)?);
    let names_targets = arguments.iter().any(|option| option == "--test" || option == "--lib");
    match suite {
        Suite::Default => command.args(["--exclude", "chaos-tests"]),
        // Cargo builds the end-to-end tests only on request.
        Suite::Kubernetes if !names_targets => {
            command.args(["--test", "kubernetes", "--test", "kubernetes_e2e"])
        }
        Suite::Release if !names_targets => command.args(["--lib", "--test", "*"]),
        _ => &mut command,
    };
    let (tools, path) = (root.join("target/go"), env::var_os("PATH").unwrap_or_default());
    command
        .env("GOBIN", &tools)
        .env("PATH", env::join_paths(iter::once(tools).chain(env::split_paths(&path)))?);
    command.args(arguments);
    Ok(command)
}

/// Copies `.ci/nextest.toml` with `filter` added to the suite's profile, and the rule that builds the oldest version.
///
/// The user's `--filterset` narrows such a default filter, but would be added to a `--filterset` of ours.
fn write_config(suite: Suite, filter: &str, target_dir: &Path) -> Result<PathBuf> {
    let header = format!("[profile.{}]\n", suite.name());
    let (before, after) = include_str!("../../nextest.toml")
        .split_once(&header)
        .with_context(|| format!(".ci/nextest.toml lacks {header}"))?;
    let file = target_dir.join(format!("nextest-{}.toml", suite.name()));
    let oldest = format!("[[profile.default.scripts]]\nfilter = '''{NEED_OLDEST}'''\nsetup = 'released'\n");
    fs::write(&file, format!("{before}{header}default-filter = '''{filter}'''\n{after}\n{oldest}"))
        .with_context(|| format!("failed to write {}", file.display()))?;
    Ok(file)
}
