//! Results go to standard output, everything else to standard error.
//!
//! `println!` and `eprintln!` would panic when the reader has closed the output.

use std::fmt::Display;
use std::io::{ErrorKind, Write as _};

use clap::ArgMatches;
use clap::builder::{
    PossibleValue, PossibleValuesParser, TypedValueParser as _, ValueParser, ValueParserFactory,
};

use super::escape::escape_json;
use super::failure::Failure;

/// How results are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// Human-readable text.
    Table,
    /// One line of JSON.
    Json,
}

/// The value of `--output` for text whose tables are not fitted to the terminal.
const WIDE: &str = "wide";

impl ValueParserFactory for Output {
    type Parser = ValueParser;

    fn value_parser() -> ValueParser {
        let values = PossibleValuesParser::new([
            PossibleValue::new("table").help("Human-readable text"),
            PossibleValue::new(WIDE).help("The same, with all columns and exact times even on a terminal"),
            PossibleValue::new("json").help("One line of JSON"),
        ]);
        ValueParser::new(values.map(|value| if value == "json" { Output::Json } else { Output::Table }))
    }
}

/// Returns whether the command line has `--output wide`.
pub fn is_wide(typed: &ArgMatches) -> bool {
    match typed.subcommand() {
        Some((_, inner)) => is_wide(inner),
        None => {
            typed.try_get_raw("output").ok().flatten().is_some_and(|mut values| values.any(|it| it == WIDE))
        }
    }
}

/// Writes `value` as one line of JSON.
pub fn print_json(value: &impl serde::Serialize) -> Result<(), Failure> {
    let text =
        serde_json::to_string(value).map_err(|error| Failure::Failed(format!("write JSON: {error}")))?;
    print_line(&escape_json(&text))
}

/// Writes a line to standard output.
pub fn print_line(line: &str) -> Result<(), Failure> {
    print(format!("{line}\n").as_bytes())
}

/// Writes to standard output.
pub fn print(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = std::io::stdout();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| match error.kind() {
        ErrorKind::BrokenPipe => Failure::OutputClosed,
        _ => Failure::Failed(format!("write: {error}")),
    })
}

/// Writes a message to standard error, ignoring write errors.
pub fn note(message: &dyn Display) {
    let _ = writeln!(std::io::stderr(), "trow: {message}");
}
