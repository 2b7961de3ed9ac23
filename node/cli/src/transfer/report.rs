//! The final report of an export or import.

use std::fmt;

use serde::Serialize;
use trow_api_admin::text::{human_bytes, pluralize};
use trow_raft_types::RepoName;

use super::contents::Repositories;
use crate::failure::Failure;
use crate::output::{Output, print_json, print_line};
use crate::table::Table;

/// A number of blobs and their bytes. Manifests are not counted.
#[derive(Debug, Default, Serialize)]
pub struct Amount {
    blobs: u64,
    bytes: u64,
}

impl Extend<u64> for Amount {
    fn extend<I: IntoIterator<Item = u64>>(&mut self, sizes: I) {
        for size in sizes {
            self.blobs += 1;
            self.bytes = self.bytes.saturating_add(size);
        }
    }
}

impl FromIterator<u64> for Amount {
    fn from_iter<I: IntoIterator<Item = u64>>(sizes: I) -> Self {
        let mut amount = Amount::default();
        amount.extend(sizes);
        amount
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", pluralize(self.blobs, "blob"), human_bytes(self.bytes))
    }
}

#[derive(Serialize)]
struct Row<'a> {
    name: &'a RepoName,
    tags: usize,
    manifests: usize,
    #[serde(flatten)]
    amount: Amount,
}

#[derive(Serialize)]
struct TransferJson<'a, T> {
    repositories: Vec<Row<'a>>,
    #[serde(flatten)]
    summary: T,
}

/// Prints a row for each repository, and the summary.
pub fn print(
    output: Output,
    repositories: &Repositories,
    summary: impl Serialize + fmt::Display,
) -> Result<(), Failure> {
    let rows = repositories.iter().map(|(name, contents)| Row {
        name,
        tags: contents.tags.len(),
        manifests: contents.manifests.len(),
        amount: contents.blobs.iter().map(|blob| blob.size).collect(),
    });
    if output == Output::Json {
        return print_json(&TransferJson { repositories: rows.collect(), summary });
    }
    let mut table = Table::new(["REPOSITORY", "TAGS", "MANIFESTS", "BLOBS", "SIZE"]);
    for Row { name, tags, manifests, amount: Amount { blobs, bytes } } in rows {
        table.row([
            name.to_string(),
            tags.to_string(),
            manifests.to_string(),
            blobs.to_string(),
            human_bytes(bytes),
        ]);
    }
    print_line(&format!("{table}\n\n{summary}"))
}
