//! The layout of `--help`: commands in groups, and the shared flags only at the top level.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::{Arg, Args as _, Command};
use trow_cli::client::{CONNECTION, Server};

use super::LOGGING;

/// The headings of `trow --help` with their commands.
const GROUPS: [(&str, &[&str]); 7] = [
    (
        "Images",
        &[
            "ls", "inspect", "tag", "delete", "undelete", "quota", "who-uses", "export", "import", "cache",
            "warm",
        ],
    ),
    ("Vulnerabilities", &["scan", "vulns"]),
    ("Access", &["login", "logout", "whoami", "token", "robot", "sso", "audit"]),
    (
        "Policies",
        &["apply", "access", "policy", "cooldown", "trust-root", "retention", "replication", "schema"],
    ),
    ("Cluster", &["serve", "dev", "cluster", "gc", "scrub", "blob", "webhook", "node-config"]),
    ("Disaster recovery", &["backup", "restore", "recover", "lost", "salvage", "discard"]),
    ("Other", &["completions", "credential-provider", "bench"]),
];

/// Returns the command line with its help rearranged. It accepts the same arguments.
pub(super) fn grouped(root: Command) -> Command {
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = write!(template, "\n{heading}:\n");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let name = command.get_name();
            let gap = if name.len() > 11 { "\n             " } else { "" };
            let _ = writeln!(template, "  {name:<11}{gap}  {about}");
        }
    }
    template.push_str(
        "\nOptions of all commands (the first four only if they call a server):\n{options}{after-help}",
    );
    // The top level only describes the connection flags. `with_connection_flags_last` moves them to the command.
    let connection = Server::augment_args(Command::new("trow"));
    let described = connection.get_arguments().map(|flag| flag.clone().env(None).help(with_variable(flag)));
    let logging: Vec<Arg> = root.get_arguments().map(|flag| flag.clone().hide(true)).collect();
    root.mut_subcommands(|command| without_shared_flags(command, &logging))
        .mut_args(|flag| flag.display_order(100))
        .args(described)
        .mut_args(|flag| flag.help_heading(None))
        .help_template(template)
}

fn with_variable(flag: &Arg) -> String {
    let variable = flag.get_env().unwrap_or_default().to_string_lossy();
    format!("{} [env: {variable}]", flag.get_help().map(ToString::to_string).unwrap_or_default())
}

/// Hides the connection flags, and shadows the global logging flags with hidden copies.
fn without_shared_flags(command: Command, logging: &[Arg]) -> Command {
    let is_shared = |flag: &Arg| flag.get_help_heading() == Some(CONNECTION);
    let mut command = command.mut_subcommands(|below| without_shared_flags(below, logging));
    if command.get_arguments().any(is_shared) {
        let own = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
        command = command
            .after_help(format!(
                "{own}See `trow --help` for --server, --token-file and the other shared options."
            ))
            .mut_args(|flag| if is_shared(&flag) { flag.hide(true) } else { flag });
    }
    // These run nodes, whose logs matter.
    if ["serve", "dev"].contains(&command.get_name()) {
        return command.args(logging.iter().map(|flag| flag.clone().hide(false).help_heading(LOGGING)));
    }
    command.args(logging)
}

/// Moves the connection flags that precede the command, as in `trow --server URL ls`, behind it.
pub(super) fn with_connection_flags_last(root: &Command, mut arguments: Vec<OsString>) -> Vec<OsString> {
    let (mut at, mut moved) = (1, Vec::new());
    while let Some(flag) =
        arguments.get(at).and_then(|word| Some(word.to_string_lossy().strip_prefix("--")?.to_owned()))
    {
        let (name, words) = flag.split_once('=').map_or((&*flag, 2), |(name, _)| (name, 1));
        match root.get_arguments().find(|known| known.get_long() == Some(name)) {
            Some(known) if known.is_global_set() => at += words,
            Some(_) if at + words < arguments.len() => moved.extend(arguments.drain(at..at + words)),
            _ => break,
        }
    }
    let end = arguments.iter().position(|word| word == "--").unwrap_or(arguments.len());
    arguments.splice(end..end, moved);
    arguments
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::super::Cli;
    use super::*;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        let root = Cli::command();
        let mut all: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        grouped.sort_unstable();
        all.sort_unstable();
        assert_eq!(grouped, all);
    }

    #[test]
    fn shared_flags_are_described_only_at_the_top_level() {
        let help = |line: &str| {
            grouped(Cli::command()).try_get_matches_from(line.split(' ')).unwrap_err().to_string()
        };
        grouped(Cli::command()).debug_assert();
        for variable in ["TROW_TOKEN_FILE", "TROW_LOG_FORMAT"] {
            assert_eq!(help("trow --help").matches(variable).count(), 1, "{variable}");
            assert!(!help("trow robot list --help").contains(variable), "{variable}");
        }
        assert!(help("trow robot list --help").contains("See `trow --help`"));
        assert!(help("trow serve --help").contains("TROW_LOG_FORMAT"));
    }

    #[test]
    fn connection_flags_may_precede_the_command() {
        for (typed, parsed) in [
            (
                "trow --server U --log debug --ca-file=F tag history a:b",
                "trow --log debug tag history a:b --server U --ca-file=F",
            ),
            ("trow --server U ls -- a", "trow ls --server U -- a"),
            ("trow ls --server U", "trow ls --server U"),
            ("trow --server", "trow --server"),
        ] {
            let moved = with_connection_flags_last(
                &grouped(Cli::command()),
                typed.split(' ').map(OsString::from).collect(),
            );
            assert_eq!(moved.join(std::ffi::OsStr::new(" ")), parsed);
        }
    }
}
