//! `trow webhook`: manages the CA bundle that the API server needs to trust the webhook.

use clap::Subcommand;
use trow_api_admin::client::IntoCall;
use trow_api_admin::endpoints::cluster::{GetWebhookCa, ReplaceWebhookCa};
use trow_api_admin::types::status::WebhookCaBundle;

use super::client::{Server, block_on};
use super::failure::Failure;
use super::output::{Output, print, print_json};

/// `trow webhook`.
#[derive(Debug, Subcommand)]
pub enum Webhook {
    /// Print the PEM certificates for the webhook's caBundle
    Ca {
        /// Replace all CAs with a new one first; webhook calls fail until caBundle is updated
        #[arg(long)]
        replace: bool,
        /// Output format; `table` prints PEM
        #[arg(long, short, default_value = "table")]
        output: Output,
        #[command(flatten)]
        server: Server,
    },
}

impl Webhook {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Webhook::Ca { replace, output, server } = self;
        let client = server.client()?;
        let call = if replace { ReplaceWebhookCa {}.into_call() } else { GetWebhookCa {}.into_call() };
        let found: WebhookCaBundle = block_on(async { client.call(call).await.map_err(Failure::from) })?;
        match output {
            Output::Json => print_json(&found),
            Output::Table => print(found.pem.as_bytes()),
        }
    }
}
