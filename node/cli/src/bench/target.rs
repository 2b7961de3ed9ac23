//! The endpoints of a registry under test.

use base64::Engine as _;
use http::HeaderValue;

use super::address::Address;
use super::connection::{Connection, ConnectionError};
use super::error::BenchError;

/// The nodes of a registry, and the credentials for it.
#[derive(Clone, Debug)]
pub struct Target {
    addresses: Vec<Address>,
    authorization: Option<HeaderValue>,
}

impl Target {
    /// Creates a target. `addresses` must not be empty.
    pub fn new(addresses: Vec<Address>) -> Target {
        Target { addresses, authorization: None }
    }

    /// Authenticates as `user`.
    pub fn with_user(mut self, user: &str, password: &str) -> Target {
        let basic = base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
        self.authorization = HeaderValue::try_from(format!("Basic {basic}")).ok();
        self
    }

    /// Returns the URL of each node.
    pub(super) fn urls(&self) -> Vec<String> {
        self.addresses.iter().map(Address::url).collect()
    }

    /// Returns the URL of the first node.
    pub(super) fn url(&self) -> String {
        self.addresses.first().map(Address::url).unwrap_or_default()
    }

    /// Returns the number of nodes.
    pub(super) fn nodes(&self) -> usize {
        self.addresses.len()
    }

    /// Returns the target with its nodes rotated so that `node`, modulo their number, comes first.
    pub(super) fn rotated(&self, node: usize) -> Target {
        let mut target = self.clone();
        target.addresses.rotate_left(node % self.nodes().max(1));
        target
    }

    /// Opens the connection for client number `client`. Clients are spread evenly over the nodes.
    pub(super) async fn connect(&self, client: usize) -> Result<Connection, ConnectionError> {
        let address =
            self.addresses.get(client % self.addresses.len().max(1)).ok_or(ConnectionError::Closed)?;
        Connection::open(address, self.authorization.as_ref()).await
    }

    /// Connects to the first node. An error aborts the benchmark.
    pub(super) async fn connect_first(&self) -> Result<Connection, BenchError> {
        self.connect(0)
            .await
            .map_err(|error| BenchError::NoServer { url: self.url(), why: error.to_string() })
    }

    /// Fails if any node is unreachable.
    pub(super) async fn check(&self) -> Result<(), BenchError> {
        for address in &self.addresses {
            Connection::open_anonymous(address).await?;
        }
        Ok(())
    }
}
