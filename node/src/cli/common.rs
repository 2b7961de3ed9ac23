//! Flags and helpers shared by the commands that call a server.

use clap::Args;
use reqwest::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::client::{Server, block_on};
use super::failure::Failure;
use super::output::{Output, print_json, print_line};

/// The flags of every command that calls a server.
#[derive(Debug, Args)]
pub struct Common {
    /// Output format
    #[arg(long, default_value = "table")]
    pub output: Output,
    #[command(flatten)]
    pub server: Server,
}

impl Common {
    /// Calls `path` of the admin API.
    pub(super) fn ask<T: DeserializeOwned>(&self, method: Method, path: &str) -> Result<T, Failure> {
        let client = self.server.client()?;
        block_on(async { Ok(client.ask(method, path).await?) })
    }

    /// Sends `question` as JSON to `path` of the admin API.
    pub(super) fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        question: &impl Serialize,
    ) -> Result<T, Failure> {
        let client = self.server.client()?;
        let body = serde_json::to_string(question)
            .map_err(|error| Failure::Failed(format!("write JSON: {error}")))?;
        block_on(async { Ok(client.send(method, path, body).await?) })
    }

    /// Prints a result as JSON, or as formatted by `text`.
    pub(super) fn print<T: Serialize>(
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
