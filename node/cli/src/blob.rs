//! `trow blob`: locates the replicas of a blob.

use clap::Subcommand;
use trow_api_admin::endpoints::cluster::LocateBlob;
use trow_api_admin::text::human_bytes;
use trow_api_admin::types::status::BlobLocation;

use super::client::{Server, block_on};
use super::failure::Failure;
use super::output::{Output, print_json, print_line};

/// `trow blob`.
#[derive(Debug, Subcommand)]
pub enum Blob {
    /// Query all nodes and show which ones store a blob
    Locate {
        /// Blob digest, as sha256:<64 hex digits>
        digest: String,
        /// Output format
        #[arg(long, short, default_value = "table")]
        output: Output,
        #[command(flatten)]
        server: Server,
    },
}

impl Blob {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Blob::Locate { digest, output, server } = self;
        let digest: trow_raft_types::Digest =
            digest.parse().map_err(|error| Failure::Usage(format!("{digest:?} is not a digest: {error}")))?;
        let client = server.client()?;
        let found: BlobLocation = block_on(async {
            client.call(LocateBlob { digest: digest.to_string() }).await.map_err(Failure::from)
        })?;
        match output {
            Output::Json => print_json(&found),
            Output::Table => print_line(&format_location(&found)),
        }
    }
}

fn format_location(blob: &BlobLocation) -> String {
    let names = |names: &[Option<String>]| {
        let shown: Vec<&str> = names.iter().map(|name| name.as_deref().unwrap_or("(unknown)")).collect();
        if shown.is_empty() { "-".to_owned() } else { shown.join(", ") }
    };
    let holders: Vec<Option<String>> = blob.holders.iter().map(|holder| holder.node.clone()).collect();
    let repos = if blob.repos.is_empty() { "-".to_owned() } else { blob.repos.join(", ") };
    let silent = match blob.silent.as_slice() {
        [] => String::new(),
        silent => format!("\nunknown  {} (unreachable, may also store it)", names(silent)),
    };
    format!(
        "digest   {}\nsize     {} ({} bytes)\ndurable  {}\nrepos    {repos}\nowners   {}\nsources  {}\nhandoff  {}\nreplicas {}{silent}",
        blob.digest,
        human_bytes(blob.size),
        blob.size,
        blob.durable,
        names(&blob.owners),
        names(&blob.sources),
        names(&blob.away),
        names(&holders),
    )
}
