//! Generates the CLI reference from the command line, in the same words as `--help`.

use std::fmt::Write as _;

use clap::{Arg, Command};

const HEAD: &str = "\
# CLI reference

This page lists every `trow` command with its flags, defaults and environment variables.
It is generated from the `--help` output.
";

/// Flags that many commands have. The page describes them once, and each command links to them.
struct SharedFlags {
    heading: &'static str,
    link: &'static str,
    /// Their rows in a table of arguments.
    rows: Vec<String>,
}

/// Returns the shared flags as `trow cluster status` defines them.
fn shared_flags(root: &Command) -> [SharedFlags; 2] {
    let status = root.find_subcommand("cluster").and_then(|group| group.find_subcommand("status")).unwrap();
    let rows_of = |names: &[&str]| {
        let find = |name: &&str| status.get_arguments().find(|flag| flag.get_long() == Some(*name)).unwrap();
        rows(names.iter().map(find))
    };
    [
        SharedFlags {
            heading: "Connection flags",
            link: "[connection flags](#connection-flags)",
            rows: rows_of(&["server", "token-file", "ca-file", "tls-server-name"]),
        },
        SharedFlags {
            heading: "Output format",
            link: "[`--output`](#output-format)",
            rows: rows_of(&["output"]),
        },
    ]
}

/// Returns the whole page.
pub fn page() -> String {
    let mut root = trow::command();
    root.build();
    let mut page = HEAD.to_owned();
    page.push_str("\n| Command | Description |\n|---|---|\n");
    for command in visible(&root) {
        writeln!(page, "| [`{}`](#{}) | {} |", name(command), anchor(command), cell(&about(command)))
            .unwrap();
    }
    after_help(&root, &mut page);
    page.push_str("\n## Global flags\n");
    table(&rows(root.get_arguments().filter(|argument| argument.is_global_set())), &mut page);
    let shared = shared_flags(&root);
    for flags in &shared {
        writeln!(page, "\n## {}", flags.heading).unwrap();
        table(&flags.rows, &mut page);
    }
    for command in visible(&root) {
        section(command, 2, &shared, &mut page);
    }
    page
}

/// A command, and below it those that belong to it.
fn section(command: &Command, depth: usize, shared: &[SharedFlags], page: &mut String) {
    write!(page, "\n{} {}\n\n{}\n", "#".repeat(depth), name(command), sentence(&about(command))).unwrap();
    // A group does nothing by itself.
    if !command.is_subcommand_required_set() {
        let usage = command.clone().render_usage().to_string();
        // Further lines are about the subcommands.
        let usage = usage.lines().next().unwrap();
        write!(page, "\n```text\n{}\n```\n", usage.trim_start_matches("Usage: ")).unwrap();
        arguments(command, shared, page);
    }
    after_help(command, page);
    for below in visible(command) {
        section(below, depth + 1, shared, page);
    }
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

/// As it is typed: `trow cluster status`.
fn name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or_else(|| command.get_name())
}

fn anchor(command: &Command) -> String {
    name(command).replace(' ', "-")
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

/// Describes a command's own arguments, and links to the shared flags that it has with the same meaning.
fn arguments(command: &Command, shared: &[SharedFlags], page: &mut String) {
    let mut own = rows(command.get_arguments().filter(|argument| !argument.is_global_set()));
    let mut links = Vec::new();
    for flags in shared {
        if flags.rows.iter().all(|row| own.contains(row)) {
            own.retain(|row| !flags.rows.contains(row));
            links.push(flags.link);
        }
    }
    table(&own, page);
    if !links.is_empty() {
        writeln!(page, "\nAccepts {}.", links.join(" and ")).unwrap();
    }
}

fn table(rows: &[String], page: &mut String) {
    if !rows.is_empty() {
        writeln!(page, "\n| Argument | Description |\n|---|---|\n{}", rows.join("\n")).unwrap();
    }
}

fn rows<'a>(arguments: impl Iterator<Item = &'a Arg>) -> Vec<String> {
    // Everybody knows what these do.
    let known = |argument: &&Arg| ["help", "version"].contains(&argument.get_id().as_str());
    arguments.filter(|argument| !argument.is_hide_set() && !known(argument)).map(row).collect()
}

fn row(argument: &Arg) -> String {
    let mut description = meaning(argument);
    let default: Vec<_> = argument.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    if !default.is_empty() && argument.get_action().takes_values() {
        write!(description, " [default: `{}`]", default.join(",")).unwrap();
    }
    if let Some(variable) = argument.get_env() {
        write!(description, " [env: `{}`]", variable.to_string_lossy()).unwrap();
    }
    format!("| {} | {} |", code(&argument.to_string()), cell(&description))
}

/// What help says of an argument, with the values that it may have.
fn meaning(argument: &Arg) -> String {
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let values = argument.get_possible_values();
    let values = values.iter().filter(|value| !value.is_hide_set()).map(|value| match value.get_help() {
        Some(help) => format!("`{}` ({})", value.get_name(), help.to_string().trim_end_matches('.')),
        None => format!("`{}`", value.get_name()),
    });
    let values: Vec<_> = values.collect();
    if values.is_empty() { help } else { format!("{}: {}", help.trim_end_matches('.'), values.join(", ")) }
}

/// What help says below the arguments: paragraphs, and examples, which are indented there.
fn after_help(command: &Command, page: &mut String) {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    for paragraph in text.split("\n\n").filter(|paragraph| !paragraph.trim().is_empty()) {
        match paragraph.strip_prefix("  ") {
            Some(example) => write!(page, "\n```\n{}\n```\n", example.replace("\n  ", "\n")).unwrap(),
            None => write!(page, "\n{}\n", markdown(paragraph)).unwrap(),
        }
    }
}

fn sentence(text: &str) -> String {
    let end = if text.ends_with(['.', ':']) { "" } else { "." };
    markdown(text) + end
}

/// Text as it stands in a row of a table.
fn cell(text: &str) -> String {
    markdown(text).replace('|', "\\|").replace('\n', " ")
}

fn code(text: &str) -> String {
    format!("`{}`", text.replace('|', "\\|"))
}

/// What Markdown would take for something else is escaped, but for what stands between backquotes.
fn markdown(text: &str) -> String {
    let escaped = |part: &str| part.replace('<', "\\<").replace('*', "\\*").replace(" _", " \\_");
    let parts = text.split('`').enumerate();
    let parts = parts.map(|(at, part)| if at % 2 == 0 { escaped(part) } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("`")
}

#[test]
fn help_is_shown_as_it_was_meant() {
    assert_eq!(markdown("TROW_<KEY>, _default, `a<b>*`"), "TROW_\\<KEY>, \\_default, `a<b>*`");
    assert_eq!(cell("a|b\nc"), "a\\|b c");
    let page = page();
    for part in [
        "\n### trow cluster status\n",
        "\n## Global flags\n",
        "| `--for <CONDITION>` |",
        "[env: `TROW_CONFIG`] |",
    ] {
        assert!(page.contains(part), "{part} is missing in:\n{page}");
    }
    assert!(!page.contains("stop-with-parent"), "what help hides is hidden here, too");
}

#[test]
fn shared_flags_are_described_once_unless_a_command_defines_them_differently() {
    let page = page();
    let section =
        |name: &str| page.split(&format!("# {name}\n")).nth(1).unwrap().split("\n#").next().unwrap();
    assert_eq!(page.matches("`TROW_TOKEN_FILE`").count(), 1);
    assert!(section("trow cluster drain").contains("(#connection-flags) and [`--output`]"));
    assert!(!section("trow serve").contains("Accepts ["));
    assert!(section("trow webhook ca").contains("| `--output <OUTPUT>` | Output format; `table` prints PEM"));
}
