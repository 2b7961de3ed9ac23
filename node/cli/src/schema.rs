//! `trow schema`: prints the JSON Schemas of the file formats.

use clap::{Args, ValueEnum};
use trow_api_policy::declaration::{PolicyName, schema};

use super::failure::Failure;
use super::output::print_line;

/// `trow schema`.
#[derive(Debug, Args)]
pub struct Schema {
    /// File format: a declaration for `trow apply`, or one of the policies
    format: Format,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Declaration,
    Access,
    Image,
    Retention,
    Replication,
}

impl Schema {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let schema = match self.format {
            Format::Declaration => schema::of_declaration(),
            Format::Access => schema::of_policy(PolicyName::Access),
            Format::Image => schema::of_policy(PolicyName::Image),
            Format::Retention => schema::of_policy(PolicyName::Retention),
            Format::Replication => schema::of_policy(PolicyName::Replication),
        };
        print_line(&format!("{schema:#}"))
    }
}
