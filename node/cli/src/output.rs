//! Results go to standard output, everything else to standard error.
//!
//! `println!` and `eprintln!` would panic when the reader has closed the output.

use std::fmt::Display;
use std::io::{ErrorKind, Write as _};

use clap::ValueEnum;

use super::escape::escape_json;
use super::failure::Failure;

/// How results are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    Table,
    /// One line of JSON.
    Json,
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
