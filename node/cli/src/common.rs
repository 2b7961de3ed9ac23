//! Flags and helpers shared by the commands that call a server.

use clap::Args;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trow_api_admin::client::IntoCall;
use trow_api_admin::endpoint::Json;

use super::client::{Server, block_on};
use super::failure::Failure;
use super::output::{Output, note, print_json, print_line};

/// The flags of every command that calls a server.
#[derive(Debug, Args)]
pub struct Common {
    /// Output format
    #[arg(long, short, default_value = "table")]
    pub output: Output,
    #[command(flatten)]
    pub server: Server,
}

impl Common {
    /// Calls an endpoint and blocks until it responds.
    pub(crate) fn call<T: DeserializeOwned>(
        &self,
        call: impl IntoCall<Response = Json<T>>,
    ) -> Result<T, Failure> {
        let client = self.server.client()?;
        block_on(async { Ok(client.call(call).await?) })
    }

    /// Notes that the command has no credentials, which has this `effect` on its result.
    pub(crate) fn note_if_anonymous(&self, effect: &str) -> Result<(), Failure> {
        if self.server.connection()?.sent_credentials().is_none() {
            note(&format_args!("not logged in, so {effect}: run `trow login`"));
        }
        Ok(())
    }

    /// Prints a result as JSON, or as formatted by `text`.
    pub(crate) fn print<T: Serialize>(
        &self,
        result: &T,
        text: impl FnOnce(&T) -> String,
    ) -> Result<(), Failure> {
        match self.output {
            Output::Json => print_json(result),
            Output::Table => print_line(&text(result)),
        }
    }
}
