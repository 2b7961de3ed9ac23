//! Tests that the command line of an earlier version is still accepted.

use clap::{Arg, CommandFactory as _, Parser as _};

use super::Cli;

const COMMANDS: &str = include_str!("../../tests/fixtures/5c595833/commands.txt");

/// Every accepted spelling of a flag, in the notation of the fixture.
fn spellings(flag: &Arg) -> Vec<String> {
    let defaults: Vec<_> = flag.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    let value =
        if flag.get_action().takes_values() { format!("={}", defaults.join(",")) } else { String::new() };
    let variable = flag.get_env().map(|name| format!("${}", name.to_string_lossy())).unwrap_or_default();
    let names = flag.get_long().into_iter().chain(flag.get_all_aliases().unwrap_or_default());
    names.map(|name| format!("--{name}{value}{variable}")).collect()
}

#[test]
fn commands_and_flags_of_5c595833_keep_their_names_defaults_and_variables() {
    let mut root = Cli::command();
    root.build();
    let mut checked = 0;
    for line in COMMANDS.lines().filter(|line| !line.starts_with('#')) {
        let (path, arguments) = line.split_once(':').unwrap();
        let command = path.split(' ').skip(1).try_fold(&root, |parent, name| parent.find_subcommand(name));
        let command = command.unwrap_or_else(|| panic!("`{path}` no longer exists"));
        let (positionals, flags): (Vec<_>, Vec<_>) =
            arguments.split_whitespace().partition(|word| *word == "ARG");
        assert!(command.get_positionals().count() >= positionals.len(), "`{path}` has lost an argument");
        let accepted: Vec<String> = command.get_arguments().flat_map(spellings).collect();
        for flag in flags {
            assert!(accepted.iter().any(|it| it == flag), "`{path}` has no {flag}: {accepted:?}");
            checked += 1;
        }
    }
    assert!(checked > 300, "only {checked} flags were checked");
}

#[test]
fn a_former_name_means_the_same_as_the_current_one() {
    for (line, former, current) in [
        ("trow access NAME team/app", "who", "who-can"),
        ("trow access NAME", "log-out", "revoke-sessions"),
        ("trow audit NAME robot+ci", "--who", "--actor"),
        ("trow restore dir NAME", "--without-damaged", "--skip-corrupt"),
        ("trow export --all --to dir NAME list", "--without", "--exclude-blobs"),
        ("trow delete team/app --purge NAME", "--with-shared", "--include-shared"),
        ("trow node-config containerd NAME trow.test", "--own", "--hostname"),
        ("trow node-config containerd --write dir NAME", "--keep-foreign", "--keep-unmanaged"),
    ] {
        let parse =
            |name| format!("{:?}", Cli::try_parse_from(line.replace("NAME", name).split(' ')).unwrap());
        assert_eq!(parse(former), parse(current));
    }
}
