//! A registry to measure.

use base64::Engine as _;
use http::HeaderValue;

use super::address::Address;
use super::connection::{Connection, ConnectionError};
use super::error::BenchError;

/// A registry of one or more nodes, and the user who calls it.
#[derive(Clone, Debug)]
pub struct Target {
    addresses: Vec<Address>,
    authorization: Option<HeaderValue>,
}

impl Target {
    /// The registry behind `addresses`, of which there is at least one.
    pub fn new(addresses: Vec<Address>) -> Target {
        Target { addresses, authorization: None }
    }

    /// Calls it as `user`.
    pub fn with_user(mut self, user: &str, password: &str) -> Target {
        let basic = base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
        self.authorization = HeaderValue::try_from(format!("Basic {basic}")).ok();
        self
    }

    /// The addresses as the user writes them.
    pub(super) fn urls(&self) -> Vec<String> {
        self.addresses.iter().map(Address::url).collect()
    }

    /// The first address as the user writes it.
    pub(super) fn url(&self) -> String {
        self.addresses.first().map(Address::url).unwrap_or_default()
    }

    /// How many addresses it has.
    pub(super) fn nodes(&self) -> usize {
        self.addresses.len()
    }

    /// The same registry with another node as the first, counted round and round.
    pub(super) fn beginning_at(&self, node: usize) -> Target {
        let mut target = self.clone();
        target.addresses.rotate_left(node % self.nodes().max(1));
        target
    }

    /// A connection for the client with this number. The clients are spread evenly over the nodes.
    pub(super) async fn connect(&self, client: usize) -> Result<Connection, ConnectionError> {
        let address =
            self.addresses.get(client % self.addresses.len().max(1)).ok_or(ConnectionError::Closed)?;
        Connection::open(address, self.authorization.as_ref()).await
    }

    /// A connection to the first node. If it fails, nothing can be measured.
    pub(super) async fn connect_first(&self) -> Result<Connection, BenchError> {
        self.connect(0)
            .await
            .map_err(|error| BenchError::NoServer { url: self.url(), why: error.to_string() })
    }

    /// Fails if one of the nodes cannot be reached.
    pub(super) async fn check(&self) -> Result<(), BenchError> {
        for address in &self.addresses {
            Connection::open_anonymous(address).await?;
        }
        Ok(())
    }
}
