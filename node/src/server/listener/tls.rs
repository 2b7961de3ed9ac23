//! TLS on a listener, and how long the verification of a client's certificate stays valid.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use tokio_util::sync::CancellationToken;

/// How connections are secured.
#[derive(Clone)]
pub struct Tls {
    /// The configuration for handshakes.
    pub config: Arc<ServerConfig>,
    /// Ends connections when clients have to be verified anew.
    pub epoch: Epoch,
}

impl From<Arc<ServerConfig>> for Tls {
    /// Clients are verified once, when they connect.
    fn from(config: Arc<ServerConfig>) -> Self {
        Tls { config, epoch: Epoch::default() }
    }
}

/// A time in which the same rules decide which clients are accepted. When it ends the next one begins.
#[derive(Clone, Debug, Default)]
pub struct Epoch(Arc<ArcSwap<CancellationToken>>);

impl Epoch {
    /// Ends all connections that were opened until now; requests that are under way on them are finished. The new rules must
    /// be in force before.
    pub fn end(&self) {
        self.0.swap(Arc::default()).cancel();
    }

    /// Cancelled when the present epoch ends. To be asked for before a handshake, so that an end in the middle of it is
    /// noticed.
    pub(super) fn ended(&self) -> CancellationToken {
        CancellationToken::clone(&self.0.load())
    }
}
