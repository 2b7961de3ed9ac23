//! Reports policy errors as text on standard error, and with `--output json` also on standard output.

use std::path::Path;

use serde::Serialize;
use trow_api_policy::image_policy::Invalid;

use super::file;
use crate::client::ClientError;
use crate::failure::Failure;
use crate::output::{Output, print_json};

#[derive(Serialize)]
struct ErrorList<'a> {
    errors: Vec<ErrorEntry<'a>>,
}

/// An error, with its location if it concerns the policy text.
#[derive(Default, Serialize)]
struct ErrorEntry<'a> {
    field: Option<&'a str>,
    line: Option<u64>,
    column: Option<u64>,
    why: &'a str,
}

impl<'a> ErrorEntry<'a> {
    fn new(error: &'a Invalid) -> ErrorEntry<'a> {
        let Invalid { field, line, column, why } = error;
        ErrorEntry { field: Some(field), line: Some(*line), column: Some(*column), why }
    }
}

/// Reports a policy that the server rejected, with exit code 1.
pub(crate) fn rejected(path: &Path, errors: &[Invalid], output: Output) -> Failure {
    Failure::Failed(text(path, errors)).after(print(output, errors))
}

/// Reports an invalid policy file, with exit code 2.
pub(crate) fn invalid(path: &Path, errors: &[Invalid], output: Output) -> Failure {
    Failure::Usage(text(path, errors)).after(print(output, errors))
}

/// Reports a failure that is unrelated to the policy text.
pub(crate) fn other(error: ClientError, output: Output) -> Failure {
    let why = error.to_string();
    Failure::from(error).after(print_errors(output, vec![ErrorEntry { why: &why, ..ErrorEntry::default() }]))
}

/// Formats one line per error.
fn text(path: &Path, errors: &[Invalid]) -> String {
    let lines: Vec<String> = errors.iter().map(|error| format!("{}: {error}", file::name(path))).collect();
    lines.join("\n")
}

fn print(output: Output, errors: &[Invalid]) -> Result<(), Failure> {
    print_errors(output, errors.iter().map(ErrorEntry::new).collect())
}

fn print_errors(output: Output, errors: Vec<ErrorEntry<'_>>) -> Result<(), Failure> {
    match output {
        Output::Json => print_json(&ErrorList { errors }),
        Output::Table => Ok(()),
    }
}
